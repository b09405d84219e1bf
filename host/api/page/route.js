// The URL's fragment names the view and its filters, so that every view has a link.
import { queryString } from "./api.js";
import { printable } from "./format.js";
import { useLayoutEffect, useState } from "./preact.js";

/**
 * @typedef {{ text: string, state: string, cause: string, offset: number, range: string }} Filters Empty or 0 if unset.
 * @typedef {{ isAdmin: boolean, avs: string | null, question: string | null, filters: Filters }} Route
 */

export const ADMIN_LINK = "#/admin";

/** @type {(avs: string, filters?: Partial<Filters>) => string} */
export const avsLink = (avs, filters = {}) => `#/avs/${encodeURIComponent(avs)}${queryString(filters)}`;

/** @type {(avs: string, question: string) => string} */
export const questionLink = (avs, question) =>
  `${avsLink(avs)}/questions/${encodeURIComponent(question).replace("%3A", ":")}`;

/**
 * Changes the view without a new entry in the browser's history.
 * @param {string} link
 */
export function replaceRoute(link) {
  history.replaceState(null, "", link);
  dispatchEvent(new HashChangeEvent("hashchange"));
}

/** @param {string | undefined} segment */
function decode(segment) {
  try {
    // Browsers resolve the segments `.` and `..` in a request's path.
    return segment ? printable(decodeURIComponent(segment)).replace(/^\.+$/, "\ufffd") : null;
  } catch {
    return "\ufffd";
  }
}

/** @returns {Route} */
function currentRoute() {
  const [path, query] = location.hash.split("?");
  const [, view, avs, list, question] = path.split("/");
  const parameters = new URLSearchParams(query);
  /** @type {(name: string, pattern: RegExp) => string} */
  const parameter = (name, pattern) => parameters.get(name)?.match(pattern)?.[0] ?? "";
  return {
    isAdmin: view === "admin",
    avs: view === "avs" ? decode(avs) : null,
    question: list === "questions" ? decode(question) : null,
    filters: {
      text: printable(parameter("text", /^.{1,128}/su)),
      state: parameter("state", /^(open|answered|closed)$/),
      cause: parameter("cause", /^[a-z-]{1,40}$/),
      offset: Number(parameter("offset", /^\d{1,9}$/)),
      range: parameter("range", /^(5m|1h|24h)$/),
    },
  };
}

export function useRoute() {
  const [route, setRoute] = useState(currentRoute);
  useLayoutEffect(() => {
    const update = () => setRoute(currentRoute());
    addEventListener("hashchange", update);
    return () => removeEventListener("hashchange", update);
  }, []);
  return route;
}
