// The use of a volume's space by owner, group or age, and a search for files. Each walks the tree, and so runs only on request.

/** @import { Child } from "../types.js" */
/** @import { Table } from "../table.js" */
import { h } from "../dom.js";
import { NONE, number, size, time } from "../format.js";
import { parameter, setParameters } from "../route.js";
import { table } from "../table.js";
import { card, field } from "../widgets.js";

/** @type {Table<"usage">} */
const USAGE = {
  name: "usage",
  title: "Usage",
  sort: "-bytes",
  empty: "The directory is empty.",
  key: (it) => it.group,
  columns: [
    ["ID or age", "group", (it) => it.name, "text"],
    ["Size", "bytes", (it) => size(it.bytes), "number"],
    ["Inodes", "inodes", (it) => number(it.inodes), "number"],
  ],
};

/** @type {Table<"files">} */
const FILES = {
  name: "files",
  title: "Files",
  sort: "-size_bytes",
  empty: "No file matches.",
  key: (it) => it.path,
  columns: [
    ["Path", "path", (it) => it.path, "text"],
    ["Owner", "uid", (it) => it.uid, "number"],
    ["Size", "size_bytes", (it) => size(it.size_bytes), "number"],
    ["Last used", "used_ms", (it) => time(it.used_ms)],
    ["Class", "class", (it) => it.class || NONE],
  ],
};

const QUESTIONS = { owner: "By owner", group: "By group", age: "By age", files: "Find files" };

/** Each count makes a new request. */
let askedCount = 0;

/** @param {Event} event */
function ask(event) {
  event.preventDefault();
  const form = /** @type {HTMLFormElement} */ (event.target);
  const data = new FormData(form, /** @type {SubmitEvent} */ (event).submitter);
  const text = (/** @type {string} */ name) => /** @type {string} */ (data.get(name) ?? "");
  askedCount += 1;
  setParameters({ path: text("path"), tests: text("tests"), by: text("by") });
}

/** @type {(volume: string) => Child} */
export function space(volume) {
  const [path, tests, by] = [parameter("path"), parameter("tests"), parameter("by")];
  const scope = { volume, path, tests, by, size: "10", reload: String(askedCount) };
  const form = h(
    "form.search",
    { onsubmit: ask },
    field("Directory", h("input", { name: "path", value: path, placeholder: "/" })),
    field("Tests of find", h("input", { name: "tests", value: tests, placeholder: "-size +1G -unused +90" })),
    Object.entries(QUESTIONS).map(([value, label]) => h("button.button", { name: "by", value }, label)),
  );
  return [card("Space", null, form), by === "files" ? table(FILES, scope) : by && table(USAGE, scope)];
}
