// The view of one question: its diagnosis, its attempts, what each operator did, and how to replay it.
import { observed, word } from "./abi.js";
import { avsPath, get, queryString, usePoll } from "./api.js";
import { DiagnosisText, isIncident } from "./diagnosis.js";
import { capitalized, clock, count, duration, isHash, plural, version } from "./format.js";
import { html } from "./preact.js";
import { QuestionTable, attemptNoun, nameOf, stateOf } from "./questions.js";
import { avsLink } from "./route.js";
import { Badge, Banner, Card, Copyable, Icon, PollError, Quote, ShortHex, ShortList } from "./widgets.js";

/** @import { View } from "./preact.js" */
/** @import { Explanation, Observation, OperatorOutcome, QuestionRow, SignedResponse, Story, Task, Tone } from "./types.js" */

/** The node asks all members for each explanation. */
const POLL_INTERVAL_MS = 5000;
const VISIBLE_OPERATORS = 10;
const KINDS = {
  event: "Contract event",
  "source-event": "Event of a source chain",
  slot: "Timer or schedule",
  request: "Request",
};
/** The outcomes of an attempt that leave the question answered. */
const SUCCESSES = new Set(["finalized", "done", "answered"]);

/** @type {(avs: string, name: string) => Promise<Explanation & { task: Task | null, observations: Observation[] | null }>} */
async function loadStory(avs, name) {
  /** @type {Explanation} */
  const explanation = await get(`${avsPath(avs)}/questions/explain${queryString({ question: name })}`);
  const { story } = explanation;
  if (!story || story.request === null || story.question.task === null)
    return { ...explanation, task: null, observations: null };
  // The ledger may drop the task at any time. The story stands without it.
  const path = `${avsPath(avs)}/tasks/${story.question.task}`;
  const [task, observations] = await Promise.all(
    [path, `${path}/observations`].map((part) => get(part).catch(() => null)),
  );
  return { ...explanation, task, observations };
}

/** @param {{ avs: string, name: string }} props */
export function StoryView(props) {
  const { avs, name } = props;
  if (/^\d+(:\d+)?$/.test(name) || isHash(name)) return html`<${LoadedStory} ...${props} />`;
  return html`<${Banner} tone="quiet" title="This link names no question" subject=${avs}>
    <p>
      It must end with a transaction hash, <code>BLOCK:LOG_INDEX</code> or a task index.${" "}
      <a href=${avsLink(avs)}>List all questions</a>.
    </p>
  <//>`;
}

/** @param {{ avs: string, name: string }} props */
function LoadedStory({ avs, name }) {
  const poll = usePoll(
    name,
    () => loadStory(avs, name),
    POLL_INTERVAL_MS,
    ({ story }) => story !== null && story.question.state !== "open",
  );
  if (!poll.data) {
    const title = poll.error ? "The question cannot be loaded" : "Asking the operators…";
    return html`<${Banner} tone=${poll.error ? "bad" : "quiet"} title=${title} subject=${avs}><${PollError} poll=${poll} /><//>`;
  }
  const { story, others, task, observations } = poll.data;
  if (!story) {
    return html`<${Banner} tone="quiet" title="This node does not know the question" subject=${avs}>
      <p>The cluster has not read the event yet, the plugin ignores it, or it ended too long ago. This view keeps checking.</p>
      <${PollError} poll=${poll} />
    <//>`;
  }
  const { question } = story;
  const { tone, label } = stateOf(question);
  const subject = question.tx === null ? capitalized(nameOf(question)) : `Question ${question.id}`;
  const predicate = question.state === "closed" ? "was closed without an answer" : `is ${label.toLowerCase()}`;
  return html`<${Banner} tone=${tone} title="${subject} ${predicate}" subject=${avs}>
      <${Quote} text=${question.ending} />
      <${PollError} poll=${poll} />
    <//>
    ${
      question.diagnosis &&
      html`<div class=${isIncident(question.diagnosis) ? "incident" : "card"}><${DiagnosisText} diagnosis=${question.diagnosis} /></div>`
    }
    <div class="columns">
      <div class="stack">
        <${Payloads} story=${story} />
        <${Outcomes} story=${story} observations=${observations ?? []} />
        <${Attempts} story=${story} />
        ${
          others.length > 0 &&
          html`<${Card} id="others" title="Other questions of this transaction"><${QuestionTable} avs=${avs} rows=${others} /><//>`
        }
      </div>
      <div class="stack">
        <${Facts} story=${story} loadedAtMs=${poll.updatedAtMs} />
        <${Replay} question=${question} />
        <${Timing} story=${story} times=${task?.times} />
      </div>
    </div>`;
}

/** @param {{ story: Story, loadedAtMs: number }} props */
function Facts({ story: { question, reference_block }, loadedAtMs }) {
  const { kind, task, age_seconds, bundle, tx, answer_tx, state } = question;
  // An age would go out of date, because a question that has ended is not polled.
  const askedAt = new Date(loadedAtMs - 1000 * (age_seconds ?? 0)).toLocaleString([], {
    dateStyle: "medium",
    timeStyle: "short",
  });
  /** @type {(label: string, value: View) => View} */
  const fact = (label, value) => value && html`<div key=${label}><dt>${label}</dt><dd>${value}</dd></div>`;
  /** @type {(label: string, hash: string | null) => View} */
  const transaction = (label, hash) =>
    hash &&
    html`<div key=${label} class="long"><dt>${label}</dt><dd><${Copyable} text=${hash} label=${label} /></dd></div>`;
  return html`<${Card} id="facts" title="Details">
    <dl class="details">
      ${fact("Trigger", KINDS[kind])}
      ${fact("Asked", age_seconds !== null && askedAt)}
      ${fact("Task", task === null ? "none" : String(task))}
      ${fact("Reference block", reference_block && String(reference_block.number))}
      ${fact("Version", bundle && html`<bdi>${question.version}</bdi> <${ShortHex} value=${bundle} />`)}
      ${fact(`${capitalized(attemptNoun(question))}s`, count(question.failed_attempts))}
      ${transaction("Question's transaction", tx)}
      ${transaction(state === "answered" ? "Answer's transaction" : "Answer's transaction (not confirmed)", answer_tx)}
    </dl>
  <//>`;
}

