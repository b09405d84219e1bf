// Formats numbers, times and untrusted text.

const NUMBER = new Intl.NumberFormat("en");
const SIGNIFICANT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** Stands for a value that the node does not know. */
export const NONE = "–";

/**
 * Replaces the characters that hide or reorder text. Markup needs no escaping, because Preact only creates text nodes.
 * @param {string} text
 */
export const printable = (text) =>
  text.replace(/[\t\n\r\u2028\u2029]/g, " ").replace(/[\p{Cc}\p{Bidi_Control}]/gu, "\ufffd");

/** @param {number} value */
export const count = (value) => NUMBER.format(value);

/** @type {(value: number, noun: string) => string} */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @param {string} text */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * Returns the first sentence without its full stop, and the rest.
 * @param {string} text
 */
export function splitHeadline(text) {
  const [first, ...rest] = text.split(". ");
  return [capitalized(first.replace(/\.$/, "")), rest.join(". ")];
}

/** @param {number | null} ms */
export function duration(ms) {
  if (ms === null) return NONE;
  if (ms < 1000) return `${Math.round(ms)} ms`;
  return ms < 10_000 ? `${Number((ms / 1000).toFixed(1))} s` : age(ms / 1000);
}

/** @param {number | null} seconds */
export function age(seconds) {
  if (seconds === null) return NONE;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.round(seconds / 3600)} h` : `${count(Math.round(seconds / 86_400))} d`;
}

/**
 * The local time of day.
 * @type {(unixMs: number, hasSeconds?: boolean) => string}
 */
export const clock = (unixMs, hasSeconds = true) => new Date(unixMs).toTimeString().slice(0, hasSeconds ? 8 : 5);

/** @param {number} size */
export function bytes(size) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(size, 1)) / 10), units.length - 1);
  const value = size / 1024 ** power;
  return `${value.toFixed(power > 0 && value < 10 ? 1 : 0)} ${units[power]}`;
}

/** @param {string | number} wei */
export function ether(wei) {
  const value = Number(wei);
  return value > 0 && value < 1e13
    ? `${SIGNIFICANT.format(value / 1e9)} gwei`
    : `${SIGNIFICANT.format(value / 1e18)} ETH`;
}

/**
 * Names at most eight nodes.
 * @param {(number | string)[]} nodes
 */
export function nodeList(nodes) {
  const more = nodes.length > 8 ? ` and ${count(nodes.length - 8)} more` : "";
  return `${nodes.length === 1 ? "node" : "nodes"} ${nodes.slice(0, 8).join(", ")}${more}`;
}

/**
 * Names a plugin version, by its digest if the node has not loaded it.
 * @type {(name: string | null | undefined, digest: string) => string}
 */
export const version = (name, digest) => name ?? digest.slice(0, 10);

/**
 * Only text that passes goes into a command for the user to copy.
 * @type {(text: string | null) => text is string}
 */
export const isHash = (text) => text !== null && /^0x[0-9a-f]{64}$/i.test(text);
