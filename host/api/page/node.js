// The root of the public listener's views: finds the node's AVSs, and shows one of them or their list.
import { get, usePoll } from "./api.js";
import { AvsView } from "./avs.js";
import { plural } from "./format.js";
import { html, useEffect, useState } from "./preact.js";
import { ADMIN_LINK, avsLink, replaceRoute } from "./route.js";
import { Banner, Card, Frame, Freshness, Icon, PollError, Search } from "./widgets.js";

/** @import { Poll } from "./api.js" */
/** @import { Route } from "./route.js" */
/** @import { Service, Tone } from "./types.js" */

const POLL_INTERVAL_MS = 10_000;

/** @type {Record<Service["status"], Tone>} */
const TONES = { Up: "good", Down: "bad", Initializing: "busy" };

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

/**
 * Shows only what two queries tell. The headlines would cost one query for each AVS.
 * @param {{ poll: Poll<Avss> }} props
 */
function AvsList({ poll }) {
  const [text, setText] = useState("");
  const { running = [], services = [] } = poll.data ?? {};
  const unhealthy = services.filter(({ status }) => status === "Down").length;
  const matches = services
    .filter(({ id }) => id.includes(text.trim().toLowerCase()))
    .toSorted((a, b) => Number(a.status === "Up") - Number(b.status === "Up"));
  let title = running.length > 0 ? `This node runs ${plural(running.length, "AVS")}` : "No AVS is running on this node";
  if (!poll.data) title = "Asking the node…";
  const open = () => {
    if (matches.length > 0) location.hash = avsLink(matches[0].id);
  };
  return html`<${Frame} tools=${html`<${Freshness} poll=${poll} />`}>
    <${Banner}
      tone=${poll.error ? "bad" : unhealthy > 0 ? "warn" : "quiet"}
      title=${poll.error ? "The node is not responding" : title}
      subject="EigenShift"
    >
      <${PollError} poll=${poll} />
      ${
        running.length > 0 &&
        html`<p>${unhealthy > 0 && `${unhealthy} unhealthy on this node. `}Open an AVS to see whether its questions are being answered.</p>`
      }
    <//>
    ${
      services.length > 0 &&
      html`<${Card}
        id="avss"
        title="AVSs"
        tools=${html`<${Search} label="Filter by name" value=${text} onInput=${setText} onEnter=${open} />`}
      >
      <ul class="rows tiles">
        ${matches.map(
          ({ id, status, description }) => html`<li key=${id}>
            <${Icon} tone=${poll.error ? "quiet" : TONES[status]} />
            <div>
              <a href=${avsLink(id)}>${id}</a>
              <p class="note">${description || (status === "Up" ? "healthy on this node" : status.toLowerCase())}</p>
            </div>
          </li>`,
        )}
      </ul>
      ${matches.length === 0 && html`<p class="empty">No AVS matches.</p>`}
    <//>`
    }
  <//>`;
}
