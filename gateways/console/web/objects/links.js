// Downloads and shared links. Both point at the gateway, so the console's origin never holds an object.

/** @import { Entry } from "../types.js" */
import { messageOf } from "../api.js";
import { toast } from "../dialog.js";
import { h, update } from "../dom.js";
import { time } from "../format.js";
import { objectRole } from "../sso.js";
import { button, failure, field } from "../widgets.js";
import { attachment, keyText, visible } from "./names.js";
import { presign, send } from "./s3.js";

const LIFETIMES_S = { "1 hour": 3600, "1 day": 86_400, "7 days": 604_800 };

/**
 * Fails if the key cannot read the object.
 * @type {(bucket: string, entry: Entry, share_s?: number) => Promise<string>}
 */
async function linkTo(bucket, { key, version }, share_s) {
  /** @type {Record<string, string>} */
  const query = version ? { versionId: version } : {};
  await send({ method: "HEAD", bucket, key, query });
  if (!share_s) query["response-content-disposition"] = attachment(key);
  return presign({ method: "GET", bucket, key, query, share_s });
}

/** @type {(bucket: string, entry: Entry) => Promise<void>} */
export async function download(bucket, entry) {
  try {
    // In this tab, the navigation could interrupt uploads.
    const link = h("a", { href: await linkTo(bucket, entry), target: "_blank", rel: "noopener" });
    /** @type {HTMLElement} */ (link).click();
  } catch (error) {
    toast(`Cannot download ${visible(entry.key)}: ${messageOf(error)}`, "bad");
  }
}

/** @type {(bucket: string, entry: Entry) => void} */
export function share(bucket, entry) {
  const dialog = /** @type {HTMLDialogElement} */ (h("dialog", { "aria-label": "Share a link" }));
  // A link ends with the session that has signed it.
  const role = objectRole();
  const lifetimes_s = role ? { [`your login, at ${time(role.until_s * 1000)}`]: LIFETIMES_S["1 day"] } : LIFETIMES_S;
  const options = Object.entries(lifetimes_s).map(([label, value]) => h("option", { value }, label));
  const lifetime = /** @type {HTMLSelectElement} */ (h("select", { oninput: sign }, options));
  const link = /** @type {HTMLInputElement} */ (h("input", { readonly: true, onclick: () => link.select() }));
  const [problem, status] = [h("div"), h("span.muted", { role: "status" })];
  async function sign() {
    const chosen = lifetime.value;
    link.value = status.textContent = problem.textContent = "";
    try {
      const url = await linkTo(bucket, entry, Number(chosen));
      if (chosen === lifetime.value) link.value = url;
    } catch (error) {
      update(problem, failure(messageOf(error)));
    }
  }
  const copy = () => {
    link.select();
    // navigator.clipboard does not exist on plain HTTP.
    if (link.value) status.textContent = document.execCommand("copy") ? "Copied" : "Press Ctrl-C to copy";
  };
  const subject = entry.version ? "this version" : "the object";
  const content = [
    h("h2", {}, "Share a link"),
    h("p", {}, keyText(entry.key)),
    field("Expires after", lifetime),
    field(
      "Link",
      link,
      `Anyone who has it can read ${subject}. ${role ? "Deleting your role" : "Revoking your key"} ends it early.`,
    ),
    problem,
    h(
      "footer",
      {},
      status,
      button("Close", () => dialog.close()),
      h("button.button.primary", { onclick: copy }, "Copy"),
    ),
  ];
  dialog.append(h("div.stack", {}, content));
  dialog.onclose = () => dialog.remove();
  document.body.appendChild(dialog).showModal();
  void sign();
}