/** @param {{ story: Story, times?: Task["times"] }} props */
function Timing({ story: { question, attempts }, times }) {
  if (!times) return null;
  // The node counts from the first attempt, whose certificate a later one may keep.
  /** @param {number | null} ms */
  const sinceStart = (ms) => (ms === null ? null : Math.max(ms - (times.retried_ms ?? 0), 0));
  const totalMs = sinceStart(times.ended_ms ?? times.age_ms) ?? 0;
  /** @type {[string, number | null][]} */
  const milestones = [
    ["Collecting signatures", sinceStart(times.certified_ms)],
    ["Sending the transaction", sinceStart(times.sent_ms)],
    ["Confirmation", sinceStart(times.ended_ms)],
  ];
  // The first step without an end is the one that is running, or in which the attempt ended.
  const unfinished = milestones.findIndex(([, endMs]) => endMs === null);
  const steps = unfinished < 0 ? milestones : milestones.slice(0, unfinished + 1);
  // A result that stays off chain has no transaction.
  if (question.state === "answered" && unfinished === 1) steps.pop();
  const hasFailed = question.state !== "answered" && times.ended_ms !== null && !attempts.at(-1)?.is_delayed;
  const bars = steps.map(([label, endMs], place) => {
    const startMs = steps[place - 1]?.[1] ?? 0;
    const lengthMs = Math.max((endMs ?? totalMs) - startMs, 0);
    const isFailure = hasFailed && place === steps.length - 1;
    const [left, width] = [startMs, lengthMs].map((ms) => `${(100 * ms) / (totalMs || 1)}%`);
    return html`<div class="meter" key=${label}>
      <p><span>${label}${isFailure && html` <b class="bad">failed</b>`}</span><span>${duration(lengthMs)}</span></p>
      <div><span class=${isFailure ? "failed" : ""} style=${{ left, width }}></span></div>
    </div>`;
  });
  return html`<${Card} id="timing" title="Latest attempt" tools=${html`<span class="note">${duration(totalMs)}</span>`}>${bars}<//>`;
}

/** @param {string} key */
const keyPrefix = (key) => (key === "0x" ? "" : `${word(key)} = `);

/** @param {{ story: Story }} props */
function Payloads({ story: { request, certificates, decoded_request, decoded_results = [] } }) {
  if (request === null && !decoded_request && certificates.length === 0) return null;
  return html`<${Card} id="payloads" title="Request">
    <${Quote} text=${decoded_request ?? request} />
    ${request !== null && !decoded_request && html`<p class="note">This node knows no schema that matches these bytes.</p>`}
    ${certificates.length > 0 && html`<h3>Certified result</h3>`}
    ${certificates.map(({ key, payload }, place) => html`<${Quote} text=${keyPrefix(key) + (decoded_results[place] || payload)} />`)}
  <//>`;
}

/**
 * Nodes truncate long responses, and then only the digest tells two apart.
 * @type {(response: SignedResponse & { decoded?: string }) => string}
 */
function describeResponse({ key, digest, payload, size, decoded }) {
  const isTruncated = payload.length < 2 + 2 * size;
  return keyPrefix(key) + (isTruncated ? `${decoded || `${payload}…`} (${size} bytes, digest ${digest})` : decoded || payload);
}

/** @param {SignedResponse[]} responses */
const digests = (responses) => responses.map(({ digest }) => digest).join();

