// The data of the current page. A view asks for what it shows, and is drawn again when that arrives.

/** @import { Responses } from "./types.js" */
import { messageOf, request } from "./api.js";

/** Polling these would keep a volume from sleeping. */
const UNPOLLED = new Set(["snapshots", "quotas", "protection", "usage", "files"]);
const POLL_TIMEOUT_MS = 12_000;

/** @typedef {{ name: string, path: string, isLoading?: boolean, data?: unknown, error?: string }} Resource */

/** @type {Map<string, Resource>} */
const resources = new Map();

export const changes = new EventTarget();

export function redraw() {
  changes.dispatchEvent(new Event("change"));
}

/**
 * The latest response. It stays while one for other parameters is on its way, and when a request fails.
 * @template {keyof Responses} Name
 * @param {Name} name
 * @param {Record<string, string>} parameters
 */
export function use(name, parameters = {}) {
  const path = `${name}?${new URLSearchParams(parameters)}`;
  const resource = resources.get(name) ?? { name, path: "" };
  resources.set(name, resource);
  if (resource.path !== path) {
    resource.path = path;
    void load(resource);
  }
  return /** @type {{ data?: Responses[Name], error?: string }} */ (resource);
}

/**
 * One request at a time, so that responses stay in order.
 * @param {Resource} resource
 */
async function load(resource) {
  if (resource.isLoading) return;
  const { name, path } = resource;
  resource.isLoading = true;
  try {
    resource.data = await request(path, UNPOLLED.has(name) ? {} : { timeoutMs: POLL_TIMEOUT_MS });
    resource.error = undefined;
  } catch (error) {
    resource.error = messageOf(error);
  }
  resource.isLoading = false;
  if (resource.path !== path) void load(resource);
  redraw();
}

export function poll() {
  for (const resource of resources.values()) if (!UNPOLLED.has(resource.name)) void load(resource);
}

/** @param {keyof Responses} [kept] */
export function forgetAll(kept) {
  for (const name of resources.keys()) if (name !== kept) resources.delete(name);
}
