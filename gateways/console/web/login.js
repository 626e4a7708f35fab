// The login page.

import { logIn, messageOf } from "./api.js";
import { h, submitted } from "./dom.js";
import { redraw } from "./store.js";
import { failure, field, message } from "./widgets.js";

/** @type {string | undefined} */
let error;

/** @param {Parameters<typeof logIn>[0]} proof */
export async function attemptLogin(proof) {
  error = await logIn(proof).then(() => undefined, messageOf);
  redraw();
}

/** @param {SubmitEvent} event */
function onsubmit(event) {
  const value = submitted(event);
  void attemptLogin({ user: value("user"), token: value("token") });
}

export function loginPage() {
  document.title = "Log in · Holdfast";
  const form = h(
    "form.card.stack",
    { onsubmit },
    h("h1.brand", {}, h("img", { src: "logo.svg", alt: "" }), "Holdfast console"),
    field(
      "User",
      h("input", { name: "user", autocomplete: "username", autocapitalize: "none", required: true, autofocus: true }),
    ),
    field("Token", h("input", { name: "token", type: "password", autocomplete: "current-password", required: true })),
    failure(error),
    h("button.button.primary", {}, "Log in"),
    h("p.muted", {}, message("To get a token, run this on the console's host: 'holdfast console user add NAME'")),
    h("small.muted", {}, "With holdfast up, add ", h("code", {}, "--users DIR/console-users")),
  );
  return h("main.login", {}, form);
}
