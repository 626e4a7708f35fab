// The object browser: all that an S3 key or a role with policies shows.

/** @import { Child, Entry, KeySession } from "../types.js" */
import { confirmChange, toast } from "../dialog.js";
import { h, submitted } from "../dom.js";
import { NONE, counted, number, size, time } from "../format.js";
import { endSession } from "../login.js";
import { href, parameter, setParameters } from "../route.js";
import { objectRole } from "../sso.js";
import { account, badge, button, failure, field, icon, placeholder } from "../widgets.js";
import { remove, showRetention, undelete } from "./deletion.js";
import { download, share } from "./links.js";
import { reload, turnPage, useListing } from "./listing.js";
import { keyText } from "./names.js";
import { send } from "./s3.js";
import { addUploads, cancelUploads, uploadsCard } from "./uploads.js";

/** The longest that a logout waits for the cleanup of uploads. */
const LOGOUT_MS = 3000;
const ICONS = {
  bucket: "M3.5 5c0-2.7 13-2.7 13 0s-13 2.7-13 0l1.8 10.5c.3 2 9.1 2 9.4 0L16.5 5",
  folder: "M3 16V4h5l2 2.5h7V16z",
  object: "M5 3h6l4 4v10H5zM11 3v4h4",
  marker: "M6 6l8 8M14 6l-8 8",
};

const here = () => ({
  bucket: parameter("name"),
  prefix: parameter("prefix"),
  hasVersions: parameter("versions") !== "",
});

/** @type {(name: string, prefix?: string) => string} */
const place = (name, prefix = "") => href("objects", { name, prefix, versions: name && parameter("versions") });

/** @type {(session: KeySession, pageKey: string, choice: Child) => Child} */
export function objectBrowser({ key, endpoint }, pageKey, choice) {
  const { bucket } = here();
  document.title = `${bucket || "Buckets"} · Holdfast`;
  const leave = async () => {
    await Promise.race([cancelUploads(), new Promise((resolve) => setTimeout(resolve, LOGOUT_MS))]);
    history.replaceState(null, "", place(""));
    endSession();
  };
  const sidebar = h(
    "aside",
    {},
    h("div.brand", {}, h("img", { src: "logo.svg", alt: "" }), "Holdfast"),
    h("nav", {}, h("a", { href: place(""), "aria-current": "page" }, icon(ICONS.bucket), "Buckets")),
    h("p.about", {}, "S3 endpoint", h("br"), endpoint),
    choice,
    account(key, objectRole()?.name ?? "S3 key", leave),
  );
  const header = h(
    "header",
    {},
    h("h1", { tabindex: -1 }, bucket || "Buckets"),
    bucket ? uploadButtons() : bucketForm(),
  );
  /** @param {DragEvent} event */
  const ondragover = (event) => event.preventDefault();
  const main = h(
    "main.stack.objects",
    { "data-key": `s3/${pageKey}`, ondragover, ondrop },
    header,
    uploadsCard(),
    listingCard(),
  );
  return h("div.shell", {}, sidebar, main);
}

/** A bucket that only its policy opens to this key is not listed. */
function bucketForm() {
  /** @param {SubmitEvent} event */
  const onsubmit = (event) => {
    const [name = "", ...path] = submitted(event)("path")
      .replace(/^s3:\/\/|\/$/g, "")
      .split("/");
    location.hash = place(name, path.map((it) => `${it}/`).join(""));
  };
  const input = h("input", { name: "path", placeholder: "bucket/folder", "aria-label": "Path", required: true });
  return h("form.state", { onsubmit }, input, h("button.button", {}, "Open"));
}

function uploadButtons() {
  const { bucket, prefix } = here();
  /** @param {boolean} webkitdirectory */
  const choose = (webkitdirectory) => {
    const input = /** @type {HTMLInputElement} */ (h("input", { type: "file", multiple: true, webkitdirectory }));
    input.onchange = () => addUploads(bucket, prefix, [...(input.files ?? [])]);
    input.click();
  };
  return [
    button("New folder", newFolder),
    button("Upload folder", () => choose(true)),
    h("button.button.primary", { onclick: () => choose(false) }, "Upload files"),
  ];
}

/** @param {DragEvent} event */
function ondrop(event) {
  event.preventDefault();
  const [{ bucket, prefix }, items] = [here(), [...(event.dataTransfer?.items ?? [])]];
  if (!bucket) toast("Open a bucket first.", "warn");
  else if (items.some((it) => it.webkitGetAsEntry()?.isDirectory)) toast("For a folder, use Upload folder.", "warn");
  else
    addUploads(
      bucket,
      prefix,
      items.flatMap((it) => it.getAsFile() ?? []),
    );
}

