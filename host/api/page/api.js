// Queries the node, and repeats queries while the tab is visible.
import { printable } from "./format.js";
import { useLayoutEffect, useRef, useState } from "./preact.js";

const REPLY_TIMEOUT_MS = 15_000;
const MAX_INTERVAL_MS = 60_000;
/** The node serves one query at a time. A poll that is slow for it therefore idles for this many times as long as it took. */
const IDLE_FACTOR = 4;

export class ApiError extends Error {
  /**
   * @param {number | null} status None if there was no reply.
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/**
 * Returns a query string without the empty parameters.
 * @param {Record<string, string | number | null>} parameters
 */
export function queryString(parameters) {
  const pairs = Object.entries(parameters).flatMap(([name, value]) => (value ? [[name, String(value)]] : []));
  return pairs.length > 0 ? `?${new URLSearchParams(pairs)}` : "";
}

/** @param {string} avs */
export const avsPath = (avs) => `/v1/avs/${encodeURIComponent(avs)}`;

/**
 * Returns the node's reply. All its strings are printable, so no view has to know which of them come from a plugin or another member.
 * @template T
 * @param {string} path
 * @param {string} [token]
 * @returns {Promise<T>}
 */
export async function get(path, token) {
  let reply;
  let body;
  try {
    const headers = token ? { authorization: `Bearer ${token}` } : undefined;
    reply = await fetch(path, { headers, cache: "no-store", signal: AbortSignal.timeout(REPLY_TIMEOUT_MS) });
    body = JSON.parse(await reply.text(), (_, value) => (typeof value === "string" ? printable(value) : value));
  } catch {
    throw new ApiError(null, reply ? `The reply is invalid (HTTP ${reply.status})` : "The node is not responding");
  }
  if (!reply.ok) throw new ApiError(reply.status, body?.message ?? `HTTP ${reply.status}`);
  return body;
}

/**
 * @template T
 * @typedef {object} Poll
 * @property {T | null} data The last reply. It outlives errors and, until the next reply, a change of the key.
 * @property {ApiError | null} error
 * @property {number} updatedAtMs Unix time of `data`.
 * @property {boolean} isCurrent Whether `data` belongs to the current key.
 */

/**
 * Calls `load` now, whenever `key` changes, and then repeatedly. Calls for one key never overlap. A hidden tab makes none.
 * @template T
 * @param {string} key
 * @param {() => Promise<T>} load
 * @param {number} intervalMs
 * @param {(data: T) => boolean} [isFinal] Ends the polling.
 * @returns {Poll<T>}
 */
export function usePoll(key, load, intervalMs, isFinal) {
  const [state, setState] = useState({
    key,
    data: /** @type {T | null} */ (null),
    error: /** @type {ApiError | null} */ (null),
    updatedAtMs: 0,
  });
  const latest = useRef({ load, isFinal });
  latest.current = { load, isFinal };
  useLayoutEffect(() => {
    let isStopped = false;
    let isLoading = false;
    let timer = 0;
    async function poll() {
      clearTimeout(timer);
      if (isStopped || isLoading || document.hidden) return;
      isLoading = true;
      const startMs = performance.now();
      let idleMs = 0;
      try {
        const data = await latest.current.load();
        if (isStopped) return;
        setState({ key, data, error: null, updatedAtMs: Date.now() });
        isStopped = latest.current.isFinal?.(data) ?? false;
        idleMs = Math.min(IDLE_FACTOR * (performance.now() - startMs), MAX_INTERVAL_MS);
      } catch (thrown) {
        const error = thrown instanceof ApiError ? thrown : new ApiError(null, String(thrown));
        if (!isStopped) setState((previous) => ({ ...previous, error }));
      }
      isLoading = false;
      timer = setTimeout(poll, Math.max(intervalMs, idleMs));
    }
    void poll();
    document.addEventListener("visibilitychange", poll);
    return () => {
      isStopped = true;
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", poll);
    };
  }, [key, intervalMs]);
  return { ...state, isCurrent: state.key === key };
}
