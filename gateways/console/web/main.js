// Draws the page that the URL names, and keeps it current.

import { hasSession, sessionId } from "./api.js";
import { toasts } from "./dialog.js";
import { h, update } from "./dom.js";
import { attemptLogin, loadLogins, loginPage } from "./login.js";
import { forgetListing } from "./objects/listing.js";
import { cancelUploads } from "./objects/uploads.js";
import { href, parameter } from "./route.js";
import { pageKey, shell } from "./shell.js";
import { changes, forgetAll, poll } from "./store.js";

const POLL_MS = 2000;

const root = h("div");
let shownKey = pageKey();
let shownSession = sessionId();

function draw() {
  if (shownSession !== sessionId()) {
    shownSession = sessionId();
    forgetAll();
    forgetListing();
    void cancelUploads();
  }
  const hasMoved = shownKey !== pageKey();
  shownKey = pageKey();
  if (hasMoved || !hasSession()) {
    forgetAll(hasSession() ? "session" : undefined);
    document.querySelector("dialog")?.close();
  }
  update(root, hasSession() ? shell() : loginPage());
  if (hasMoved) {
    document.querySelector("h1")?.focus();
    scrollTo(0, 0);
  }
}

async function navigate() {
  const link = parameter("link");
  if (link) {
    history.replaceState(null, "", href("overview"));
    await attemptLogin({ link });
  }
  draw();
}

/** @param {KeyboardEvent} event */
function focusSearch(event) {
  const search = document.querySelector("input[type=search]");
  if (event.key !== "/" || event.target instanceof HTMLInputElement || !(search instanceof HTMLElement)) return;
  event.preventDefault();
  search.focus();
}

document.body.append(root, toasts);
changes.addEventListener("change", draw);
addEventListener("storage", draw);
addEventListener("hashchange", navigate);
addEventListener("keydown", focusSearch);
// Browsers slow down the timers of hidden tabs.
document.addEventListener("visibilitychange", poll);
setInterval(poll, POLL_MS);
await loadLogins();
await navigate();
