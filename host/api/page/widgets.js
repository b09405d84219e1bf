// The building blocks that several views share.
import { capitalized, clock, count } from "./format.js";
import { html, useEffect, useLayoutEffect, useRef, useState } from "./preact.js";

/** @import { Poll } from "./api.js" */
/** @import { View } from "./preact.js" */
/** @import { Progress, Tone } from "./types.js" */

/** @type {Record<Progress, Tone>} */
export const PROGRESS_TONES = { idle: "quiet", answering: "good", degraded: "warn", stalled: "bad" };

/**
 * Each tone has a shape too, for readers who cannot tell the colours apart.
 * @type {Record<Tone, string>}
 */
const ICONS = {
  good: "M4.6 8.3l2.3 2.3 4.5-4.9",
  warn: "M8 4.3v4.4M8 11.6v.1",
  bad: "M5.4 5.4l5.2 5.2M10.6 5.4l-5.2 5.2",
  busy: "M8 4.4V8l2.4 1.6",
  quiet: "M5 8h6",
};

/**
 * The tab's icon cannot use the style sheet.
 * @type {Record<Tone, string>}
 */
const TAB_COLOURS = { good: "#1a9a5c", warn: "#d98a00", bad: "#dc3545", busy: "#4c63e6", quiet: "#7a8494" };

/** @param {Tone} tone */
function tabIcon(tone) {
  const svg = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16">
    <circle cx="8" cy="8" r="8" fill="${TAB_COLOURS[tone]}"/>
    <path d="${ICONS[tone]}" fill="none" stroke="#fff" stroke-width="2" stroke-linecap="round"/>
  </svg>`;
  return `data:image/svg+xml,${encodeURIComponent(svg)}`;
}

/** @param {{ tone: Tone }} props */
export const Icon = ({ tone }) =>
  html`<svg class="icon ${tone}" viewBox="0 0 16 16" aria-hidden="true"><circle cx="8" cy="8" r="8" /><path d=${ICONS[tone]} /></svg>`;

/** @param {{ tone: Tone, children: View }} props */
export const Badge = ({ tone, children }) => html`<span class="badge ${tone}">${children}</span>`;

/** @param {{ value: string }} props */
export const ShortHex = ({ value }) => html`<code class="hex" title=${value}>${value.slice(0, 10)}</code>`;

/**
 * Text of a plugin or another member. It is set apart, so that it cannot pass for the page's own.
 * @param {{ text: string | null }} props
 */
export const Quote = ({ text }) => (text ? html`<samp class="quote">${text}</samp>` : null);

/**
 * The node's advice, which has commands in backticks.
 * @param {{ text: string }} props
 */
export const Advice = ({ text }) =>
  capitalized(text)
    .split("`")
    .map((part, place) => (place % 2 === 1 ? html`<code class="inline">${part}</code>` : part));

/** @param {{ id: string, title: string, tools?: View, children: View }} props */
export const Card = ({ id, title, tools, children }) =>
  html`<section class="card" id=${id} aria-labelledby="${id}-title">
    <header><h2 id="${id}-title">${title}</h2>${tools}</header>
    ${children}
  </section>`;

/** @param {{ tone: Tone, children: View }} props */
export const Notice = ({ tone, children }) =>
  html`<div class="notice ${tone}"><${Icon} tone=${tone} /><div>${children}</div></div>`;

/**
 * Says that a query fails, and how old the data on display is.
 * @param {{ poll: Poll<unknown> }} props
 */
export const PollError = ({ poll: { error, data, updatedAtMs } }) =>
  error &&
  html`<p class="poll-error" role="alert">
    ${capitalized(error.message)}. ${data ? `This is the state at ${clock(updatedAtMs)}. ` : ""}Retrying…
  </p>`;

/**
 * The view's heading. It also sets the tab's title and icon.
 * @param {{ tone: Tone, title: string, subject: string, children?: View }} props
 */
export function Banner({ tone, title, subject, children }) {
  useLayoutEffect(() => {
    // A hidden tab does not poll, so its title must not pass for the current state.
    const setTitle = () => {
      document.title = `${document.hidden ? `At ${clock(Date.now(), false)}: ` : ""}${title} · ${subject}`;
    };
    setTitle();
    document.querySelector("link[rel=icon]")?.setAttribute("href", tabIcon(tone));
    document.addEventListener("visibilitychange", setTitle);
    return () => document.removeEventListener("visibilitychange", setTitle);
  }, [tone, title, subject]);
  // Screen readers announce a change of the tone, but not each new number in the title.
  const announcement = useRef({ tone, title });
  if (announcement.current.tone !== tone) announcement.current = { tone, title };
  return html`<div class="banner" data-tone=${tone}>
    <${Icon} tone=${tone} />
    <div><h1>${title}</h1>${children}</div>
    <span class="offscreen" role="status">${announcement.current.title}</span>
  </div>`;
}

/** @param {{ label: string, value: View, note?: View, tone?: Tone | false }} props */
export const Stat = ({ label, value, note, tone }) =>
  html`<div class="stat"><dt>${label}</dt><dd class="value ${tone || ""}">${value}</dd><dd class="note">${note}</dd></div>`;

/**
 * A progress bar, with an optional mark at the value that is needed.
 * @param {{ label: string, value: number, max: number, mark?: number }} props
 */
export function Meter({ label, value, max, mark }) {
  /** @param {number} part */
  const percent = (part) => `${Math.min((100 * part) / (max || 1), 100)}%`;
  return html`<div class="meter">
    <p>${label}</p>
    <div role="progressbar" aria-label=${label} aria-valuenow=${value} aria-valuemax=${max}>
      <span style=${{ width: percent(value) }}></span>
      ${mark !== undefined && html`<i style=${{ left: percent(mark) }}></i>`}
    </div>
  </div>`;
}

/** @param {{ label: string, options: Record<string, string>, value: string, onChange: (value: string) => void }} props */
export const Switch = ({ label, options, value, onChange }) =>
  html`<div class="switch" role="group" aria-label=${label}>
    ${Object.entries(options).map(
      ([option, text]) =>
        html`<button
          key=${option}
          data-value=${option}
          aria-pressed=${String(option === value)}
          onClick=${() => onChange(option)}
        >${text}</button>`,
    )}
  </div>`;

/**
 * The key `/` focuses it.
 * @param {{ label: string, value: string, onInput: (text: string) => void, onEnter?: () => void }} props
 */
export function Search({ label, value, onInput, onEnter }) {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  useLayoutEffect(() => {
    /** @param {KeyboardEvent} event */
    const focus = (event) => {
      if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target instanceof HTMLInputElement) return;
      event.preventDefault();
      input.current?.select();
      input.current?.focus();
    };
    addEventListener("keydown", focus);
    return () => removeEventListener("keydown", focus);
  }, []);
  return html`<div class="search" role="search">
    <input
      ref=${input}
      type="search"
      aria-label=${label}
      aria-keyshortcuts="/"
      placeholder=${label}
      maxlength="128"
      autocomplete="off"
      autocapitalize="off"
      value=${value}
      onInput=${() => onInput(input.current?.value ?? "")}
      onKeyDown=${(/** @type {KeyboardEvent} */ event) => event.key === "Enter" && onEnter?.()}
    />
    <kbd aria-hidden="true">/</kbd>
  </div>`;
}

