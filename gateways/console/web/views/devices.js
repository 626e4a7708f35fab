// Hosts, their nodes, and disks.

/** @import { Rows, View } from "../types.js" */
/** @import { Column, Table } from "../table.js" */
import { drainDisk, isAdmin } from "../actions.js";
import { h } from "../dom.js";
import { NONE, duration, latency, number, rate, size } from "../format.js";
import { parameter } from "../route.js";
import { table, usePage } from "../table.js";
import { badge, link, muted, spaceMeter } from "../widgets.js";

/** @type {Table<"hosts">} */
const HOSTS = {
  name: "hosts",
  title: "All hosts",
  sort: "urgency",
  empty: "The cluster has no hosts.",
  key: (it) => it.host,
  columns: [
    ["Host", "host", (it) => link("host", it.host), "text"],
    ["Health", "urgency", (it) => badge(it.health)],
    ["Maintenance", "maintenance_s", (it) => (it.maintenance_s ? `${duration(it.maintenance_s)} left` : NONE)],
    ["Zone", "zone", (it) => it.zone || NONE],
    ["Rack", "rack", (it) => it.rack || NONE],
    ["Roles", "roles", (it) => it.roles, "text"],
    ["Nodes online", "online_nodes", (it) => `${it.online_nodes} of ${it.nodes}`, "number"],
    ["Disks", "disks", (it) => it.disks, "number"],
    ["Fill", "fill", (it) => spaceMeter(it.space)],
  ],
};

/** @type {Table<"nodes">} */
const NODES = {
  name: "nodes",
  title: "Nodes",
  sort: "urgency",
  empty: "The cluster has no node on this host.",
  key: (it) => it.id,
  columns: [
    ["Node", "id", (it) => it.name],
    ["Health", "urgency", (it) => badge(it.health)],
    ["Role", "role", (it) => [it.role, it.part && muted(` ${it.part}`)]],
    ["Host", "host", (it) => link("host", it.host), "text"],
    ["Address", "address", (it) => it.address],
    ["State", "state", (it) => (it.state === "offline" ? `offline for ${duration(it.silent_s)}` : it.state)],
    ["Protocol level", "protocol_level", (it) => it.protocol_level ?? NONE, "number"],
  ],
};

/** @type {Table<"disks">} */
const DISKS = {
  name: "disks",
  title: "All disks",
  sort: "urgency",
  empty: "There are no disks.",
  key: (it) => it.id,
  columns: [
    ["Disk", "id", (it) => [it.name, it.label && muted(` ${it.label}`)]],
    [
      "Health",
      "urgency",
      (it) => [badge(it.health), ![it.health, "healthy"].includes(it.state) && muted(` ${it.state}`)],
    ],
    ["Host", "host", (it) => [link("host", it.host), muted(` node\u00a0${it.node}`)], "text"],
    ["Path", "path", (it) => it.path ?? NONE, "text"],
    ["Drive", "device", (it) => [it.device ?? NONE, it.serial && muted(` ${it.serial}`)], "text"],
    ["Stored", "used_bytes", (it) => size(it.used_bytes), "number"],
    ["Fill", "fill", (it) => spaceMeter(it.space)],
    ["Read", "read_bytes_per_s", (it) => rate(it.read_bytes_per_s), "number"],
    ["Write", "write_bytes_per_s", (it) => rate(it.write_bytes_per_s), "number"],
    ["Latency", "latency_us", (it) => latency(it.latency_us), "number"],
  ],
};

/** @type {Table<"stores">} */
const STORES = {
  name: "stores",
  title: "Object stores",
  sort: "name",
  empty: "The cluster has no object store.",
  key: (it) => it.name,
  columns: [
    ["Store", "name", (it) => it.name, "text"],
    ["State", "state", (it) => badge(it.state)],
    ["URL", "url", (it) => it.url ?? NONE, "text"],
    ["Objects", "objects", (it) => number(it.objects), "number"],
    ["Stored", "stored_bytes", (it) => size(it.stored_bytes), "number"],
    ["Remark", "remark", (it) => it.remark ?? NONE, "text"],
  ],
};

/** @type {Column<Rows["disks"]>} */
const DRAIN = [
  "Action",
  "",
  (it) =>
    it.can_drain && h("button.button", { "aria-label": `Drain disk ${it.id}`, onclick: () => drainDisk(it) }, "Drain"),
  "action",
];

const diskTable = () => (isAdmin() ? { ...DISKS, columns: [...DISKS.columns, DRAIN] } : DISKS);

/** @type {() => View} */
export const hosts = () => ({ title: "Hosts", content: [table(HOSTS), table(NODES)] });

/** @returns {View} */
export function disks() {
  const hasStores = Boolean(usePage("stores", { sort: STORES.sort }).data?.total);
  return { title: "Disks", content: [table(diskTable()), hasStores && table(STORES)] };
}

/** @returns {View} */
export function host() {
  const scope = { host: parameter("name") };
  return { title: scope.host, content: [table(NODES, scope), table({ ...diskTable(), title: "Disks" }, scope)] };
}
