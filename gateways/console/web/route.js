// The page and its settings are in the URL's fragment, as in #/volumes?volumes.sort=name, so that they survive a reload.

import { redraw } from "./store.js";

export function route() {
  const [path = "", query] = location.hash.slice(2).split("?");
  return { page: path || "overview", parameters: new URLSearchParams(query) };
}

/** @param {string} name */
export const parameter = (name) => route().parameters.get(name) ?? "";

/**
 * Adds no entry to the browser's history.
 * @param {Record<string, string>} changed An empty value removes a parameter.
 */
export function setParameters(changed) {
  const { page, parameters } = route();
  history.replaceState(null, "", href(page, { ...Object.fromEntries(parameters), ...changed }));
  redraw();
}

/** @type {(page: string, parameters?: Record<string, string>) => string} */
export function href(page, parameters = {}) {
  const query = String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)));
  return `#/${page}${query && "?"}${query}`;
}
