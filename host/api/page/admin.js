// The admin listener's view: asks for the token, and loads the overview of all AVSs.
import { get, queryString, usePoll } from "./api.js";
import { OverviewPanel } from "./overview.js";
import { html, useEffect, useRef, useState } from "./preact.js";
import { Banner, Frame, Freshness, PollError } from "./widgets.js";

/** @import { Overview } from "./types.js" */

const POLL_INTERVAL_MS = 5000;
const PAGE_SIZE = 100;
/** The token lasts as long as the tab, and never appears in a URL. */
const TOKEN_KEY = "admin-token";
/**
 * Replies after which the page forgets the token.
 * @type {Record<number, string | undefined>}
 */
const REFUSALS = {
  401: "The node refuses this token.",
  404: "This is not the admin listener. Open the admin address in the node's configuration.",
};

/** @param {string} token */
async function loadOverview(token) {
  /** @type {(after: string | null) => Promise<Overview>} */
  const load = (after) => get(`/v1/overview${queryString({ after, limit: PAGE_SIZE })}`, token);
  let page = await load(null);
  const avss = [...page.avss];
  while (page.next !== null && page.avss.length > 0 && avss.length < page.total) {
    page = await load(page.next);
    avss.push(...page.avss);
  }
  return { ...page, avss };
}

export function AdminView() {
  const [session, setSession] = useState({ token: sessionStorage.getItem(TOKEN_KEY), refusal: "" });
  /** @param {string} token */
  const signIn = (token) => {
    sessionStorage.setItem(TOKEN_KEY, token);
    setSession({ token, refusal: "" });
  };
  /** @param {string} refusal */
  const signOut = (refusal) => {
    sessionStorage.removeItem(TOKEN_KEY);
    setSession({ token: null, refusal });
  };
  return session.token === null
    ? html`<${SignIn} refusal=${session.refusal} signIn=${signIn} />`
    : html`<${SignedIn} token=${session.token} signOut=${signOut} />`;
}

/** @param {{ refusal: string, signIn: (token: string) => void }} props */
function SignIn({ refusal, signIn }) {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  useEffect(() => input.current?.focus(), []);
  /** @param {SubmitEvent} event */
  const submit = (event) => {
    event.preventDefault();
    signIn(input.current?.value.trim() ?? "");
  };
  // The admin listener binds only to loopback. Anywhere else, a link to this view would send the token over the network.
  const isLoopback = /^(localhost|127(\.\d+){3}|\[::1\])$/.test(location.hostname);
  return html`<${Frame} crumbs=${["Admin"]}>
    <div class="card sign-in">
      <${Banner} tone="quiet" title="Sign in to this node" subject="EigenShift" />
      ${
        isLoopback
          ? html`<form onSubmit=${submit}>
            <label for="token">Admin token</label>
            <input id="token" ref=${input} type="password" required pattern="\\s*[!-~]+\\s*"
              autocomplete="off" aria-describedby="token-help" />
            <p class="note" id="token-help">
              It is in the file <code>admin.token</code> in the node's data directory. Only this tab keeps it.
            </p>
            ${refusal && html`<p class="bad" role="alert">${refusal}</p>`}
            <button class="primary">Sign in</button>
          </form>`
          : html`<p>Open the admin listener on its loopback address: on the node's machine, or through an SSH tunnel.</p>`
      }
    </div>
  <//>`;
}

/** @param {{ token: string, signOut: (refusal: string) => void }} props */
function SignedIn({ token, signOut }) {
  const poll = usePoll(token, () => loadOverview(token), POLL_INTERVAL_MS);
  const refusal = REFUSALS[poll.error?.status ?? 0];
  useEffect(() => {
    if (refusal) signOut(refusal);
  }, [refusal]);
  const tools = html`<div class="tools"><${Freshness} poll=${poll} /><button onClick=${() => signOut("")}>Sign out</button></div>`;
  const failure =
    !refusal &&
    poll.error &&
    html`<${Banner} tone="bad" title="The overview is unavailable" subject="EigenShift"><${PollError} poll=${poll} /><//>`;
  return html`<${Frame} crumbs=${["Admin"]} tools=${tools}>
    ${
      poll.data
        ? html`<${OverviewPanel} overview=${poll.data} failure=${failure} />`
        : failure || html`<${Banner} tone="quiet" title="Asking the node…" subject="EigenShift" />`
    }
  <//>`;
}
