// The dashboard of one AVS: its headline and key figures, and the layout of the other parts.
import { avsPath, get, usePoll } from "./api.js";
import { Activity } from "./chart.js";
import { Endpoints, Operators, Proposals, SharedState, Tallies } from "./cluster.js";
import { Groups } from "./diagnosis.js";
import { age, capitalized, clock, count, plural, splitHeadline, version } from "./format.js";
import { html } from "./preact.js";
import { Questions } from "./questions.js";
import { Rollout, trialTasks } from "./rollout.js";
import { avsLink, replaceRoute } from "./route.js";
import { StoryView } from "./story.js";
import { Banner, Frame, Freshness, Notice, PROGRESS_TONES, Stat } from "./widgets.js";

/** @import { Poll } from "./api.js" */
/** @import { Filters, Route } from "./route.js" */
/** @import { Status } from "./types.js" */

const POLL_INTERVAL_MS = 2000;
/** The view of a question needs the status only for the page's header. */
const STORY_POLL_INTERVAL_MS = 10_000;

/** @param {{ avs: string, route: Route, problem?: string }} props `problem` has the AVS's health issues on this node. */
export function AvsView({ avs, route: { question, filters }, problem }) {
  /** @type {Poll<Status>} */
  const poll = usePoll(avs, () => get(`${avsPath(avs)}/status`), question ? STORY_POLL_INTERVAL_MS : POLL_INTERVAL_MS);
  const status = poll.data;
  const crumbs = question ? [html`<a href=${avsLink(avs)}>${avs}</a>`, question] : [avs];
  const tools = html`<div class="tools">
    ${status && html`<span class="wide">Node ${status.node}</span>`}
    <${Freshness} poll=${poll} />
  </div>`;
  return html`<${Frame} crumbs=${crumbs} tools=${tools}>
    ${
      question
        ? html`<${StoryView} key=${question} avs=${avs} name=${question} />`
        : html`<${Dashboard} avs=${avs} poll=${poll} filters=${filters} problem=${problem} />`
    }
  <//>`;
}

/** @param {{ avs: string, poll: Poll<Status>, filters: Filters, problem?: string }} props */
function Dashboard({ avs, poll, filters, problem }) {
  const status = poll.data;
  /** @param {Partial<Filters>} change */
  const filter = (change) => replaceRoute(avsLink(avs, { ...filters, ...change }));
  return html`<${Headline} avs=${avs} poll=${poll} />
    ${problem && html`<${Notice} tone="warn"><b>This node is unhealthy:</b> ${problem}<//>`}
    ${
      status &&
      html`<div class="stack ${poll.error ? "stale" : ""}">
      ${status.terms?.warnings.map((warning) => html`<${Notice} tone="warn">${capitalized(warning)}<//>`)}
      <${Warnings} questions=${status.questions} />
      <${Groups} avs=${avs} groups=${status.questions.groups} cause=${filters.cause} filter=${filter} />
      <${Figures} status=${status} />
      <${Activity} avs=${avs} range=${filters.range} filter=${filter} />
      <div class="columns">
        <${Questions} avs=${avs} groups=${status.questions.groups} filters=${filters} filter=${filter} />
        <div class="stack">
          <${Tallies} status=${status} />
          <${Rollout} status=${status} />
          <${SharedState} avs=${avs} status=${status} />
          <${Operators} status=${status} />
          <${Proposals} proposals=${status.proposed_settings} />
          <${Endpoints} status=${status} />
        </div>
      </div>
    </div>`
    }`;
}

/** @param {{ avs: string, poll: Poll<Status> }} props */
function Headline({ avs, poll: { data: status, error, updatedAtMs } }) {
  if (error) {
    const title = error.status === null ? error.message : "This AVS is not running on this node";
    return html`<${Banner} tone="bad" title=${title} subject=${avs}>
      <p>
        ${error.status !== null && `${capitalized(error.message)}. `}
        ${status && `The state below is from ${clock(updatedAtMs)}. Other members may still answer questions. `}Retrying…
      </p>
    <//>`;
  }
  if (!status) return html`<${Banner} tone="quiet" title="Asking the node…" subject=${avs} />`;
  const { progress, text } = status.questions.headline;
  const [verdict, details] = splitHeadline(text);
  return html`<${Banner} tone=${PROGRESS_TONES[progress]} title=${verdict} subject=${avs}>${details && html`<p>${details}</p>`}<//>`;
}

/** @param {{ questions: Status["questions"] }} props */
const Warnings = ({ questions: { unreadable_block, is_intake_paused } }) => [
  unreadable_block !== null &&
    html`<${Notice} tone="warn">
      No endpoint of this node has the state of block ${unreadable_block}: add an archive endpoint to <code>rpc</code>.
    <//>`,
  is_intake_paused && html`<${Notice} tone="warn">So many questions wait that new ones stay on chain for now.<//>`,
];

/** @param {{ status: Status }} props */
function Figures({ status }) {
  const { questions, members, bundles, leader } = status;
  const { stuck, last_answer_seconds_ago: lastAnswer } = questions.headline;
  const healthy = members.filter(({ trouble }) => !trouble).length;
  // Unlike `questions.open`, the groups include slots and requests, as the table does.
  const open = Math.max(
    questions.open,
    questions.groups.reduce((sum, group) => sum + group.count, 0),
  );
  const oldest = Math.max(
    questions.oldest_age_seconds ?? 0,
    ...questions.groups.map((group) => group.oldest_age_seconds),
  );
  let rollout = trialTasks(status) === null ? "active" : "on trial";
  if (bundles.proposed.length > 0) rollout = `${plural(bundles.proposed.length, "new version")} proposed`;
  return html`<dl class="stats">
    <${Stat}
      label="Open questions"
      value=${count(open)}
      tone=${stuck > 0 && "bad"}
      note=${open > 0 ? `${stuck > 0 ? count(stuck) : "none"} stuck, oldest ${age(oldest)}` : "none waiting"}
    />
    <${Stat}
      label="Last answer"
      value=${lastAnswer === null ? "None" : lastAnswer === 0 ? "Just now" : `${age(lastAnswer)} ago`}
      note=${lastAnswer === null ? "since this node started" : "as this node saw it"}
    />
    <${Stat}
      label="Healthy operators"
      value="${healthy} of ${members.length}"
      tone=${leader === null ? "bad" : healthy < members.length && "warn"}
      note=${leader === null ? "there is no leader" : `node ${leader} leads`}
    />
    <${Stat} label="Plugin" value=${version(bundles.names[bundles.active], bundles.active)} note=${rollout} />
  </dl>`;
}
