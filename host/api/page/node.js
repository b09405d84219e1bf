// The root of the public listener's views: finds the node's AVSs, and shows one of them or their list.
import { avsPath, get, usePoll } from "./api.js";
import { AvsView } from "./avs.js";
import { capitalized, plural, splitHeadline } from "./format.js";
import { html, useEffect, useState } from "./preact.js";
import { ADMIN_LINK, avsLink, replaceRoute } from "./route.js";
import { Banner, Card, Frame, Freshness, Icon, PROGRESS_TONES, PollError, Search, useKeptFocus } from "./widgets.js";

/** @import { Poll } from "./api.js" */
/** @import { Route } from "./route.js" */
/** @import { Headline, Service, Status, Tone } from "./types.js" */

const POLL_INTERVAL_MS = 10_000;
/** Each headline costs a query, so a longer list shows none. */
const MAX_HEADLINES = 16;

async function loadAvss() {
  /** @type {string[]} */
  const running = await get("/v1/avs");
  // `/readyz` has the same data, but replies with 503, which browsers log as an error.
  /** @type {{ services: Service[] }} */
  const { services } = await get("/eigen/node/services");
  return { running, services };
}

/** @typedef {Awaited<ReturnType<typeof loadAvss>>} Avss */

/** @param {{ route: Route }} props */
export function NodeView({ route }) {
  const poll = usePoll("", loadAvss, POLL_INTERVAL_MS);
  const { running = [], services = [] } = poll.data ?? {};
  // Both listeners serve the same files. Only the admin listener asks for a token.
  const isAdminListener = poll.error?.status === 401;
  const only = route.avs === null && running.length === 1 && services.length <= 1 ? running[0] : null;
  useEffect(() => {
    if (isAdminListener) replaceRoute(ADMIN_LINK);
    else if (only) replaceRoute(avsLink(only));
  }, [isAdminListener, only]);
  if (isAdminListener || only) return null;
  if (route.avs === null) return html`<${AvsList} poll=${poll} />`;
  const problem = services.find(({ id }) => id === route.avs)?.description;
  return html`<${AvsView} key=${route.avs} avs=${route.avs} route=${route} problem=${problem} />`;
}

/** @param {string[]} avss */
async function loadHeadlines(avss) {
  /** @type {Map<string, Headline | undefined>} */
  const headlines = new Map();
  for (const avs of avss) {
    /** @type {Status | null} */
    const status = await get(`${avsPath(avs)}/status`).catch(() => null);
    headlines.set(avs, status?.questions.headline);
  }
  return headlines;
}

/**
 * A healthy node does not imply that questions are being answered, so only a headline makes an AVS green.
 * @type {(service: Service, headline?: Headline) => { tone: Tone, text: string }}
 */
function describe({ status, description }, headline) {
  if (status === "Initializing") return { tone: "busy", text: description || "starting" };
  if (description) return { tone: "bad", text: description };
  if (status === "Down") return { tone: "quiet", text: "not running" };
  if (!headline) return { tone: "quiet", text: "running" };
  return { tone: PROGRESS_TONES[headline.progress], text: splitHeadline(headline.text)[0] };
}

/** @param {{ poll: Poll<Avss> }} props */
function AvsList({ poll }) {
  const [text, setText] = useState("");
  const { running = [], services = [] } = poll.data ?? {};
  const polled = running.length <= MAX_HEADLINES ? running : [];
  const headlines = usePoll(polled.join(), () => loadHeadlines(polled), POLL_INTERVAL_MS).data;
  const items = services.map((service) => ({ id: service.id, ...describe(service, headlines?.get(service.id)) }));
  /** @param {{ tone: Tone }} item */
  const hasProblem = ({ tone }) => tone === "bad" || tone === "warn";
  const problems = items.filter(hasProblem).length;
  const matches = items
    .filter(({ id }) => id.includes(text.trim().toLowerCase()))
    .toSorted((a, b) => Number(hasProblem(b)) - Number(hasProblem(a)));
  const list = useKeptFocus();
  let title = "No AVS is running on this node";
  if (running.length > 0) title = `This node runs ${plural(running.length, "AVS")}`;
  if (!poll.data) title = "Asking the node…";
  if (poll.error) title = "The node is not responding";
  const open = () => {
    if (matches.length > 0) location.hash = avsLink(matches[0].id);
  };
  const search = html`<${Search} label="Filter by name" value=${text} onInput=${setText} onEnter=${open} />`;
  return html`<${Frame} tools=${html`<${Freshness} poll=${poll} />`}>
    <${Banner} tone=${poll.error ? "bad" : problems > 0 ? "warn" : "quiet"} title=${title} subject="EigenShift">
      <${PollError} poll=${poll} />
      ${problems > 0 && html`<p>${problems} of the ${items.length} listed here ${problems === 1 ? "has" : "have"} a problem.</p>`}
      ${running.length > MAX_HEADLINES && html`<p>Open an AVS to see whether its questions are being answered.</p>`}
    <//>
    ${
      items.length > 0 &&
      html`<${Card} id="avss" title="AVSs" tools=${search}>
      <ul class="rows tiles" ref=${list} tabindex="-1">
        ${matches.map(
          (item) => html`<li key=${item.id} data-avs=${item.id}>
            <${Icon} tone=${poll.error ? "quiet" : item.tone} />
            <div><a href=${avsLink(item.id)}>${item.id}</a><p class="note">${capitalized(item.text)}</p></div>
          </li>`,
        )}
      </ul>
      ${matches.length === 0 && html`<p class="empty">No AVS matches.</p>`}
    <//>`
    }
  <//>`;
}