/** @param {{ story: Story, observations: Observation[] }} props */
function Outcomes({ story: { question, operators, certificates, is_running }, observations }) {
  if (operators.length === 0) return null;
  /** @param {OperatorOutcome} outcome */
  const describe = (outcome) => {
    const { state, cause, decoded_responses = [] } = outcome;
    const responses = outcome.responses.map((response, place) => ({ ...response, decoded: decoded_responses[place] }));
    const uncertified = responses.filter((response) => !certificates.some(({ digest }) => digest === response.digest));
    const differs = certificates.length > 0 && uncertified.length > 0;
    /** @type {Record<OperatorOutcome["state"], [Tone, string]>} */
    const states = {
      certified: [question.state === "answered" ? "good" : "busy", "In the certificate"],
      signed: differs ? ["warn", "Signed another result"] : ["busy", "Signed"],
      missing:
        cause === "delayed" || (is_running && (cause === null || cause === "in-progress"))
          ? ["quiet", "No response yet"]
          : ["bad", "No response"],
      unknown: [question.state === "answered" ? "quiet" : "warn", "No report"],
    };
    const [tone, label] = states[state];
    return { ...outcome, uncertified, tone, label };
  };
  /** @type {Tone[]} */
  const order = ["bad", "warn", "quiet", "busy", "good"];
  const items = operators
    .map(describe)
    .toSorted((a, b) => order.indexOf(a.tone) - order.indexOf(b.tone) || (a.node ?? 0) - (b.node ?? 0))
    .map(({ node, operator, stake_percent, detail, uncertified, tone, label }, place, sorted) => {
      const previous = sorted[place - 1];
      const isRepeated = detail !== null && detail === previous?.detail;
      const responses = uncertified.map(describeResponse);
      const isSameResponse = responses.length > 0 && digests(uncertified) === digests(previous?.uncertified ?? []);
      const observation = observations.find((candidate) => candidate.node === node);
      return html`<li key="${node} ${operator}" data-node=${node}>
        <div>
          <div class="line">
            <b>${node === null ? "Not a member" : `Node ${node}`}</b>
            <span class="note ${node === null ? "" : "wide"}"><${ShortHex} value=${operator} /></span>
            ${stake_percent !== null && html`<span class="note">${stake_percent} % stake</span>`}
            <${Badge} tone=${tone}>${label}<//>
          </div>
          ${isRepeated ? html`<p class="note">The same error.</p>` : node !== null && html`<${Quote} text=${detail} />`}
          ${isSameResponse ? html`<p class="note">The same response.</p>` : responses.map((text) => html`<${Quote} text=${text} />`)}
          ${observation && html`<p class="note">Observed <code>${observed(observation.value)}</code></p>`}
        </div>
      </li>`;
    });
  const signed = operators.filter(({ state }) => state === "certified" || state === "signed").length;
  return html`<${Card} id="outcomes" title="Operators" tools=${html`<span class="note">${signed} of ${operators.length} signed</span>`}>
    <${ShortList} class="rows" items=${items} limit=${VISIBLE_OPERATORS} />
  <//>`;
}

/** @param {{ story: Story }} props */
function Attempts({ story: { attempts, is_running, question } }) {
  if (attempts.length === 0 && !is_running) return null;
  const items = attempts.map((attempt, place) => {
    const { number, is_delayed } = attempt;
    const outcome = is_delayed ? "postponed by the plugin" : attempt.outcome;
    const detail = is_delayed ? null : attempt.detail;
    const omitted = number - 1 - (attempts[place - 1]?.number ?? 0);
    const isRepeated = detail !== null && detail === attempts[place - 1]?.detail;
    return html`${omitted > 0 && html`<li class="note">${plural(omitted, "attempt")} not recorded</li>`}
      <li data-outcome=${outcome}>
        <${Icon} tone=${SUCCESSES.has(outcome) ? "good" : is_delayed ? "quiet" : "bad"} />
        <div>
          <div class="line"><b>Attempt ${number}: ${outcome}</b><span class="note">${clock(attempt.ended_at_ms)}</span></div>
          <p class="note">
            <bdi>${version(attempt.version, attempt.bundle)}</bdi> · node ${attempt.aggregator} aggregated${" "}
              · ${attempt.is_certified ? "certified" : "no certificate"}
            ${isRepeated && " · the same error"}
          </p>
          ${!isRepeated && html`<${Quote} text=${detail} />`}
        </div>
      </li>`;
  });
  return html`<${Card} id="attempts" title="Attempts">
    <ol class="rows">
      ${items}
      ${
        is_running &&
        html`<li>
        <${Icon} tone="busy" />
        <div><b>An attempt is running</b>${question.bundle && html`<p class="note">${version(question.version, question.bundle)}</p>`}</div>
      </li>`
      }
    </ol>
  <//>`;
}

/** @param {{ question: QuestionRow }} props */
function Replay({ question: { kind, tx } }) {
  if (kind !== "event" || !isHash(tx)) return null;
  return html`<${Card} id="replay" title="Replay it locally">
    <p class="note">
      Run this in the plugin's project. Replace URL with a JSON-RPC endpoint of the chain.${" "}
      Add <code>--secret NAME=FILE</code> for each secret.
    </p>
    <${Copyable} text="eigenshift plugin test --rpc URL --tx ${tx}" label="the command" />
  <//>`;
}
