// One table of all AVSs of a node: their health, and what each costs.
import { PARTIES, isIncident } from "./diagnosis.js";
import { NONE, bytes, capitalized, count, duration, ether, plural } from "./format.js";
import { html, useState } from "./preact.js";
import { avsLink } from "./route.js";
import { Advice, Badge, Banner, Card, PROGRESS_TONES, Search, Stat, Switch, useKeptFocus } from "./widgets.js";

/** @import { View } from "./preact.js" */
/** @import { Overview, OverviewRow, TokenReward, Tone, Usage } from "./types.js" */

const LOW_BALANCE_DAYS = 7;
/** @type {Tone[]} */
const SEVERITY = ["good", "quiet", "busy", "warn", "bad"];

/** @typedef {OverviewRow & { tone: Tone, label: string, reasons: string[] }} Row */

/** @param {OverviewRow} row */
const isLowOnFunds = ({ days_left }) => days_left !== null && days_left < LOW_BALANCE_DAYS;

/** @param {Row} row */
const needsAttention = (row) =>
  row.tone === "bad" || row.tone === "warn" || row.pending_approvals > 0 || isLowOnFunds(row);

/** @type {(row: OverviewRow) => Row} */
function withHealth(row) {
  const { phase, failure, headline, diagnosis, problems, limits_reached = [] } = row;
  const limits = limits_reached.length > 0 ? [`Limits reached: ${limits_reached.join(", ")}`] : [];
  if (phase === "failed")
    return {
      ...row,
      tone: "bad",
      label: phase,
      reasons: failure ? [`${failure.message} (${failure.code})`] : problems,
    };
  if (phase === "paused") return { ...row, tone: "quiet", label: phase, reasons: [] };
  if (phase !== "running" || !headline)
    return { ...row, tone: "busy", label: phase, reasons: failure ? [failure.message] : problems };
  const tone = PROGRESS_TONES[headline.progress];
  if (tone !== "bad" && tone !== "warn") {
    return {
      ...row,
      ...(problems.length > 0 ? { tone: "warn", label: "unhealthy" } : { tone, label: headline.progress }),
      reasons: [...problems, ...limits],
    };
  }
  const cause = diagnosis ? `${diagnosis.title}${diagnosis.is_confirmed ? "" : " (unconfirmed)"}` : headline.text;
  return { ...row, tone, label: headline.progress, reasons: [cause, ...problems, ...limits] };
}

/**
 * @typedef {object} Column
 * @property {string} name
 * @property {(row: Row) => number | null} value The sort key. Rows without one come last.
 * @property {(value: number) => string} format
 * @property {(row: Row) => string} [text] Replaces the formatted value.
 * @property {(row: Row) => boolean} [warns]
 * @property {(row: Row) => string} [hint]
 * @property {keyof Usage} [shared] Its field in the usage that belongs to no single AVS.
 * @property {boolean} [hasNoTotal]
 */

/** @param {Row} row */
const since = ({ since_ms }) => (since_ms > 0 ? `Since ${new Date(since_ms).toLocaleString()}` : "");

/** @param {Row} row */
const margin = (row) => (row.margin ? `${since(row)}. Today, ${row.margin}` : since(row));

const TOKEN_AMOUNT = new Intl.NumberFormat("en", { maximumSignificantDigits: 4, notation: "compact" });

/** @param {TokenReward} reward */
const tokenAmount = ({ amount, decimals }) =>
  TOKEN_AMOUNT.format(Number(amount) / 10 ** (decimals ?? 0)) + (decimals === null ? " units" : "");

/** @param {Row} row */
function rewardsText({ rewards_submitted }) {
  const [first, ...others] = rewards_submitted?.tokens ?? [];
  if (!first) return "0";
  return others.length > 0 ? plural(others.length + 1, "token") : tokenAmount(first);
}

/**
 * Names tokens by address, because anybody can deploy one with a well-known symbol.
 * @param {Row} row
 */
const rewardsHint = ({ rewards_submitted }) =>
  [
    "Submitted, not claimed, and before your stakers' share",
    ...(rewards_submitted?.tokens ?? []).map((reward) => `${tokenAmount(reward)} of token ${reward.token}`),
  ].join("\n");

