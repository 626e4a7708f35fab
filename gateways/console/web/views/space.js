// The use of a volume's space, a search for files, and dry runs. Each walks the tree, and so runs only on request.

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
  key: (it) => it.name,
  columns: [
    ["ID or age", "group", (it) => it.name, "text"],
    ["Size", "bytes", (it) => size(it.bytes), "number"],
    ["Inodes", "inodes", (it) => number(it.inodes), "number"],
  ],
};

/** @type {(show: (amount: number) => string, change: number) => string} */
const signed = (show, change) => `${change < 0 ? "−" : "+"}${show(Math.abs(change))}`;

/** @type {Record<string, Partial<Table<"usage">>>} */
const VARIANTS = {
  growth: {
    title: "Growth since the snapshot",
    empty: "No directory has changed its size.",
    columns: [
      ["Directory", "name", (it) => it.name, "text"],
      ["Size", "bytes", (it) => signed(size, it.bytes), "number"],
      ["Inodes", "inodes", (it) => signed(number, it.inodes), "number"],
    ],
  },
  freed: {
    title: "Deleting would free",
    columns: [
      ["Snapshots", "", (it) => it.name, "text"],
      ["File data", "", (it) => size(it.bytes), "number"],
    ],
  },
  due: {
    title: "Due for purge",
    empty: "No file is due.",
    columns: [["Owner", "group", (it) => it.name, "text"], ...USAGE.columns.slice(1)],
  },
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

/** Each count makes a new request. */
let askedCount = 0;

/** @param {Event} event */
function ask(event) {
  event.preventDefault();
  const form = /** @type {HTMLFormElement} */ (event.target);
  const data = new FormData(form, /** @type {SubmitEvent} */ (event).submitter);
  askedCount += 1;
  setParameters(/** @type {Record<string, string>} */ (Object.fromEntries(data)));
}

/**
 * An input, and the buttons of the questions that it belongs to. Enter presses the first.
 * @type {(label: string, name: string, placeholder: string, questions: Record<string, string>) => Child}
 */
function row(label, name, placeholder, questions) {
  /** @param {KeyboardEvent} event */
  const onkeydown = (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    /** @type {HTMLElement} */ (event.target).closest(".question")?.querySelector("button")?.click();
  };
  const buttons = Object.entries(questions).map(([value, text]) => h("button.button", { name: "by", value }, text));
  const input = h("input", { name, value: parameter(name), placeholder, onkeydown });
  return h("div.question", {}, field(label, input), buttons);
}

/** @type {(volume: string) => Child} */
export function space(volume) {
  const by = parameter("by");
  const inputs = ["path", "tests", "snapshots", "days"].map((name) => [name, parameter(name)]);
  const scope = { ...Object.fromEntries(inputs), volume, by, size: "10", reload: String(askedCount) };
  const form = h(
    "form.search",
    { onsubmit: ask },
    row("Directory", "path", "/", { owner: "By owner", group: "By group", age: "By age" }),
    row("Tests of find", "tests", "-size +1G -unused +90", { files: "Find files" }),
    row("Snapshot names", "snapshots", "monday, tuesday", { growth: "Growth since", freed: "Space if deleted" }),
    row("Days ahead", "days", "0", { due: "Preview the purge" }),
  );
  const answer = by === "files" ? table(FILES, scope) : by && table({ ...USAGE, ...VARIANTS[by] }, scope);
  return [card("Space", null, form), answer];
}
