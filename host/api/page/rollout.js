// The active plugin version, and the progress of proposed ones.
import { age, capitalized, isHash, nodeList, plural, version } from "./format.js";
import { html } from "./preact.js";
import { Badge, Card, Copyable, Meter, Quote, ShortHex, ShortList } from "./widgets.js";

/** @import { Bundles, ProposedBundle, Readiness, ReadyStake, Shadow, Status } from "./types.js" */

const VISIBLE_REASONS = 4;
const READINESS = { waiting: "waiting", refused: "refused", down: "down", unreported: "no report yet" };

/**
 * The length of the active version's trial. None if it is not on trial.
 * @param {Status} status
 */
export function trialTasks({ bundles, settings }) {
  if (bundles.allows_rollback === false) return null;
  const tasks = settings?.trial.tasks ?? 0;
  return tasks > 0 && bundles.former.length > 0 && bundles.active_tasks <= tasks ? tasks : null;
}

/** @typedef {{ node: string, state: string, why?: string }} Reason */

/** @type {(members: Record<string, Readiness>) => Reason[]} */
const notReady = (members) =>
  Object.entries(members).flatMap(([node, { state, why }]) =>
    state === "ready" ? [] : [{ node, state: READINESS[state], why }],
  );

/**
 * Lists members with a problem. Those with the same one share a line.
 * @param {{ title: string, reasons: Reason[] }} props
 */
function Reasons({ title, reasons }) {
  /** @type {Map<string, Reason[]>} */
  const groups = new Map();
  for (const reason of reasons) {
    const key = `${reason.state} ${reason.why}`;
    groups.set(key, [...(groups.get(key) ?? []), reason]);
  }
  const items = [...groups].map(
    ([key, group]) =>
      html`<li key=${key}>${capitalized(nodeList(group.map(({ node }) => node)))}: ${group[0].state}<${Quote} text=${group[0].why} /></li>`,
  );
  return (
    items.length > 0 && html`<h3>${title}</h3><${ShortList} class="reasons" items=${items} limit=${VISIBLE_REASONS} />`
  );
}

/** @param {{ bundles: Bundles, digest: string, children: unknown }} props */
const Title = ({ bundles, digest, children }) =>
  html`<div class="line">
    <b><bdi>${bundles.names[digest] ?? "Version"}</bdi></b>
    <span class="note"><${ShortHex} value=${digest} /></span>
    ${children}
  </div>`;

/** @param {{ bundles: Bundles, digest: string }} props */
const Approval = ({ bundles, digest }) =>
  bundles.unapproved.includes(digest) &&
  isHash(digest) &&
  html`<h3>This node's operator has not approved it</h3><${Copyable} text="eigenshift plugin approve ${digest}" label="the command" />`;

/** @param {{ stake: ReadyStake, namesQuorum: boolean }} props */
function StakeMeter({
  stake: { quorum, ready_percent, needed_percent, needed_if_all_up_percent: lower },
  namesQuorum,
}) {
  const label = `${ready_percent} % of the stake${namesQuorum ? ` in quorum ${quorum}` : ""} is ready, ${needed_percent} % is needed`;
  return html`<${Meter} label=${label} value=${ready_percent} max=${100} mark=${needed_percent} />
    ${lower !== null && lower < needed_percent && html`<p class="note">${lower} % is enough if every member that is up is ready.</p>`}`;
}

/** @param {{ shadow: Shadow }} props */
const ShadowRun = ({ shadow: { tasks, compared, different, differences, example } }) =>
  html`<${Meter} label="Shadow run on this node: ${compared} of ${plural(tasks, "task")}" value=${compared} max=${tasks} />
    <p class="note ${different > differences ? "bad" : ""}">${plural(different, "difference")}, ${differences} allowed.</p>
    <${Quote} text=${example} />`;

/** @param {{ bundles: Bundles, proposal: ProposedBundle }} props */
const Proposed = ({ bundles, proposal: { digest, ready, stakes, members } }) =>
  html`<li><div>
    <${Title} bundles=${bundles} digest=${digest}><${Badge} tone="busy">Proposed<//><//>
    <p class="note">Loaded by ${plural(ready.length, "node")}.</p>
    ${stakes.map((stake) => html`<${StakeMeter} stake=${stake} namesQuorum=${stakes.length > 1} />`)}
    ${bundles.shadows[digest] && html`<${ShadowRun} shadow=${bundles.shadows[digest]} />`}
    <${Reasons} title="Not ready" reasons=${notReady(members)} />
    <${Approval} bundles=${bundles} digest=${digest} />
  </div></li>`;

/** @param {{ status: Status }} props */
export function Rollout({ status }) {
  const { bundles } = status;
  const { active, active_ms, active_why, active_tasks, former } = bundles;
  const trial = trialTasks(status);
  const failures = [
    ...Object.entries(bundles.no_answers).map(([node, why]) => ({ node, state: "no response", why })),
    ...Object.entries(bundles.disagreements).map(([node, tasks]) => ({
      node,
      state: `differed in ${plural(tasks, "task")}`,
    })),
  ];
  /** @param {string} digest */
  const formerName = (digest) =>
    version(bundles.names[digest], digest) + (bundles.rolled_back.includes(digest) ? " (rolled back)" : "");
  return html`<${Card} id="rollout" title="Plugin" tools=${html`<span class="note">${plural(bundles.activations, "activation")}</span>`}>
    <ul class="rows">
      ${bundles.proposed.map((proposal) => html`<${Proposed} key=${proposal.digest} bundles=${bundles} proposal=${proposal} />`)}
      <li key="active"><div>
        <${Title} bundles=${bundles} digest=${active}>
          <${Badge} tone=${trial === null ? "quiet" : "busy"}>${trial === null ? "Active" : "On trial"}<//>
        <//>
        ${
          (active_ms !== null || active_why) &&
          html`<p class="note">Active${active_ms !== null && ` for ${age(active_ms / 1000)}`}${active_why && ` because ${active_why}`}.</p>`
        }
        ${
          trial !== null &&
          html`<${Meter} label="Trial: ${active_tasks} of ${plural(trial, "task")}" value=${active_tasks} max=${trial} />
          <p class="note">It is rolled back if it does worse than the previous version.</p>`
        }
        ${
          bundles.allows_rollback === false &&
          html`<p class="note">It has <code>rollback = false</code>, so it stays active even if it fails.</p>`
        }
        <${Reasons} title="Left behind, and not signing" reasons=${notReady(bundles.left_behind)} />
        <${Reasons} title="Failures of this version" reasons=${failures} />
        <${Approval} bundles=${bundles} digest=${active} />
      </div></li>
      ${former.length > 0 && html`<li key="former" class="note">Before: ${former.toReversed().map(formerName).join(", ")}</li>`}
    </ul>
  <//>`;
}
