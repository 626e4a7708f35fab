// A list that the server searches, sorts and pages.

/** @import { Child, Page, Rows } from "./types.js" */
import { h } from "./dom.js";
import { number } from "./format.js";
import { parameter, setParameters } from "./route.js";
import { use } from "./store.js";
import { card, message, placeholder } from "./widgets.js";

/**
 * The title, the field to sort by (or none), the cell of a row, and the kind of content.
 * @template Row
 * @typedef {[string, string, (row: Row) => Child, ("number" | "text" | "action")?]} Column
 */

/**
 * @template {keyof Rows} Name
 * @typedef {object} Table
 * @property {Name} name
 * @property {string} title
 * @property {Column<Rows[Name]>[]} columns
 * @property {(row: Rows[Name]) => string | number} key Identifies a row across refreshes.
 * @property {string} sort The initial order.
 * @property {string} empty
 */

/**
 * The page of a list that the URL selects.
 * @template {keyof Rows} Name
 * @param {Name} name
 * @param {Record<string, string>} parameters
 */
export function usePage(name, parameters) {
  const chosen = ["search", "sort", "page"]
    .map((key) => [key, parameter(`${name}.${key}`)])
    .filter(([, value]) => value);
  return /** @type {{ data?: Page<Rows[Name]>, error?: string }} */ (
    use(name, { ...parameters, ...Object.fromEntries(chosen) })
  );
}

/**
 * @template {keyof Rows} Name
 * @param {Table<Name>} list
 * @param {Record<string, string>} parameters
 * @param {Child} [tools]
 */
export function table(list, parameters = {}, tools) {
  const { name, title, sort } = list;
  const { data, error } = usePage(name, { sort, ...parameters });
  if (!data) return card(title, tools, placeholder(error));
  const note = error ?? data.note;
  return card(
    title,
    [data.total > 0 && [h("span.count", {}, number(data.total)), searchBox(name, title)], tools],
    note && h(data.total ? "p.note" : "p.empty", {}, message(note)),
    data.rows.length > 0 ? grid(list, data.rows) : !note && placeholder(whyEmpty(data) ?? list.empty),
    pager(name, data),
  );
}

/** @param {Page<unknown>} page */
function whyEmpty(page) {
  if (page.asleep) return "The volume is asleep. Reload wakes it for a few seconds.";
  return page.total > 0 ? "Nothing matches the search." : undefined;
}

/** @type {(name: string, title: string) => Child} */
export function searchBox(name, title) {
  return h("input", {
    type: "search",
    placeholder: "Search",
    "aria-label": `Search ${title.toLowerCase()}`,
    maxlength: 100,
    value: parameter(`${name}.search`),
    oninput: ({ target }) =>
      setParameters({ [`${name}.search`]: /** @type {HTMLInputElement} */ (target).value, [`${name}.page`]: "" }),
  });
}

/** @type {<Name extends keyof Rows>(list: Table<Name>, rows: Rows[Name][]) => Child} */
function grid({ name, columns, key, sort }, rows) {
  const head = columns.map((column) => heading(name, parameter(`${name}.sort`) || sort, column));
  const body = rows.map((row) => {
    const cells = columns.map(([title, , cell, kind = ""]) => h(`td.${kind}`, { "data-title": title }, cell(row)));
    return h("tr", { "data-key": key(row) }, cells);
  });
  return h("div.scroller", {}, h("table.list", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body)));
}

/** @type {(name: string, sort: string, column: Column<never>) => Child} */
function heading(name, sort, [title, field, , kind = ""]) {
  if (!field) return h(`th.${kind}`, { scope: "col" }, h("span", {}, title));
  const order = sort === field ? "ascending" : sort === `-${field}` && "descending";
  const descends = order ? order === "ascending" : kind === "number";
  const onclick = () => setParameters({ [`${name}.sort`]: descends ? `-${field}` : field, [`${name}.page`]: "" });
  return h(`th.${kind}`, { scope: "col", "aria-sort": order }, h("button", { onclick }, title));
}

/** @type {(name: string, page: Page<unknown>) => Child} */
export function pager(name, { page, size, matching, rows }) {
  if (matching <= size) return null;
  /** @type {(label: string, to: number) => Child} */
  const button = (label, to) => {
    // A disabled button would lose the focus.
    const exists = to >= 0 && to * size < matching;
    return h(
      "button.button",
      { "aria-disabled": !exists, onclick: () => exists && setParameters({ [`${name}.page`]: String(to) }) },
      label,
    );
  };
  const range = `${number(page * size + 1)}–${number(page * size + rows.length)} of ${number(matching)}`;
  return h("footer", {}, h("span", {}, range), button("Previous", page - 1), button("Next", page + 1));
}
