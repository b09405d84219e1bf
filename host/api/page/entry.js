// Looks up an entry of the shared map.
import { avsPath, get, usePoll } from "./api.js";
import { capitalized } from "./format.js";
import { html, useRef, useState } from "./preact.js";
import { Copyable, Quote, ShortHex } from "./widgets.js";

/** @import { Poll } from "./api.js" */
/** @import { StateProof } from "./types.js" */

/** Only a failed lookup is repeated. */
const RETRY_INTERVAL_MS = 10_000;

/**
 * Returns the key as the node takes it, or none if the text is not a key.
 * @param {string} text
 */
function encodeKey(text) {
  if (/^0x([0-9a-fA-F]{2}){1,256}$/.test(text)) return text;
  const digits = /^\d{1,78}$/.test(text) ? BigInt(text).toString(16).padStart(64, "0") : "";
  return digits.length === 64 ? `0x${digits}` : null;
}

/** @param {{ avs: string, root: string }} props A new root repeats the lookup, because it ends the proof's validity. */
export function Lookup({ avs, root }) {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  const [text, setText] = useState("");
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    setText(input.current?.value.trim() ?? "");
  };
  const key = encodeKey(text);
  return html`<form class="lookup" onSubmit=${submit}>
      <input id="state-key" ref=${input} aria-label="Key of an entry" placeholder="Address, number or 0x…"
        maxlength="520" autocomplete="off" autocapitalize="off" />
      <button>Look up</button>
    </form>
    <div id="state-entry" aria-live="polite">
      ${key && html`<${Entry} key="${root}/${key}" path="${avsPath(avs)}/state/${key}" />`}
      ${text && !key && html`<p class="note">Enter an address, a decimal number, or 0x and the key's ABI encoding.</p>`}
    </div>`;
}

/** @param {{ path: string }} props */
function Entry({ path }) {
  /** @type {Poll<StateProof>} */
  const { data, error } = usePoll(
    path,
    () => get(path),
    RETRY_INTERVAL_MS,
    () => true,
  );
  if (!data) return html`<p class="note">${error ? capitalized(error.message) : "Asking the node…"}</p>`;
  return html`<p class="note">Key</p>
    <${Quote} text=${data.decoded_key ?? data.key} />
    <p class="note">Value</p>
    <${Quote} text=${data.decoded_value ?? data.value} />
    <p class="note">Proof for the root <${ShortHex} value=${data.root} /></p>
    <${Copyable} text="[${data.proof.join(",")}]" label="the proof" />`;
}
