// Answers, latency and backlog over time. The three panels share a time axis and a cursor.
import { avsPath, get, usePoll } from "./api.js";
import { clock, count, duration, plural, version } from "./format.js";
import { html, useEffect, useState } from "./preact.js";
import { Card, PollError, Switch } from "./widgets.js";

/** @import { Poll } from "./api.js" */
/** @import { View } from "./preact.js" */
/** @import { Filters } from "./route.js" */
/** @import { History, HistoryPoint } from "./types.js" */

const RANGES = { "5m": "5 min", "1h": "1 hour", "24h": "24 hours" };
/** @type {Record<string, number>} */
const POLL_INTERVALS_MS = { "5m": 5000, "1h": 15_000, "24h": 60_000 };
/** A node that has just started has few points. They fill the panel, but are no wider than this many would be. */
const MIN_STEPS = 16;
const LISTED_ACTIVATIONS = 3;
/** The height of a plot in its own units. Its unit of width is one step. */
const HEIGHT = 100;

/**
 * @typedef {(value: number) => number} Scale From a value to its y coordinate.
 * @typedef {object} Series
 * @property {string} name
 * @property {(point: HistoryPoint) => number} peak
 * @property {(value: number) => string} format
 * @property {(points: HistoryPoint[]) => [string, string]} summary The figure for these points, and a remark.
 * @property {(points: HistoryPoint[], y: Scale) => View} draw
 */

/** @type {(points: HistoryPoint[], value: (point: HistoryPoint) => number) => number} */
const sum = (points, value) => points.reduce((total, point) => total + value(point), 0);

/** @type {(points: HistoryPoint[], value: (point: HistoryPoint) => number) => number} */
const max = (points, value) => Math.max(0, ...points.map(value));

/** @type {(x: number, from: number, to: number) => string} */
const bar = (x, from, to) => (from === to ? "" : `M${x + 0.12} ${from}V${to}h.76V${from}z`);

/** @type {Series[]} */
const SERIES = [
  {
    name: "Answers",
    peak: ({ answers, failures }) => answers + failures,
    format: count,
    summary(points) {
      const failures = sum(points, (point) => point.failures);
      return [count(sum(points, (point) => point.answers)), `in total; ${plural(failures, "failed attempt")}`];
    },
    draw: (points, y) =>
      html`<path class="answers" d=${points.map(({ answers }, x) => bar(x, y(0), y(answers))).join("")} />
        <path class="failures" d=${points.map(({ answers, failures }, x) => bar(x, y(answers), y(answers + failures))).join("")} />`,
  },
  {
    name: "Latency",
    peak: (point) => point.max_latency_ms ?? 0,
    format: duration,
    summary(points) {
      const timed = points.filter((point) => point.latency_ms !== null);
      if (timed.length === 0) return [duration(null), "no answers"];
      const mean =
        sum(timed, (point) => point.answers * (point.latency_ms ?? 0)) / sum(timed, (point) => point.answers);
      return [duration(mean), `mean; slowest ${duration(max(timed, (point) => point.max_latency_ms ?? 0))}`];
    },
    draw(points, y) {
      // A step without answers interrupts the line. Each step has a flat part, so that a single one is visible.
      const mean = points.map(({ latency_ms }, x) => {
        if (latency_ms === null) return "";
        return `${(points[x - 1]?.latency_ms ?? null) === null ? "M" : "L"}${x + 0.3} ${y(latency_ms)}h.4`;
      });
      return html`<path class="slowest" d=${points.map((point, x) => bar(x, y(0), y(point.max_latency_ms ?? 0))).join("")} />
        <path class="mean" d=${mean.join("")} />`;
    },
  },
  {
    name: "Backlog",
    peak: (point) => point.backlog,
    format: count,
    summary: (points) => [count(max(points, (point) => point.backlog)), "open at the peak"],
    draw(points, y) {
      const steps = points.map(({ backlog }, x) => `${x === 0 ? "M0 " : "V"}${y(backlog)}h1`).join("");
      return steps && html`<path class="backlog-area" d="${steps}V${HEIGHT}H0z" /><path class="backlog" d=${steps} />`;
    },
  },
];

/**
 * Rounds the top of an axis up to a number whose half is whole too.
 * @param {number} peak
 */
function axisTop(peak) {
  const magnitude = 10 ** Math.floor(Math.log10(Math.max(peak, 1)));
  const tops = [1, 2, 3, 4, 6, 8, 10].map((factor) => factor * magnitude);
  return tops.find((top) => top >= peak && top % 2 === 0) ?? peak;
}

