// The first page: health, capacity, traffic and redundancy.

/** @import { Overview, View } from "../types.js" */
import { chart } from "../chart.js";
import { h } from "../dom.js";
import { capitalized, counted, number, size } from "../format.js";
import { parameter, setParameters } from "../route.js";
import { use } from "../store.js";
import { icon, muted, spaceMeter, tile, toneOf } from "../widgets.js";
import { problemList, redundancy } from "./health.js";

/** In seconds. */
const RANGES = { "5 min": 300, "1 h": 3600, "24 h": 86_400 };

/** @returns {View} */
export function overview() {
  const { data } = use("overview");
  return { title: "Overview", content: [verdict(), data && tiles(data), traffic(), redundancy()] };
}

function verdict() {
  const { data, error } = use("session");
  if (!data) return null;
  const { grade, title, meaning } = data.health;
  const isStale = Boolean(error ?? data.outage);
  const summary = h(
    `div.verdict.${isStale ? "plain" : toneOf(grade)}`,
    {},
    icon(grade === "healthy" && !isStale ? "M4.5 10.5l4 4 7-9" : "M10 4v7M10 16h0"),
    h("h2", {}, isStale ? "Unknown" : title),
    h("p", {}, isStale ? `Last seen: ${title.toLowerCase()}` : capitalized(meaning)),
  );
  return h("section.card", { "aria-label": "Health" }, summary, problemList());
}

/** @param {Overview} totals */
function tiles({ space, nodes, online_nodes, disks, healthy_disks, volumes, data_bytes, inodes }) {
  const [offline, unhealthy] = [nodes - online_nodes, disks - healthy_disks];
  return h(
    "dl.tiles",
    {},
    tile("File data", size(data_bytes), `${counted(inodes, "inode")} in ${counted(volumes, "volume")}`),
    tile(
      "Free disk space",
      [size(space.available_bytes), muted(` of ${size(space.total_bytes)}`)],
      spaceMeter(space, "In use"),
    ),
    tile(
      "Nodes online",
      [number(online_nodes), muted(` of ${number(nodes)}`)],
      h("a", { href: "#/hosts" }, offline ? `${number(offline)} offline` : "View hosts"),
    ),
    tile(
      "Healthy disks",
      [number(healthy_disks), muted(` of ${number(disks)}`)],
      h("a", { href: "#/disks" }, unhealthy ? `${number(unhealthy)} not healthy` : "View disks"),
    ),
  );
}

function traffic() {
  const range = Object.values(RANGES).find((it) => String(it) === parameter("range")) ?? RANGES["5 min"];
  const history = use("traffic", { range_s: String(range) });
  const buttons = Object.entries(RANGES).map(([label, seconds]) =>
    h(
      "button",
      { "aria-pressed": String(seconds === range), onclick: () => setParameters({ range: String(seconds) }) },
      label,
    ),
  );
  return [
    h(
      "header",
      {},
      h("h2", {}, "Disk traffic"),
      h("div.segments", { role: "group", "aria-label": "Time range" }, buttons),
    ),
    h("div.pair", {}, chart("throughput", history, range * 1000), chart("latency", history, range * 1000)),
  ];
}
