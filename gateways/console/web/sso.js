// Single sign-on: the way to an issuer and back, and the choice among a person's roles.

/** @import { Child, Code, ObjectRole } from "./types.js" */
import { request } from "./api.js";
import { h } from "./dom.js";

const PENDING = "holdfast-pending-login";
const ROLE = "holdfast-role";

/** @type {ObjectRole | undefined} */
let current;

/** The role in which the object browser works, unless it has a key. */
export const objectRole = () => current;

/** @param {string} issuer */
export async function goToIssuer(issuer) {
  const body = { issuer, redirect: location.origin + location.pathname };
  const { url, ...secrets } = /** @type {{ url: string }} */ (await request("authorize", { body }));
  sessionStorage.setItem(PENDING, JSON.stringify({ ...body, ...secrets, page: location.hash }));
  location.assign(url);
}

/**
 * The proof that the issuer has sent this tab back with, if it has. The code leaves the URL and the history.
 * @returns {Code | undefined}
 */
export function takeCode() {
  const [answer, pending] = [new URLSearchParams(location.search), sessionStorage.getItem(PENDING)];
  if (!answer.has("state")) return undefined;
  const { state, page = "", ...rest } = JSON.parse(pending ?? "{}");
  sessionStorage.removeItem(PENDING);
  history.replaceState(null, "", location.pathname + page);
  if (answer.get("state") !== state) throw new Error("this login was not begun in this tab; try again");
  const code = answer.get("code");
  if (!code) throw new Error(`the issuer refused the login: ${answer.get("error_description") ?? answer.get("error")}`);
  return { ...rest, code };
}

/**
 * Settles the role of this tab, and returns the control that changes it. No role means the pages of the cluster.
 * @type {(roles: ObjectRole[], hasCluster: boolean) => Child}
 */
export function chooseRole(roles, hasCluster) {
  current = roles.find((it) => it.name === sessionStorage.getItem(ROLE)) ?? (hasCluster ? undefined : roles[0]);
  const options = [...(hasCluster ? [""] : []), ...roles.map((it) => it.name)].map((value) =>
    h("option", { value, selected: value === (current?.name ?? "") }, value ? `Objects: ${value}` : "Cluster"),
  );
  /** @param {Event} event */
  const oninput = (event) => {
    sessionStorage.setItem(ROLE, /** @type {HTMLSelectElement} */ (event.target).value);
    history.replaceState(null, "", location.pathname);
    location.reload();
  };
  return options.length > 1 && h("select", { "aria-label": "Role", oninput }, options);
}
