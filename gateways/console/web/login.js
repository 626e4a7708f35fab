// The login page.

import { logIn, logOut, messageOf, request } from "./api.js";
import { h, submitted } from "./dom.js";
import { goToIssuer, takeCode } from "./sso.js";
import { redraw } from "./store.js";
import { failure, field, message } from "./widgets.js";

/** @type {string | undefined} */
let error;
let offersKeys = false;
let usesKey = false;
/** @type {string[]} */
let issuers = [];

/** Asks for the ways to log in, and completes a login from which an issuer has returned. */
export async function loadLogins() {
  const logins = /** @type {{ s3?: boolean, issuers?: string[] }} */ (await request("logins", {}).catch(() => ({})));
  offersKeys = usesKey = logins.s3 ?? false;
  issuers = logins.issuers ?? [];
  try {
    const code = takeCode();
    if (code) await logIn(code);
  } catch (failed) {
    error = messageOf(failed);
  }
}

/** @param {string} issuer */
function issuerButton(issuer) {
  const onclick = () => goToIssuer(issuer).catch((failed) => endSession(messageOf(failed)));
  return h("button.button", { type: "button", onclick }, `Log in with ${issuer}`);
}

/** @param {Parameters<typeof logIn>[0]} proof */
export async function attemptLogin(proof) {
  error = await logIn(proof).then(() => undefined, messageOf);
  redraw();
}

/** @param {string} [reason] Is shown on the login page. */
export function endSession(reason) {
  error = reason;
  logOut();
  redraw();
}

/** @param {SubmitEvent} event */
function onsubmit(event) {
  const value = submitted(event);
  const [name, secret] = [value("user"), value("token")];
  void attemptLogin(usesKey ? { id: name, secret } : { user: name, token: secret });
}

/** @type {(label: string, isKey: boolean) => Element} */
function choice(label, isKey) {
  const onclick = () => {
    [usesKey, error] = [isKey, undefined];
    redraw();
  };
  return h("button", { type: "button", "aria-pressed": String(usesKey === isKey), onclick }, label);
}

export function loginPage() {
  document.title = "Log in · Holdfast";
  const form = h(
    "form.card.stack",
    { onsubmit },
    h("h1.brand", {}, h("img", { src: "logo.svg", alt: "" }), "Holdfast console"),
    issuers.map(issuerButton),
    offersKeys && h("div.segments", {}, choice("Objects", true), choice("Cluster", false)),
    field(
      usesKey ? "Access key ID" : "User",
      h("input", { name: "user", autocomplete: "username", autocapitalize: "none", required: true, autofocus: true }),
    ),
    field(
      usesKey ? "Secret access key" : "Token",
      h("input", { name: "token", type: "password", autocomplete: "current-password", required: true }),
    ),
    failure(error),
    h("button.button.primary", {}, "Log in"),
    usesKey
      ? h("p.muted", {}, "Browse, upload and share objects with the rights of an S3 key.")
      : h("p.muted", {}, message("To get a token, run this on the console's host: 'holdfast console user add NAME'")),
  );
  return h("main.login", {}, form);
}
