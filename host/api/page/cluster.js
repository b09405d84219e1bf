// The cluster around the questions: the contracts' tally, operators, shared state, chain endpoints and proposed settings.
import { Lookup } from "./entry.js";
import { age, bytes, capitalized, count, duration, isHash, nodeList, plural, printable } from "./format.js";
import { html } from "./preact.js";
import { Card, Copyable, Icon, Meter, Notice, Quote, ShortHex, ShortList } from "./widgets.js";

/** @import { Endpoint, Member, ProposedSettings, StateStatus, Status, Tally } from "./types.js" */

const VISIBLE_MEMBERS = 8;
/** Healthy members reply to each heartbeat, so shorter silences are noise. */
const NOTABLE_SILENCE_MS = 2000;
/** The engine's `StateStatus::MIN_COPIES`. */
const MIN_COPIES = 3;

/** @param {{ status: Status }} props */
export function Tallies({ status: { tally, chain_time } }) {
  /** @param {Tally["missed"][number]} missed */
  const warning = ({ cause, count: size, indexes }) => {
    const runs = indexes.map(([first, last]) => (first === last ? first : `${first}-${last}`));
    const more = size > indexes.reduce((sum, [first, last]) => sum + last - first + 1, 0) ? ", …" : "";
    return html`<p class="note bad">${count(size)} missed (${cause}): ${runs.join(", ")}${more}</p>`;
  };
  /** @param {Tally} entry */
  const item = ({ contract, block, asked, answered, open, expired, unchecked, oldest_open_time, missed, error }) => {
    const counts = Object.entries({ asked, answered, open, expired, ...(unchecked > 0 && { unchecked }) });
    // The block is 0 until a count has succeeded.
    return html`<li key=${contract}><div>
      <div class="line"><b>Contract</b> <${ShortHex} value=${contract} /></div>
      ${block > 0 && html`<p>${counts.map(([state, size]) => `${count(size)} ${state}`).join(", ")}</p>`}
      ${oldest_open_time !== null && html`<p class="note">The oldest open one is ${age(Math.max(chain_time - oldest_open_time, 0))} old</p>`}
      ${missed.map(warning)}
      ${error && html`<p class="note bad">This node cannot count its questions now.</p><${Quote} text=${error} />`}
    </div></li>`;
  };
  return tally.length > 0 && html`<${Card} id="tally" title="Tally"><ul class="rows">${tally.map(item)}</ul><//>`;
}

/** @param {{ status: Status }} props */
export function Operators({ status }) {
  /** @param {Member} member */
  const item = ({ node, operator, stake_percent, trouble, silent_ms, release }) => {
    const roles = [node === status.leader && "leader", node === status.node && "this node"].filter(Boolean);
    return html`<li key=${node} data-node=${node} class=${trouble ? "unhealthy" : "healthy"}>
      <${Icon} tone=${trouble ? "bad" : "good"} />
      <div>
        <div class="line">
          <b>Node ${node}</b>
          ${roles.map((role) => html`<span class="tag">${role}</span>`)}
          <span class="end">${stake_percent === null ? "no stake" : `${stake_percent} % stake`}</span>
        </div>
        <p class="note">
          <${ShortHex} value=${operator} />
          ${release && html` · <bdi>release ${release}</bdi>`}
          ${silent_ms !== null && silent_ms >= NOTABLE_SILENCE_MS && ` · silent for ${duration(silent_ms)}`}
        </p>
        <p class=${trouble ? "note bad" : "offscreen"}>${capitalized(trouble ?? "healthy")}</p>
      </div>
    </li>`;
  };
  // A short list keeps its order. A long one must not hide the unhealthy members.
  const { members } = status;
  const sorted =
    members.length > VISIBLE_MEMBERS ? members.toSorted((a, b) => Number(!a.trouble) - Number(!b.trouble)) : members;
  return html`<${Card} id="operators" title="Operators">
    <${ShortList} class="rows" items=${sorted.map(item)} limit=${VISIBLE_MEMBERS} />
  <//>`;
}

