// Why questions have no answer, who must act, and how.
import { age, capitalized, count, nodeList, plural } from "./format.js";
import { html } from "./preact.js";
import { questionLink } from "./route.js";
import { Advice, Badge, Quote, ShortList } from "./widgets.js";

/** @import { View } from "./preact.js" */
/** @import { Filters } from "./route.js" */
/** @import { Diagnosis, DiagnosisGroup, Party } from "./types.js" */

const VISIBLE_GROUPS = 3;

/**
 * Anybody may read the public page, so "this operator" is not "you".
 * @type {Record<Party, string>}
 */
export const PARTIES = {
  team: "The AVS's team must act",
  "this-operator": "This node's operator must act",
  "other-operators": "Other operators must act",
  nobody: "Nobody needs to act",
};

/** @param {Diagnosis} diagnosis */
export const isIncident = ({ party }) => party !== "nobody";

/** @param {{ diagnosis: Diagnosis, children?: View }} props */
export function DiagnosisText({ diagnosis, children }) {
  const { title, party, detail, next_step, nodes, is_confirmed } = diagnosis;
  return html`<div class="diagnosis">
    <div class="line">
      <h2>${capitalized(title)}</h2>
      <${Badge} tone=${isIncident(diagnosis) ? "bad" : "busy"}>${PARTIES[party]}<//>
      ${!is_confirmed && html`<${Badge} tone="quiet">Unconfirmed<//>`}
    </div>
    <${Quote} text=${detail} />
    ${isIncident(diagnosis) && html`<p><b>Next step:</b> <${Advice} text=${next_step} />.</p>`}
    <p class="note facts">
      ${nodes.length > 0 && html`<span>Affects ${nodeList(nodes)}</span>`}
      ${!is_confirmed && html`<span>Inferred, or reported by only one other member</span>`}
      ${children}
    </p>
  </div>`;
}

/**
 * The incidents. Harmless groups appear above the table of questions instead, so that the page does not jump with each new question.
 * @param {{ avs: string, groups: DiagnosisGroup[], cause: string, filter: (change: Partial<Filters>) => void }} props
 */
export function Groups({ avs, groups, cause, filter }) {
  /** @param {DiagnosisGroup} group */
  const item = ({ diagnosis, count: size, oldest, oldest_age_seconds }) => {
    const isSelected = diagnosis.cause === cause;
    const toggle = () => {
      filter({ cause: isSelected ? "" : diagnosis.cause, text: "", state: "", offset: 0 });
      if (!isSelected) document.getElementById("questions")?.scrollIntoView({ block: "nearest" });
    };
    return html`<li key="${diagnosis.cause} ${diagnosis.party}" class="incident" data-cause=${diagnosis.cause}>
      <p class="size"><b>${count(size)}</b> stuck</p>
      <${DiagnosisText} diagnosis=${diagnosis}>
        ${
          oldest === null
            ? html`<span>Not in the ledger yet</span>`
            : html`<span>Oldest: <a href=${questionLink(avs, oldest)}>${oldest}</a>, ${age(oldest_age_seconds)} old</span>`
        }
      <//>
      ${oldest !== null && html`<button aria-pressed=${String(isSelected)} onClick=${toggle}>List ${plural(size, "question")}</button>`}
    </li>`;
  };
  const items = groups.filter(({ diagnosis }) => isIncident(diagnosis)).map(item);
  return (
    items.length > 0 &&
    html`<section id="incidents" aria-label="Incidents">
      <${ShortList} class="stack tight" items=${items} limit=${VISIBLE_GROUPS} />
    </section>`
  );
}