/** @param {{ text: string, label: string }} props */
export function Copyable({ text, label }) {
  const code = useRef(/** @type {HTMLElement | null} */ (null));
  const [result, setResult] = useState("");
  useEffect(() => {
    const timer = setTimeout(() => setResult(""), 2000);
    return () => clearTimeout(timer);
  }, [result]);
  const copy = () => {
    if (code.current) getSelection()?.selectAllChildren(code.current);
    // `navigator.clipboard` does not exist on plain HTTP, which most nodes use.
    setResult(document.execCommand("copy") ? "Copied" : "Selected");
  };
  return html`<div class="copyable">
    <code ref=${code}>${text}</code>
    <button aria-live="polite" onClick=${copy}>${result || "Copy"}<span class="offscreen">${` ${label}`}</span></button>
  </div>`;
}

/**
 * A list that shows only its first items until the user asks for all.
 * @param {{ items: View[], limit: number, class: string }} props
 */
export function ShortList({ items, limit, class: name }) {
  const [isExpanded, setExpanded] = useState(false);
  const list = useKeptFocus();
  return html`<ul class=${name} ref=${list} tabindex="-1">${isExpanded ? items : items.slice(0, limit)}</ul>
    ${
      items.length > limit &&
      html`<button class="more" aria-expanded=${String(isExpanded)} onClick=${() => setExpanded(!isExpanded)}>
      ${isExpanded ? "Show fewer" : `Show all ${count(items.length)}`}
    </button>`
    }`;
}

/**
 * Returns a ref for a list that polls reorder. Browsers drop the focus of an element that is moved: this restores it. If the element is
 * gone, the list takes the focus, so it needs a `tabindex`.
 */
export function useKeptFocus() {
  const list = useRef(/** @type {HTMLElement | null} */ (null));
  const focused = list.current?.contains(document.activeElement) ? document.activeElement : null;
  useLayoutEffect(() => {
    if (!(focused instanceof HTMLElement) || document.activeElement !== document.body) return;
    (focused.isConnected ? focused : list.current)?.focus({ preventScroll: true });
  });
  return list;
}

/**
 * The top bar and the main landmark.
 * @param {{ crumbs?: View[], tools?: View, children: View }} props
 */
export const Frame = ({ crumbs = [], tools, children }) =>
  html`<header class="top">
      <div>
        <nav aria-label="Breadcrumb">
          <a class="brand" href="#/" aria-label="EigenShift">
            <svg viewBox="0 0 20 20" aria-hidden="true"><path d="M7 2h12l-2 4H5zM5 8h9l-2 4H3zM3 14h12l-2 4H1z" /></svg>
            <span class=${crumbs.length > 1 ? "wide" : ""}>EigenShift</span>
          </a>
          ${crumbs.map((crumb) => html`<span class="crumb">${crumb}</span>`)}
        </nav>
        ${tools}
      </div>
    </header>
    <main tabindex="-1">${children}</main>`;

/** @param {{ poll: Poll<unknown> }} props */
export const Freshness = ({ poll: { error, data } }) =>
  html`<span class="freshness ${error ? "bad" : "quiet"}">${error ? "Offline" : data ? "Live" : "Connecting"}</span>`;