/** @param {{ avs: string, status: Status }} props */
export function SharedState({ avs, status: { state, members } }) {
  if (!state) return null;
  const isHeld = state.keys !== null;
  // Every node has the empty map, so a zero root without a map means that the node has not read the contract yet.
  const hasCheckpoint = isHeld || !/^0x0+$/.test(state.root);
  const title = isHeld ? "This node cannot keep its copy up to date." : "This node lacks the current map, and abstains.";
  return html`<${Card} id="shared-state" title="Shared state">
    <div class="stack tight">
      ${
        (!isHeld || state.problem) &&
        html`<${Notice} tone=${state.problem ? "bad" : "busy"}>
          <b>${title}</b>
          ${!state.problem && " It normally has a copy within seconds."}
          <${Quote} text=${state.problem} />
        <//>`
      }
      ${hasCheckpoint && html`<ul class="rows"><${MapSize} state=${state} /><${Copies} holders=${state.holders} members=${members} /></ul>`}
      ${hasCheckpoint && html`<${Lookup} avs=${avs} root=${state.root} />`}
    </div>
  <//>`;
}

/** @param {{ state: StateStatus }} props */
const MapSize = ({ state: { root, blocks_behind, keys, bytes: size, max_bytes, disk_bytes } }) =>
  html`<li><div>
    <div class="line">
      <b>Root</b> <${ShortHex} value=${root} />
      <span class="note">${plural(blocks_behind, "block")} behind</span>
    </div>
    ${
      keys !== null &&
      size !== null &&
      html`<${Meter} label="${plural(keys, "key")}, ${bytes(size)} of ${bytes(max_bytes)}" value=${size} max=${max_bytes} />`
    }
    <p class="note">All versions on this node's disk: ${bytes(disk_bytes)}</p>
  </div></li>`;

/** @param {{ holders: number[], members: Member[] }} props */
function Copies({ holders, members }) {
  const others = members.map(({ node }) => node).filter((node) => !holders.includes(node));
  const wanted = Math.min(MIN_COPIES, members.length);
  const isScarce = holders.length < wanted;
  return html`<li>
    <${Icon} tone=${holders.length === 0 ? "bad" : isScarce ? "warn" : "good"} />
    <div>
      <p>${holders.length > 0 ? `Held by ${nodeList(holders)}` : "No member is known to hold it"}</p>
      ${others.length > 0 && html`<p class="note">Not confirmed by ${nodeList(others)}</p>`}
      ${isScarce && html`<p class="note warn">At least ${plural(wanted, "member")} should hold it.</p>`}
    </div>
  </li>`;
}

/** @param {Endpoint} endpoint */
function endpointItem({ url, out, behind_seconds, refuses }) {
  const issues = [
    out,
    behind_seconds && `its newest block is ${age(behind_seconds)} older than another endpoint's`,
    ...Object.entries(refuses).map(([method, why]) => `it refuses ${printable(method)}: ${why}`),
  ].filter(Boolean);
  return html`<li>
    <${Icon} tone=${out ? "bad" : issues.length > 0 ? "warn" : "good"} />
    <div>
      <code>${url}</code>
      ${issues.length > 0 ? html`<${Quote} text=${issues.join("; ")} />` : html`<span class="offscreen">reachable</span>`}
    </div>
  </li>`;
}

/** @param {{ status: Status }} props */
export const Endpoints = ({ status: { endpoints, head, head_age_ms } }) =>
  endpoints.length > 0 &&
  html`<${Card}
    id="endpoints"
    title="Endpoints"
    tools=${html`<span class="note">block ${head.number}, ${age(head_age_ms / 1000)} ago</span>`}
  >
    <ul class="rows">${endpoints.map(endpointItem)}</ul>
  <//>`;

/** @param {{ proposals: ProposedSettings[] }} props */
export const Proposals = ({ proposals }) =>
  proposals.length > 0 &&
  html`<${Card} id="proposals" title="Proposed settings">
    <ul class="rows">
      ${proposals.map(
        ({ digest, changes, approved_by, voters_missing, waits }) => html`<li key=${digest}><div>
          ${changes.map((change) => html`<${Quote} text=${change} />`)}
          <p>Approved by ${nodeList(approved_by)}. It needs ${plural(voters_missing, "more voter")}${waits && `; ${waits}`}.</p>
          ${isHash(digest) && html`<${Copyable} text="eigenshift cluster approve ${digest}" label="the command" />`}
        </div></li>`,
      )}
    </ul>
  <//>`;