/** @param {{ avs: string, range: string, filter: (change: Partial<Filters>) => void }} props */
export function Activity({ avs, range: chosenRange, filter }) {
  const [defaultRange, setDefaultRange] = useState("1h");
  const range = chosenRange || defaultRange;
  /** @type {Poll<History>} */
  const poll = usePoll(range, () => get(`${avsPath(avs)}/history?range=${range}`), POLL_INTERVALS_MS[range]);
  // The last hour of a node that has just started is a single bar.
  const isYoung = range === "1h" && poll.isCurrent && poll.data !== null && poll.data.points.length <= 5;
  useEffect(() => {
    if (isYoung) setDefaultRange("5m");
  }, [isYoung]);
  const tools = html`<${Switch}
    label="Time range"
    options=${RANGES}
    value=${range}
    onChange=${(/** @type {string} */ next) => filter({ range: next })}
  />`;
  return html`<${Card} id="activity" title="Activity" tools=${tools}>
    <${PollError} poll=${poll} />
    ${poll.data ? html`<${Chart} history=${poll.data} />` : html`<div class="panels"></div>`}
  <//>`;
}

/** @param {{ history: History }} props */
function Chart({ history: { points, activations, step_ms, to_ms } }) {
  // The cursor is a time, so that it stays on its point when a poll shifts the others.
  const [cursorMs, setCursorMs] = useState(/** @type {number | null} */ (null));
  const cursor = points.findIndex(({ at_ms }) => at_ms === cursorMs);
  const steps = Math.max(points.length, MIN_STEPS);
  const left = points.length - steps;
  const startMs = points[0]?.at_ms ?? to_ms;
  const hasSeconds = step_ms < 60_000;
  /** @param {number} index */
  const select = (index) => setCursorMs(points[index]?.at_ms ?? null);
  /** @param {PointerEvent & { currentTarget: Element }} event */
  const onPointer = ({ clientX, currentTarget }) => {
    const box = currentTarget.getBoundingClientRect();
    select(left + Math.floor(((clientX - box.left) / box.width) * steps));
  };
  /** @param {KeyboardEvent} event */
  const onKeyDown = (event) => {
    const last = points.length - 1;
    /** @type {Record<string, number | undefined>} */
    const targets = {
      ArrowLeft: cursor < 0 ? last : Math.max(cursor - 1, 0),
      ArrowRight: Math.min(cursor + 1, last),
      Escape: -1,
    };
    const target = targets[event.key];
    if (target === undefined || event.altKey || event.metaKey) return;
    event.preventDefault();
    select(target);
  };
  /** @param {Series} series */
  const panel = ({ name, peak, format, summary, draw }) => {
    const highest = max(points, peak);
    const top = axisTop(highest);
    const [figure, remark] = summary(cursor < 0 ? points : [points[cursor]]);
    return html`<figure key=${name}>
      <figcaption aria-live=${cursor < 0 ? "off" : "polite"}>
        <span class="note">${name}${cursor >= 0 && ` at ${clock(points[cursor].at_ms, hasSeconds)}`}</span>
        <span><b>${figure}</b> <span class="note">${remark}</span></span>
      </figcaption>
      <div class="plot" aria-hidden="true">
        <div class="y-axis">${highest > 0 && [top, top / 2].map((value) => html`<span>${format(value)}</span>`)}<span>0</span></div>
        <svg viewBox="${left} 0 ${steps} ${HEIGHT}" preserveAspectRatio="none" onpointermove=${onPointer} onpointerdown=${onPointer}>
          <path class="grid" d=${[0, HEIGHT / 2, HEIGHT].map((y) => `M${left} ${y}h${steps}`).join("")} />
          ${cursor >= 0 && html`<rect class="cursor" x=${cursor} width="1" height=${HEIGHT} />`}
          ${draw(points, (value) => HEIGHT * (1 - value / top))}
          ${activations.map(
            ({ at_ms }) =>
              html`<path class="activation" d="M${Math.max((at_ms - startMs) / step_ms, left)} -6V${HEIGHT}" />`,
          )}
        </svg>
        <div class="x-axis"><span>${clock(startMs + left * step_ms, hasSeconds)}</span><span>now</span></div>
      </div>
    </figure>`;
  };
  const unlisted = activations.length - LISTED_ACTIVATIONS;
  return html`<div
      class="panels"
      role="group"
      tabindex="0"
      aria-label="Charts. The left and right arrow keys select a time."
      onKeyDown=${onKeyDown}
      onBlur=${() => select(-1)}
      onMouseLeave=${() => select(-1)}
    >
      ${SERIES.map(panel)}
    </div>
    <p class="note facts legend">
      <span><i class="answers"></i>Answers per ${step_ms === 60_000 ? "minute" : duration(step_ms)}</span>
      <span><i class="failures"></i>Failed attempts</span>
      ${unlisted > 0 && html`<span><i class="activation"></i>${unlisted} earlier</span>`}
      ${activations.slice(-LISTED_ACTIVATIONS).map(
        (change) =>
          html`<span>
              <i class="activation"></i>${version(change.version, change.bundle)} activated at ${clock(change.at_ms, hasSeconds)}
            </span>`,
      )}
    </p>`;
}