/** @type {Column[]} */
const COLUMNS = [
  { name: "Open", value: (row) => row.open_questions, format: count },
  {
    name: "Signed",
    value: (row) => (row.tasks > 0 ? (100 * row.tasks_signed) / row.tasks : null),
    format: (percent) => `${Math.floor(percent)} %`,
    hint: (row) => `${count(row.tasks_signed)} of ${plural(row.tasks, "task")}`,
    hasNoTotal: true,
  },
  {
    name: "Approvals",
    value: (row) => row.pending_approvals,
    format: count,
    warns: (row) => row.pending_approvals > 0,
  },
  { name: "Gas paid", value: (row) => Number(row.gas_paid_wei), format: ether, hint: since },
  { name: "Refunds", value: (row) => Number(row.gas_refunded_wei), format: ether, hint: margin },
  {
    name: "Rewards submitted",
    // Amounts of different tokens can be neither compared nor added.
    value: (row) => row.rewards_submitted?.tokens.length ?? null,
    format: count,
    text: rewardsText,
    hint: rewardsHint,
    hasNoTotal: true,
  },
  {
    name: "Balance",
    value: (row) => (row.balance_wei === null ? null : Number(row.balance_wei)),
    format: ether,
    hint: (row) => row.sender ?? "",
    // AVSs may share an account.
    hasNoTotal: true,
  },
  {
    name: "Days left",
    value: (row) => row.days_left,
    format: (days) => (days > 999 ? "> 999" : days < 1 ? "< 1" : count(Math.floor(days))),
    warns: isLowOnFunds,
    hasNoTotal: true,
  },
  { name: "RPC requests", value: (row) => row.rpc_requests, format: count, hint: since, shared: "rpc_requests" },
  { name: "CPU", value: (row) => row.cpu_ms, format: duration, hint: since, shared: "cpu_ms" },
  {
    name: "Memory",
    value: (row) => row.memory_bytes,
    format: bytes,
    hint: (row) => (row.max_memory_bytes ? `Of a budget of ${bytes(row.max_memory_bytes)}` : ""),
    shared: "memory_bytes",
  },
  { name: "Disk", value: (row) => row.disk_bytes, format: bytes, shared: "disk_bytes" },
];

/** @type {(rows: Row[], value: Column["value"]) => number} */
const sum = (rows, value) => rows.reduce((total, row) => total + (value(row) ?? 0), 0);

/** @typedef {{ by: string, isDescending: boolean }} Order */

/** @type {(rows: Row[], order: Order) => Row[]} */
function sorted(rows, { by, isDescending }) {
  const sign = isDescending ? -1 : 1;
  const byName = rows.toSorted((a, b) => a.avs.localeCompare(b.avs, "en", { numeric: true }));
  if (by === "AVS") return isDescending ? byName.toReversed() : byName;
  /** @type {Column["value"]} */
  const severity = (row) => (needsAttention(row) ? SEVERITY.length : 0) + SEVERITY.indexOf(row.tone);
  const value = COLUMNS.find(({ name }) => name === by)?.value ?? severity;
  return byName.toSorted(
    (a, b) => Number(value(a) === null) - Number(value(b) === null) || sign * ((value(a) ?? 0) - (value(b) ?? 0)),
  );
}

/**
 * The address of the public page. Other schemes could run a script.
 * @param {string | null} text
 */
function publicBase(text) {
  try {
    const url = new URL(text ?? "");
    return ["http:", "https:"].includes(url.protocol) ? `${url.origin}${url.pathname.replace(/\/$/, "")}/` : null;
  } catch {
    return null;
  }
}

/** @param {{ overview: Overview, failure: View }} props `failure` replaces the headline while the node does not reply. */
export function OverviewPanel({ overview, failure }) {
  const [text, setText] = useState("");
  const [scope, setScope] = useState("all");
  const rows = overview.avss.map(withHealth);
  const urgent = rows.filter(needsAttention);
  const needle = text.trim().toLowerCase();
  const matches = (scope === "all" ? rows : urgent).filter((row) =>
    [row.avs, row.label, ...row.reasons].join(" ").toLowerCase().includes(needle),
  );
  const running = rows.filter(({ phase }) => phase === "running").length;
  const approvals = sum(rows, (row) => row.pending_approvals);
  const stuck = sum(rows, (row) => row.headline?.stuck ?? 0);
  /** @type {Tone} */
  let tone = running > 0 ? "good" : "quiet";
  let title = running > 0 ? "No AVS needs attention" : "No AVS is running on this node";
  if (urgent.length > 0) {
    tone = urgent.some((row) => row.tone === "bad") ? "bad" : "warn";
    title = `${urgent.length} of ${plural(rows.length, "AVS")} ${urgent.length === 1 ? "needs" : "need"} attention`;
  }
  const tools = html`<div class="tools">
    <${Search} label="Filter by name or health" value=${text} onInput=${setText} />
    <${Switch} label="AVSs to show" options=${{ all: "All", urgent: "Need attention" }} value=${scope} onChange=${setScope} />
  </div>`;
  return html`${failure || html`<${Banner} tone=${tone} title=${title} subject="EigenShift" />`}
    <div class="stack ${failure ? "stale" : ""}">
      <dl class="stats">
        <${Stat} label="Running AVSs" value="${running} of ${rows.length}" note="on this node" />
        <${Stat}
          label="Open questions"
          value=${count(sum(rows, (row) => row.open_questions))}
          tone=${stuck > 0 && "bad"}
          note="${stuck > 0 ? count(stuck) : "none"} stuck"
        />
        <${Stat} label="Pending approvals" value=${count(approvals)} tone=${approvals > 0 && "warn"} note="waiting for you" />
        <${Stat} label="Gas paid" value=${ether(sum(rows, (row) => Number(row.gas_paid_wei)))} note="on all chains" />
      </dl>
      <${Card} id="overview" title="AVSs" tools=${tools}>
        <${Table}
          rows=${matches}
          shared=${matches.length === rows.length ? overview.shared : null}
          base=${publicBase(overview.public_url)}
        />
        ${matches.length === 0 && html`<p class="empty">No AVS matches.</p>`}
      <//>
    </div>`;
}

