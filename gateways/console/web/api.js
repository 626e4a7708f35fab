// Requests to the console's server. The session ID is in localStorage: a cookie would be sent to every port of the host.

/** @import { Code } from "./types.js" */

const SESSION = "holdfast-session";
/** Longer than the server waits for the cluster. */
const TIMEOUT_MS = 180_000;

export const sessionId = () => localStorage.getItem(SESSION);
export const hasSession = () => sessionId() !== null;

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * Sends a POST if there is a body, and otherwise a GET.
 * @param {string} path
 * @param {{ body?: object, timeoutMs?: number }} options
 * @returns {Promise<unknown>}
 */
export async function request(path, { body, timeoutMs = TIMEOUT_MS }) {
  const session = localStorage.getItem(SESSION);
  const response = await fetch(`api/${path}`, {
    method: body ? "POST" : "GET",
    headers: { authorization: `Bearer ${session ?? ""}`, "content-type": "application/json" },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(timeoutMs),
  }).catch(() => undefined);
  // A proxy's error page is not JSON.
  const value = await response?.json().catch(() => undefined);
  if (!response || !value) throw new Error("the console's server does not respond");
  if (response.status === 401 && path !== "login" && session === localStorage.getItem(SESSION))
    localStorage.removeItem(SESSION);
  if (!response.ok) throw new Error(value.error);
  return value;
}

/** @param {{ user: string, token: string } | { link: string } | { id: string, secret: string } | Code} proof */
export async function logIn(proof) {
  const { session } = /** @type {{ session: string }} */ (await request("login", { body: proof }));
  localStorage.setItem(SESSION, session);
}

/** Forgets the session at once, even if the server cannot be told. */
export function logOut() {
  request("logout", { body: {} }).catch(() => undefined);
  localStorage.removeItem(SESSION);
}
