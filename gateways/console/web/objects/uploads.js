// The queue of uploads, and its card. Uploads continue while the user browses.

import { messageOf } from "../api.js";
import { h } from "../dom.js";
import { capitalized, number, size } from "../format.js";
import { redraw } from "../store.js";
import { badge, button, card, meter, muted } from "../widgets.js";
import { reload } from "./listing.js";
import { keyText } from "./names.js";
import { exists, transfer } from "./transfer.js";

/** With their parts, these leave two of a browser's six connections for listings. */
const FILES_AT_ONCE = 2;
const ROWS_MAX = 50;
const REDRAW_MS = 200;
/** In the order of the rows. */
const STATES = /** @type {const} */ (["running", "failed", "exists", "waiting", "cancelled", "done"]);

/**
 * @typedef {object} Upload
 * @property {number} id
 * @property {{ bucket: string, key: string }} target
 * @property {File} file
 * @property {(typeof STATES)[number]} state
 * @property {number} sent
 * @property {boolean} [replaces]
 * @property {string} [error]
 * @property {AbortController} [stop]
 * @property {Promise<void>} [ended]
 */

/** @type {Upload[]} */
let uploads = [];
let lastId = 0;
let isRedrawDue = false;

/** @param {Upload["state"]} state */
const inState = (state) => uploads.filter((it) => it.state === state);

function redrawSoon() {
  if (isRedrawDue) return;
  isRedrawDue = true;
  setTimeout(() => {
    isRedrawDue = false;
    redraw();
  }, REDRAW_MS);
}

/** @type {(bucket: string, prefix: string, files: File[]) => void} */
export function addUploads(bucket, prefix, files) {
  for (const file of files) {
    const target = { bucket, key: prefix + (file.webkitRelativePath || file.name) };
    uploads.push({ id: ++lastId, target, file, state: "waiting", sent: 0 });
  }
  advance();
}

/** Empties the queue, and waits until the parts of unfinished uploads are removed. */
export async function cancelUploads() {
  const running = inState("running");
  uploads = [];
  running.forEach(cancel);
  redrawSoon();
  await Promise.all(running.map((it) => it.ended));
}

function advance() {
  for (const upload of inState("waiting").slice(0, FILES_AT_ONCE - inState("running").length))
    upload.ended = run(upload);
  redrawSoon();
}

/** @param {Upload} upload */
async function run(upload) {
  const stop = new AbortController();
  Object.assign(upload, { state: "running", sent: 0, error: undefined, stop });
  try {
    if (!upload.replaces && (await exists(upload.target, stop.signal))) {
      upload.state = "exists";
    } else {
      await transfer(upload.target, upload.file, stop, (bytes) => {
        upload.sent = bytes;
        redrawSoon();
      });
      upload.state = "done";
    }
  } catch (error) {
    Object.assign(
      upload,
      error === stop.signal.reason ? { state: "cancelled" } : { state: "failed", error: messageOf(error) },
    );
  }
  if (inState("waiting").length === 0) reload();
  advance();
}

/** @param {Upload} upload */
function cancel(upload) {
  if (upload.state === "waiting") upload.state = "cancelled";
  upload.stop?.abort();
  redrawSoon();
}

/** @param {Upload[]} chosen */
function repeat(chosen) {
  for (const upload of chosen.filter((it) => it.state !== "running")) {
    upload.replaces ||= upload.state === "exists";
    upload.state = "waiting";
  }
  advance();
}

/** @param {Upload} upload */
function row(upload) {
  const { id, target, file, state, sent, error } = upload;
  const status =
    state === "running"
      ? meter(sent / (file.size || 1), `${size(sent)} of ${size(file.size)}`, { tone: "accent" })
      : state === "exists"
        ? badge("already exists", "warn")
        : badge(state);
  const action = ["running", "waiting"].includes(state)
    ? button("Cancel", () => cancel(upload))
    : state !== "done" && button(state === "exists" ? "Replace" : "Retry", () => repeat([upload]));
  const name = h(
    "p",
    {},
    muted(`${target.bucket}/`),
    keyText(target.key),
    error && h("small.bad", { role: "alert" }, capitalized(error)),
  );
  return h("li", { "data-key": id }, name, h("div", {}, status), action);
}

export function uploadsCard() {
  if (uploads.length === 0) return null;
  const tools = [
    muted(`${number(inState("done").length)} of ${number(uploads.length)} done`),
    inState("exists").length > 1 && button("Replace all", () => repeat(inState("exists"))),
    inState("failed").length > 1 && button("Retry all", () => repeat(inState("failed"))),
    button(inState("running").length > 0 ? "Cancel all" : "Clear", cancelUploads),
  ];
  return card("Uploads", tools, h("ul.uploads", {}, STATES.flatMap(inState).slice(0, ROWS_MAX).map(row)));
}

addEventListener("beforeunload", (event) => inState("running").length > 0 && event.preventDefault());
