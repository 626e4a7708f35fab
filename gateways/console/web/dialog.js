// The dialog that confirms a change, and the message that reports its result.

/** @import { Child } from "./types.js" */
import { messageOf } from "./api.js";
import { h, submitted, update } from "./dom.js";
import { failure } from "./widgets.js";

const TOAST_MS = 8000;

export const toasts = h("div.toasts", { role: "status" });

/** @type {(text: string, tone: string) => void} */
export function toast(text, tone) {
  const element = toasts.appendChild(h(`p.notice.${tone}`, {}, text));
  setTimeout(() => element.remove(), TOAST_MS);
}

/**
 * Stays open with its input if the change fails.
 * @param {object} change
 * @param {string} change.title
 * @param {string} change.verb The label of the confirming button.
 * @param {Child} change.content
 * @param {(field: (name: string) => string) => Promise<string>} change.perform Returns the message of success.
 */
export function confirmChange({ title, verb, content, perform }) {
  const dialog = /** @type {HTMLDialogElement} */ (h("dialog", { "aria-label": title }));
  const ending = h("div.stack");
  let isBusy = false;
  /** @param {string} [error] */
  const draw = (error) => {
    const cancel = h("button.button", { type: "button", onclick: () => dialog.close() }, isBusy ? "Hide" : "Cancel");
    const confirm = h("button.button.primary", { "aria-disabled": isBusy }, isBusy ? "Working…" : verb);
    update(ending, [failure(error), h("footer", {}, cancel, confirm)]);
  };
  /** @param {SubmitEvent} event */
  const onsubmit = async (event) => {
    const field = submitted(event);
    if (isBusy) return;
    isBusy = true;
    draw();
    try {
      toast(await perform(field), "good");
      dialog.close();
    } catch (error) {
      isBusy = false;
      if (dialog.open) draw(messageOf(error));
      else toast(`${verb}: ${messageOf(error)}`, "bad");
    }
  };
  draw();
  dialog.append(h("form.stack", { onsubmit, autocomplete: "off" }, h("h2", {}, title), content, ending));
  dialog.onclose = () => dialog.remove();
  document.body.appendChild(dialog).showModal();
}
