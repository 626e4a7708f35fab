// The problems and the redundancy matrix, of the cluster or of one volume.

/** @import { Cell, Child, Rows } from "../types.js" */
import { h } from "../dom.js";
import { NONE, counted, size } from "../format.js";
import { use } from "../store.js";
import { pager, searchBox, usePage } from "../table.js";
import { badge, card, link, message, muted, placeholder, toneOf } from "../widgets.js";

const GRADES = { healthy: "note", mending: "degraded", danger: "at risk", out_of_reach: "unavailable" };

/**
 * Nothing if there are no problems.
 * @param {Record<string, string>} scope
 */
export function problemList(scope = {}) {
  const { data } = usePage("problems", { ...scope, size: "5" });
  if (!data?.total) return null;
  const isLong = data.total > data.rows.length;
  return [
    isLong && h("div.note", {}, searchBox("problems", "problems")),
    h(
      "ul.problems",
      {},
      data.rows.map((row) => problem(row, !scope.volume)),
    ),
    pager("problems", data),
  ];
}

/** @type {(problem: Rows["problems"], hasLink: boolean) => Child} */
function problem({ grade, text, volume, host }, hasLink) {
  const subject = volume ? link("volume", volume, "View volume") : host && link("host", host, "View host");
  return h(
    "li",
    {},
    badge(GRADES[grade], grade === "healthy" ? "plain" : toneOf(grade)),
    h("p", {}, message(text)),
    hasLink && subject,
  );
}

/** @param {Record<string, string>} scope */
export function redundancy(scope = {}) {
  const { data, error } = use("redundancy", scope);
  if (!data) return card("Redundancy", null, placeholder(error));
  const { cells, unknown_volumes } = data;
  return card(
    "Redundancy",
    muted("How much data can lose how many more disks"),
    unknown_volumes > 0 && h("p.note", {}, `Unknown for ${counted(unknown_volumes, "volume")} without a leader.`),
    cells.length > 0 ? matrix(cells) : !unknown_volumes && placeholder("No data is stored on disks yet."),
  );
}

/** @param {number | null} spare */
const columnTitle = (spare) => (spare === null ? "Unreadable" : spare ? counted(spare, "more disk") : "No more");

/** @param {Cell[]} cells */
function matrix(cells) {
  const descending = (/** @type {number[]} */ values) => [...new Set(values)].sort((a, b) => b - a);
  const parities = descending(cells.map((cell) => cell.parity));
  const spares = [...descending([0, 1, ...parities, ...cells.map((cell) => cell.spare ?? 0)]), null];
  const head = spares.map((spare) => h("th", { scope: "col" }, columnTitle(spare)));
  const body = parities.map((parity) => {
    const row = spares.map((spare) => {
      const cell = cells.find((it) => it.parity === parity && it.spare === spare);
      if (cell) return filled(cell);
      return (spare ?? 0) > parity ? h("td") : h("td.plain", {}, NONE);
    });
    return h("tr", {}, h("th", { scope: "row" }, `K+${parity}`), row);
  });
  const thead = h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Code"), head));
  return h("div.scroller", {}, h("table.matrix", {}, thead, h("tbody", {}, body)));
}

/** @param {Cell} cell */
function filled({ parity, spare, bytes, chunks }) {
  const tone = !spare ? "bad" : spare < parity ? "warn" : "good";
  return h(
    `td.${tone}`,
    { "data-title": columnTitle(spare), title: "The size is estimated from the number of chunks." },
    h("b", {}, `≈ ${size(bytes)}`),
    " ",
    h("small", {}, counted(chunks, "chunk")),
  );
}
