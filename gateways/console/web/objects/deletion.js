// Deletes objects and versions, undoes a deletion, and shows the retention that forbids one.

/** @import { Entry } from "../types.js" */
import { messageOf } from "../api.js";
import { confirmChange, toast } from "../dialog.js";
import { h, update } from "../dom.js";
import { time } from "../format.js";
import { button, failure } from "../widgets.js";
import { reload } from "./listing.js";
import { keyText, visible } from "./names.js";
import { send, textOf } from "./s3.js";

const UNDO = "You can undo this under Versions.";
const ONLY_TRASH = "Only the volume's trash can keep it.";

/** @type {(bucket: string, entry: Entry) => { bucket: string, key: string, query: Record<string, string> }} */
const target = (bucket, { key, version }) => ({ bucket, key, query: version ? { versionId: version } : {} });

/** @type {(bucket: string, entry: Entry) => Promise<void>} */
async function erase(bucket, entry) {
  await send({ method: "DELETE", ...target(bucket, entry) });
  reload();
}

/**
 * What the deletion of a key does to its current version.
 * @type {(bucket: string, key: string) => Promise<string>}
 */
async function effectOn(bucket, key) {
  const status = textOf((await send({ method: "GET", bucket, query: { versioning: "" } })).xml, "Status");
  // A folder is a directory, which has no versions.
  if (!status || key.endsWith("/")) return `This deletes it permanently. ${ONLY_TRASH}`;
  if (status === "Enabled") return UNDO;
  const version = (await send({ method: "HEAD", bucket, key })).header("x-amz-version-id");
  return version && version !== "null"
    ? UNDO
    : `Versioning is suspended, so this deletes it permanently. ${ONLY_TRASH}`;
}

/** @type {(bucket: string, entry: Entry) => Promise<void>} */
export async function remove(bucket, entry) {
  const next = entry.is_latest ? " The version before it, if there is one, becomes current." : "";
  const effect = entry.version
    ? `This deletes the version permanently.${next}`
    : await effectOn(bucket, entry.key).catch(() => "Unless versioning is enabled, this deletes it permanently.");
  confirmChange({
    title: entry.version ? "Delete a version" : "Delete an object",
    verb: entry.version ? "Delete permanently" : "Delete",
    content: [h("p", {}, keyText(entry.key)), h("p", {}, effect)],
    perform: () => erase(bucket, entry).then(() => `Deleted ${visible(entry.key)}.`),
  });
}

/** @type {(bucket: string, marker: Entry) => Promise<void>} */
export async function undelete(bucket, marker) {
  try {
    await erase(bucket, marker);
    // An older delete marker may now be the latest.
    const current = await send({ method: "HEAD", bucket, key: marker.key }).catch(() => undefined);
    const name = visible(marker.key);
    if (!current) {
      toast(`Removed one delete marker of ${name}.`, "warn");
    } else if (marker.version === "null") {
      // It was put while versioning was suspended, and has replaced the null version if there was one.
      const written = time(Date.parse(current.header("last-modified")));
      toast(
        `The version of ${written} is now current for ${name}. It may be older than the one that was deleted.`,
        "warn",
      );
    } else {
      toast(`Restored ${name}.`, "good");
    }
  } catch (error) {
    toast(`Cannot undelete ${visible(marker.key)}: ${messageOf(error)}`, "bad");
  }
}

/** @type {(bucket: string, entry: Entry) => Promise<string[]>} */
async function retentionOf(bucket, entry) {
  const { header } = await send({ method: "HEAD", ...target(bucket, entry) });
  const [mode, until] = [header("x-amz-object-lock-mode"), Date.parse(header("x-amz-object-lock-retain-until-date"))];
  const retention = `${mode} retention ${until > Date.now() ? "until" : "ended at"} ${time(until)}.`;
  const lines = [mode && retention, header("x-amz-object-lock-legal-hold") === "ON" ? "Under a legal hold." : ""];
  return lines.some(Boolean) ? lines.filter(Boolean) : ["No retention or legal hold that this key may see."];
}

/** @type {(bucket: string, entry: Entry) => void} */
export function showRetention(bucket, entry) {
  const dialog = /** @type {HTMLDialogElement} */ (h("dialog", { "aria-label": "Retention" }));
  const result = h("div", { role: "status" }, "Loading…");
  const close = button("Close", () => dialog.close());
  dialog.append(
    h("div.stack", {}, h("h2", {}, "Retention"), h("p", {}, keyText(entry.key)), result, h("footer", {}, close)),
  );
  dialog.onclose = () => dialog.remove();
  document.body.appendChild(dialog).showModal();
  void retentionOf(bucket, entry)
    .then((lines) => lines.map((line) => h("p", {}, line)))
    .catch((error) => failure(messageOf(error)))
    .then((content) => update(result, content));
}