function newFolder() {
  const { bucket, prefix } = here();
  confirmChange({
    title: "New folder",
    verb: "Create",
    content: field("Name", h("input", { name: "name", required: true })),
    async perform(value) {
      const name = value("name").replace(/^\/+|\/+$/g, "");
      if (!name) throw new Error("enter a name");
      await send({ method: "PUT", bucket, key: `${prefix}${name}/` });
      reload();
      return "Created the folder.";
    },
  });
}

function breadcrumbs() {
  const { bucket, prefix } = here();
  if (!bucket) return h("h2", {}, `Buckets of this ${objectRole() ? "role" : "key"}`);
  const folders = [...prefix.matchAll(/[^/]*\//g)].map(({ 0: name, index }) =>
    h("a", { href: place(bucket, prefix.slice(0, index) + name) }, keyText(name.slice(0, -1) || "/")),
  );
  return h("p.crumbs", {}, h("a", { href: place(bucket) }, bucket), folders);
}

function tools() {
  const { bucket, hasVersions } = here();
  const search = h("input", {
    type: "search",
    placeholder: "Name starts with",
    "aria-label": "Name starts with",
    value: parameter("find"),
    oninput: ({ target }) => setParameters({ find: /** @type {HTMLInputElement} */ (target).value }),
  });
  const choices = Object.entries({ Current: "", Versions: "1" }).map(([label, versions]) =>
    h(
      "button",
      { "aria-pressed": String(hasVersions === Boolean(versions)), onclick: () => setParameters({ versions }) },
      label,
    ),
  );
  return [search, bucket && h("div.segments", {}, choices), button("Reload", reload)];
}

function listingCard() {
  const [{ bucket, prefix }, find] = [here(), parameter("find")];
  const { entries, next, trail, error } = useListing({ ...here(), prefix: prefix + find });
  // An empty object stands for the folder itself.
  const rows = entries?.filter((it) => it.key !== prefix || it.size > 0);
  const empty = bucket ? "This folder is empty. Drop files here to upload them." : "This key has no buckets.";
  const content = rows?.length ? grid(rows) : placeholder(rows && (find ? "Nothing matches the search." : empty));
  const folder = !find && rows?.length === 0 && entries?.find((it) => it.kind === "object");
  const pager = [
    button("Previous", () => turnPage(), trail.length > 0),
    button("Next", () => turnPage(next), Boolean(next)),
  ];
  return h(
    "section.card",
    { "aria-label": bucket ? "Objects" : "Buckets" },
    h("header", {}, breadcrumbs(), tools()),
    failure(error) || content,
    folder &&
      h(
        "footer",
        {},
        button("Delete folder", () => remove(bucket, folder)),
      ),
    (next || trail.length > 0) && h("footer", {}, h("span", {}, `Page ${number(trail.length + 1)}`), pager),
  );
}

/** @param {Entry[]} entries */
function grid(entries) {
  const { bucket, hasVersions } = here();
  /** @type {[string, string, (entry: Entry) => Child][]} */
  const columns = [["Name", "text", nameCell]];
  if (bucket && hasVersions) columns.push(["Version", "version", versionCell]);
  if (bucket) columns.push(["Size", "number", sizeCell]);
  columns.push([bucket ? "Modified" : "Created", "date", (it) => time(it.time_ms)]);
  if (bucket) columns.push(["Actions", "action", actionsCell]);
  const head = columns.map(([title, kind]) => h(`th.${kind}`, { scope: "col" }, title));
  const body = entries.map((it) => {
    const cells = columns.map(([title, kind, cell]) => h(`td.${kind}`, { "data-title": title }, cell(it)));
    return h(`tr.${it.kind}.${it.is_latest ? "" : "older"}`, { "data-key": `${it.version}/${it.key}` }, cells);
  });
  return h("div.scroller", {}, h("table.list", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body)));
}

/** @param {Entry} entry */
function nameCell({ kind, key }) {
  const { bucket, prefix } = here();
  const target = kind === "bucket" ? place(key) : kind === "folder" && place(bucket, key);
  return h(
    target ? "a.entry" : "span.entry",
    { href: target },
    icon(ICONS[kind]),
    keyText(key.slice(prefix.length) || key),
  );
}

/** @param {Entry} entry */
const versionCell = ({ kind, version, is_latest }) =>
  version && [
    h("code", { title: version }, version),
    kind === "marker" ? badge("delete marker", "warn") : is_latest && badge("current", "good"),
  ];

/** @param {Entry} it */
const sizeCell = (it) => (it.kind === "object" ? h("span", { title: counted(it.size, "byte") }, size(it.size)) : NONE);

/** @param {Entry} it */
function actionsCell(it) {
  /** @type {Record<string, (bucket: string, entry: Entry) => unknown>} */
  let actions = {};
  if (it.kind === "object") actions = { Download: download, Share: share, Retention: showRetention, Delete: remove };
  if (it.kind === "marker" && it.is_latest) actions = { Undelete: undelete };
  return Object.entries(actions).map(([label, act]) => button(label, () => act(here().bucket, it)));
}
