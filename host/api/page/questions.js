// The table of questions. The node searches and pages, so the page never holds more than one page of them.
import { avsPath, get, queryString, usePoll } from "./api.js";
import { isIncident } from "./diagnosis.js";
import { NONE, age, capitalized, count, duration, isHash, plural, version } from "./format.js";
import { html, useEffect, useRef, useState } from "./preact.js";
import { questionLink } from "./route.js";
import { Badge, Card, PollError, Search, ShortHex, Switch, useKeptFocus } from "./widgets.js";

/** @import { Poll } from "./api.js" */
/** @import { Filters } from "./route.js" */
/** @import { DiagnosisGroup, QuestionPage, QuestionRow, Tone } from "./types.js" */

const PAGE_SIZE = 15;
const POLL_INTERVAL_MS = 3000;
const TYPING_DELAY_MS = 250;
const STATES = { "": "All", open: "Open", answered: "Answered", closed: "Closed" };

/**
 * @param {QuestionRow} row
 * @returns {{ tone: Tone, label: string }}
 */
export function stateOf({ state, diagnosis }) {
  if (state === "answered") return { tone: "good", label: "Answered" };
  if (state === "closed") return { tone: "bad", label: "Closed" };
  return diagnosis && isIncident(diagnosis) ? { tone: "bad", label: "Stuck" } : { tone: "busy", label: "Open" };
}

/**
 * The ledger also counts the attempts that the plugin has postponed, so only those of a stuck question are called failed.
 * @param {QuestionRow} row
 */
export const attemptNoun = ({ diagnosis }) => (diagnosis && isIncident(diagnosis) ? "failed attempt" : "earlier attempt");

/** @param {QuestionRow} row */
export const nameOf = ({ kind, id }) => (kind === "slot" || kind === "request" ? `${kind} ${id}` : id);

/** @param {{ avs: string, groups: DiagnosisGroup[], filters: Filters, filter: (change: Partial<Filters>) => void }} props */
export function Questions({ avs, groups, filters: { text, state, cause, offset }, filter }) {
  const query = queryString({ text: text.trim(), state, cause, offset, limit: PAGE_SIZE });
  /** @type {Poll<QuestionPage>} */
  const poll = usePoll(query, () => get(`${avsPath(avs)}/questions/search${query}`), POLL_INTERVAL_MS);
  const { rows = [], total = 0 } = poll.data ?? {};
  // Questions end while the user reads a later page.
  const isPastEnd = poll.isCurrent && poll.data !== null && offset > 0 && offset >= total;
  useEffect(() => {
    if (isPastEnd) filter({ offset: Math.max(Math.ceil(total / PAGE_SIZE) - 1, 0) * PAGE_SIZE });
  }, [isPastEnd, total]);
  const onState = (/** @type {string} */ next) => filter({ state: next, cause: "", offset: 0 });
  return html`<${Card}
    id="questions"
    title="Questions"
    tools=${html`<${Switch} label="State" options=${STATES} value=${state} onChange=${onState} />`}
  >
    <${QuestionSearch} avs=${avs} text=${text} filter=${filter} />
    <${Causes} groups=${groups} cause=${cause} filter=${filter} />
    <${PollError} poll=${poll} />
    <div aria-busy=${String(!poll.isCurrent)}><${QuestionTable} avs=${avs} rows=${rows} /></div>
    ${poll.data && total === 0 && html`<p class="empty">${text || state || cause ? "No question matches." : "No questions yet."}</p>`}
    ${total > 0 && html`<${Pager} offset=${offset} total=${total} filter=${filter} />`}
  <//>`;
}

/** @param {{ avs: string, text: string, filter: (change: Partial<Filters>) => void }} props */
function QuestionSearch({ avs, text, filter }) {
  // What the user has typed, until it is in the URL.
  const [draft, setDraft] = useState(/** @type {string | null} */ (null));
  const latestFilter = useRef(filter);
  latestFilter.current = filter;
  useEffect(() => {
    if (draft === null) return undefined;
    const timer = setTimeout(() => {
      latestFilter.current({ text: draft, offset: 0 });
      setDraft((current) => (current === draft ? null : current));
    }, TYPING_DELAY_MS);
    return () => clearTimeout(timer);
  }, [draft]);
  const typed = (draft ?? text).trim();
  const open = () => {
    if (/^\d+:\d+$/.test(typed) || isHash(typed)) location.hash = questionLink(avs, typed);
  };
  return html`<${Search}
    label="Search by value, id, transaction, task, error or version"
    value=${draft ?? text}
    onInput=${setDraft}
    onEnter=${open}
  />`;
}

