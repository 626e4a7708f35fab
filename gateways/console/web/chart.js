// Charts of reads and writes over time. The plot stretches with its card; the labels are HTML, and do not.

/** @import { Child, Point, Traffic } from "./types.js" */
import { h } from "./dom.js";
import { clock, latency, rate } from "./format.js";
import { redraw } from "./store.js";
import { card, placeholder } from "./widgets.js";

const SERIES = ["Read", "Write"];

/** `ceiling` rounds the highest value up to one whose half is a round number too. */
const KINDS = {
  throughput: {
    title: "Throughput",
    show: rate,
    ceiling: (peak = 0) => 2 ** Math.ceil(Math.log2(Math.max(peak, 2 ** 20))),
  },
  latency: {
    title: "Mean latency",
    show: latency,
    ceiling: (peak = 0) => {
      const unit = 10 ** Math.floor(Math.log10(Math.max(peak, 1000)));
      return Math.max(1, Math.ceil(peak / unit)) * unit;
    },
  },
};

/**
 * The pointer's position in either chart, from 0 to 1.
 * @type {number | undefined}
 */
let pointer;

/** @param {PointerEvent} event */
function track({ type, clientX, currentTarget }) {
  const { left, width } = /** @type {Element} */ (currentTarget).getBoundingClientRect();
  pointer = type === "pointermove" ? (clientX - left) / width : undefined;
  redraw();
}

/** @type {(kind: keyof KINDS, traffic: { data?: Traffic, error?: string }, rangeMs: number) => Child} */
export function chart(kind, { data, error }, rangeMs) {
  const { title, show, ceiling } = KINDS[kind];
  if (!data?.points.length) return card(title, null, placeholder(data ? "No datanode has reported yet." : error));
  const top = ceiling(Math.max(...data.points.flatMap((point) => point[kind].map(Number))));
  const timeAt = (position = 1) => data.end_ms - (1 - position) * rangeMs;
  const x = (/** @type {Point} */ point) => (100 * (point.time_ms - timeAt(0))) / rangeMs;
  const shown = nearest(data, timeAt(pointer));
  const marked = pointer !== undefined && shown;
  const lines = SERIES.map((name, series) =>
    runs(data, (point) => point[kind][series] !== null).map((run) =>
      line(
        name,
        run.map((point) => [x(point), 100 - (100 * Number(point[kind][series])) / top]),
      ),
    ),
  );
  const legend = SERIES.map((name, series) =>
    h(`span.legend.${name.toLowerCase()}`, {}, name, " ", h("b", {}, show(shown?.[kind][series] ?? null))),
  );
  const plot = h(
    "svg",
    {
      viewBox: "0 0 100 100",
      preserveAspectRatio: "none",
      role: "img",
      "aria-label": `${title} over time`,
      onpointermove: track,
      onpointerleave: track,
    },
    h("path.rule", { d: "M0 0H100M0 50H100M0 100H100" }),
    lines,
    marked && h("path.cursor", { d: `M${x(marked)} 0V100` }),
  );
  const times = marked ? ["", clock(marked.time_ms), ""] : [0, 0.5, 1].map(timeAt).map(clock);
  return card(
    title,
    h("div.state", {}, legend),
    h("div.chart", {}, axis("y", [show(top), show(top / 2), "0"]), plot, axis("x", times)),
  );
}

/** @type {(name: string, labels: string[]) => Child} */
function axis(name, labels) {
  const spans = labels.map((label) => h("span", {}, label));
  return h(`div.axis-${name}`, {}, spans);
}

/** @type {(series: string, corners: [number, number][]) => Child} */
function line(series, corners) {
  // With "h0", a single point is drawn as a dot.
  const [d, name] = [`M${corners.join("L")}h0`, series.toLowerCase()];
  return [h(`path.area.${name}`, { d: `${d}V100H${corners[0]?.[0]}Z` }), h(`path.line.${name}`, { d })];
}

/** @type {(traffic: Traffic, timeMs: number) => Point | undefined} */
function nearest({ points, gap_ms }, timeMs) {
  const distance = (/** @type {Point} */ point) => Math.abs(point.time_ms - timeMs);
  return points.filter((point) => distance(point) <= gap_ms).sort((a, b) => distance(a) - distance(b))[0];
}

/**
 * Splits the points at outages, so that no line crosses a time without data.
 * @type {(traffic: Traffic, hasValue: (point: Point) => boolean) => Point[][]}
 */
function runs({ points, gap_ms }, hasValue) {
  /** @type {Point[][]} */
  const found = [];
  let lastMs = -Infinity;
  for (const point of points.filter(hasValue)) {
    if (point.time_ms - lastMs > gap_ms) found.push([]);
    found.at(-1)?.push(point);
    lastMs = point.time_ms;
  }
  return found;
}