/** @param {{ row: Row }} props */
function Health({ row: { tone, label, reasons, diagnosis } }) {
  const reason = capitalized(reasons.join("; "));
  const incident = diagnosis && isIncident(diagnosis) ? diagnosis : null;
  const party = incident && (incident.party === "this-operator" ? "You must act" : PARTIES[incident.party]);
  return html`<${Badge} tone=${tone}>${capitalized(label)}<//>
    ${
      reason &&
      html`<details>
      <summary class="note"><bdi>${reason}</bdi></summary>
      ${incident && html`<p class="note"><b>${party}:</b> <${Advice} text=${incident.next_step} />.</p>`}
    </details>`
    }`;
}

/** @param {{ rows: Row[], shared: Usage | null, base: string | null }} props `shared` is none while a filter hides rows. */
function Table({ rows, shared, base }) {
  const [order, setOrder] = useState({ by: "Health", isDescending: true });
  const region = useKeptFocus();
  /** @type {(name: string, place: number) => View} */
  const heading = (name, place) => {
    const isSorted = order.by === name;
    const sort = () => setOrder({ by: name, isDescending: isSorted ? !order.isDescending : name !== "AVS" });
    const direction = order.isDescending ? "descending" : "ascending";
    return html`<th scope="col" class=${place > 1 ? "number" : ""} aria-sort=${isSorted ? direction : "none"}>
      <button data-sort=${name} onClick=${sort}>${name}</button>
    </th>`;
  };
  /** @type {(column: Column, value: number | null, row?: Row) => View} */
  const cell = ({ name, format, text, warns, hint }, value, row) =>
    html`<td class="number ${row && warns?.(row) ? "warn" : value ? "" : "quiet"}" data-label=${name} title=${(row && hint?.(row)) ?? ""}>
      ${value === null ? NONE : row && text ? text(row) : format(value)}
    </td>`;
  /** @type {(label: string, value: (column: Column) => number | null) => View} */
  const footer = (label, value) =>
    html`<tr>
      <th scope="row" colspan="2">${label}</th>
      ${COLUMNS.map((column) => (value(column) === null ? html`<td></td>` : cell(column, value(column))))}
    </tr>`;
  /** @param {Column} column */
  const sharedValue = (column) => (shared && column.shared ? shared[column.shared] : null);
  return html`<div class="scroll" role="region" aria-label="Table of AVSs" tabindex="0" ref=${region}>
    <table class="overview">
      <thead><tr>${["AVS", "Health", ...COLUMNS.map(({ name }) => name)].map(heading)}</tr></thead>
      <tbody>
        ${sorted(rows, order).map(
          (row) => html`<tr key=${row.avs} data-avs=${row.avs}>
            <th scope="row">${base ? html`<a href=${base + avsLink(row.avs)}>${row.avs}</a>` : row.avs}</th>
            <td class="fill"><div class="health"><${Health} row=${row} /></div></td>
            ${COLUMNS.map((column) => cell(column, column.value(row), row))}
          </tr>`,
        )}
      </tbody>
      <tfoot hidden=${rows.length === 0}>
        ${shared && footer("Shared by all AVSs", sharedValue)}
        ${footer(shared ? "Total" : "Total of these AVSs", (column) =>
          column.hasNoTotal ? null : sum(rows, column.value) + (sharedValue(column) ?? 0),
        )}
      </tfoot>
    </table>
  </div>`;
}