/** @param {{ groups: DiagnosisGroup[], cause: string, filter: (change: Partial<Filters>) => void }} props */
function Causes({ groups, cause, filter }) {
  const list = useKeptFocus();
  // The node filters by cause only, so groups that differ in their party share a button.
  /** @type {Map<string, { title: string, size: number, tone: Tone }>} */
  const causes = new Map();
  for (const { diagnosis, count: size } of groups) {
    const tone = isIncident(diagnosis) ? "bad" : "busy";
    causes.set(diagnosis.cause, {
      title: diagnosis.title,
      size: size + (causes.get(diagnosis.cause)?.size ?? 0),
      tone,
    });
  }
  if (cause && !causes.has(cause)) causes.set(cause, { title: cause, size: 0, tone: "quiet" });
  return html`<div class="chips" role="group" aria-label="Open questions by cause" ref=${list} tabindex="-1">
    ${causes.size === 0 && html`<span class="note">No question is open.</span>`}
    ${[...causes].map(
      ([name, { title, size, tone }]) =>
        html`<button
          key=${name}
          aria-pressed=${String(name === cause)}
          onClick=${() => filter({ cause: name === cause ? "" : name, state: "", offset: 0 })}
        >
          ${capitalized(title)} <b class=${tone}>${count(size)}</b>
        </button>`,
    )}
  </div>`;
}

/** @param {{ avs: string, rows: QuestionRow[] }} props */
export function QuestionTable({ avs, rows }) {
  const table = useKeptFocus();
  /** @param {QuestionRow} row */
  const line = (row) => {
    const { tone, label } = stateOf(row);
    const remarks = [
      row.diagnosis?.title ?? row.ending,
      row.failed_attempts > 0 && plural(row.failed_attempts, attemptNoun(row)),
    ];
    const remark = capitalized(remarks.filter(Boolean).join(" · "));
    const values = [row.request, row.result && `-> ${row.result}`].filter(Boolean).join(" ");
    return html`<tr key="${row.kind} ${row.id}" data-id=${row.id} data-task=${row.task} data-state=${row.state}>
      <th scope="row"><a href=${questionLink(avs, row.id)}>${nameOf(row)}</a></th>
      <td class="fill">
        <div class="state"><${Badge} tone=${tone}>${label}<//><bdi class="note" title=${remark}>${remark}</bdi></div>
        ${values && html`<samp class="clipped values" title=${values}>${values}</samp>`}
      </td>
      <td class="wide number">${row.task ?? NONE}</td>
      <td class="wide quiet">${row.tx === null ? NONE : html`<${ShortHex} value=${row.tx} />`}</td>
      <td class="wide"><bdi class="clipped">${row.bundle === null ? NONE : version(row.version, row.bundle)}</bdi></td>
      <td class="wide number">${duration(row.latency_ms)}</td>
      <td class="number">${age(row.age_seconds)}</td>
    </tr>`;
  };
  return html`<table class="questions" ref=${table} tabindex="-1">
    <thead hidden=${rows.length === 0}>
      <tr>
        <th scope="col">Question</th>
        <th scope="col">State</th>
        <th scope="col" class="wide number">Task</th>
        <th scope="col" class="wide">Transaction</th>
        <th scope="col" class="wide">Version</th>
        <th scope="col" class="wide number">Latency</th>
        <th scope="col" class="number">Age</th>
      </tr>
    </thead>
    <tbody>${rows.map(line)}</tbody>
  </table>`;
}

/** @param {{ offset: number, total: number, filter: (change: Partial<Filters>) => void }} props */
function Pager({ offset, total, filter }) {
  // A button with the attribute `disabled` would lose the focus.
  /** @type {(label: string, target: number, isEnabled: boolean) => unknown} */
  const button = (label, target, isEnabled) =>
    html`<button aria-disabled=${String(!isEnabled)} onClick=${() => isEnabled && filter({ offset: target })}>${label}</button>`;
  const end = Math.min(offset + PAGE_SIZE, total);
  return html`<nav class="pager" aria-label="Pages of questions">
    <span class="note">${count(Math.min(offset + 1, total))}–${count(end)} of ${count(total)}</span>
    ${button("Newer", Math.max(offset - PAGE_SIZE, 0), offset > 0)}${button("Older", end, end < total)}
  </nav>`;
}
