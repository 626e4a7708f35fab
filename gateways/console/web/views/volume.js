// One volume, with its protection, snapshots, quotas, replications and clients.

/** @import { Child, View, VolumeDetails } from "../types.js" */
/** @import { Table } from "../table.js" */
import { isAdmin, takeSnapshot } from "../actions.js";
import { h } from "../dom.js";
import { NONE, counted, duration, number, rate, size, time } from "../format.js";
import { parameter } from "../route.js";
import { redraw, use } from "../store.js";
import { table } from "../table.js";
import { badge, card, failure, limitMeter, meter, placeholder, tile } from "../widgets.js";
import { BACKUPS, CLIENTS, LOADS } from "./activity.js";
import { problemList, redundancy } from "./health.js";
import { space } from "./space.js";
import { lag } from "./volumes.js";

/** @type {Table<"classes">} */
const CLASSES = {
  name: "classes",
  title: "Storage classes",
  sort: "",
  empty: "The volume has no storage classes.",
  key: (it) => it.name,
  columns: [
    ["Class", "name", (it) => it.name, "text"],
    ["Location", "", (it) => (it.store ? `store ${it.store}` : `${it.code} on ${it.label ?? "all"} disks`), "text"],
    ["Data", "logical_bytes", (it) => (it.counted_in ? `in ${it.counted_in}` : size(it.logical_bytes)), "number"],
    ["Stored", "stored_bytes", (it) => (it.counted_in ? NONE : size(it.stored_bytes)), "number"],
    ["Moves to", "", (it) => (it.move_to ? `${it.move_to} after ${duration(it.after_s)}` : NONE), "text"],
  ],
};

/** @type {Table<"snapshots">} */
const SNAPSHOTS = {
  name: "snapshots",
  title: "Snapshots",
  sort: "-created_ms",
  empty: "The volume has no snapshots.",
  key: (it) => `${it.path}/${it.name}`,
  columns: [
    ["Name", "name", (it) => it.name, "text"],
    ["Directory", "path", (it) => it.path, "text"],
    ["Origin", "origin", (it) => it.origin, "text"],
    ["Created", "created_ms", (it) => time(it.created_ms)],
    ["Held data", "held_bytes", (it) => size(it.held_bytes), "number"],
  ],
};

/** @type {Table<"quotas">} */
const QUOTAS = {
  name: "quotas",
  title: "Quotas",
  sort: "-used_bytes",
  empty: "No directory, user or group has a quota. Set one with 'holdfast quota set'.",
  key: (it) => `${it.kind} ${it.name}`,
  columns: [
    ["Path or ID", "name", (it) => it.name, "text"],
    ["Kind", "kind", (it) => it.kind],
    ["State", "state", (it) => badge(it.state)],
    ["Used", "used_bytes", (it) => size(it.used_bytes), "number"],
    ["Limit", "limit_bytes", (it) => limitMeter(it.used_bytes, it.limit_bytes, size)],
    ["Inodes", "used_inodes", (it) => number(it.used_inodes), "number"],
    ["Inode limit", "limit_inodes", (it) => limitMeter(it.used_inodes, it.limit_inodes, number)],
  ],
};

/** @type {Table<"replications">} */
const REPLICATIONS = {
  name: "replications",
  title: "Replication",
  sort: "peer",
  empty: "The volume is not replicated.",
  key: (it) => it.peer,
  columns: [
    ["Peer", "peer", (it) => it.peer, "text"],
    ["Direction", "", (it) => (it.is_incoming ? "incoming" : "outgoing")],
    ["Synced", "synced_ms", (it) => (it.synced_ms ? time(it.synced_ms) : "never")],
    ["Lag", "lag_s", lag, "number"],
    ["Allowed lag", "max_lag_s", (it) => duration(it.max_lag_s), "number"],
  ],
};

/** The cards of a volume that keeps changing are read at most this often. */
const REFRESH_MS = 4000;

/** The volume that was reloaded on this visit, and that may therefore be woken. Each count makes a new request. */
let reloaded = { name: "", count: 0 };
/** The state of the table that the cards show. */
let followed = { name: "", applied: 0, at: 0 };
addEventListener("hashchange", () => (reloaded.name = followed.name = ""));

/**
 * Reloads the cards after a change. Polling them would keep the volume from sleeping.
 * @type {(name: string, applied: number) => void}
 */
function follow(name, applied) {
  const isSame = followed.name === name;
  if (!applied || (isSame && (followed.applied === applied || performance.now() < followed.at + REFRESH_MS))) return;
  if (isSame) reloaded = { name, count: reloaded.count + 1 };
  followed = { name, applied, at: performance.now() };
}

/** @returns {View} */
export function volume() {
  const name = parameter("name");
  const scope = { volume: name };
  const { data, error } = use("volume", scope);
  if (!data) return { title: name, content: placeholder(error) };
  follow(name, data.applied);
  const reload = () => {
    reloaded = { name, count: reloaded.count + 1 };
    redraw();
  };
  const reloadButton = () => h("button.button", { onclick: reload }, "Reload");
  const ofTable = { ...scope, size: "10", wake: String(reloaded.name === name), reload: String(reloaded.count) };
  const problems = problemList(scope);
  return {
    title: name,
    actions: isAdmin() && h("button.button.primary", { onclick: () => takeSnapshot(name, reload) }, "Take snapshot"),
    content: [
      failure(error),
      problems && card("Problems", null, problems),
      tiles(data),
      h("div.pair", {}, properties(data), redundancy(scope)),
      data.classes > 1 && table(CLASSES, scope),
      protection(ofTable, reloadButton()),
      table(SNAPSHOTS, ofTable, reloadButton()),
      table(QUOTAS, ofTable, reloadButton()),
      isAdmin() && space(name),
      data.lag_s !== null && table(REPLICATIONS, scope),
      data.has_backups && table(BACKUPS, scope),
      table(CLIENTS, scope),
      table(LOADS, { ...scope, size: "10" }),
    ],
  };
}

/** @param {VolumeDetails} volume */
function tiles(volume) {
  const { used_bytes, quota_bytes, available_bytes, inodes } = volume;
  return h(
    "dl.tiles",
    {},
    tile(
      "Used",
      size(used_bytes),
      quota_bytes ? meter(used_bytes / quota_bytes, `Quota ${size(quota_bytes)}`) : "No quota",
    ),
    tile("Available", size(available_bytes), "For file data"),
    tile("Inodes", number(inodes), "Files, directories and links"),
    faultTolerance(volume),
  );
}

/** @param {VolumeDetails} volume */
function faultTolerance({ tolerance, is_degraded, is_limited_by_metadata, code }) {
  if (tolerance === null) return tile("Fault tolerance", NONE, "Unknown");
  const [figures, ...remarks] = tolerance.split("; ");
  const cause = is_limited_by_metadata ? "Limited by the metadata's replicas" : `Erasure code ${code}`;
  const limit = remarks.join("; ").replace(/^./, (first) => first.toUpperCase()) || cause;
  return tile("Fault tolerance", figures, is_degraded ? "Degraded until rebuilt" : limit);
}

/** @param {Record<string, Child>} all */
function facts(all) {
  const pairs = Object.entries(all).map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]);
  return h("dl.facts", {}, pairs);
}

/** @type {(scope: Record<string, string>, tools: Child) => Child} */
function protection(scope, tools) {
  const { data, error } = use("protection", scope);
  const title = "Protection and limits";
  if (!data || error) return card(title, tools, placeholder(error));
  if ("asleep" in data) return card(title, tools, placeholder("The volume is asleep. Reload to wake it."));
  const contents = `${counted(data.trash_items, "item")}, ${size(data.trash_bytes)}`;
  const limit = data.trash_limit_bytes ? ` of at most ${size(data.trash_limit_bytes)}` : "";
  const shown = facts({
    Mode: data.mode,
    Trash: data.trash_s ? `${contents}${limit}, kept for ${duration(data.trash_s)}` : "off",
    "Purge rules": data.purge_rules.map((it) => `${it.path} after ${duration(it.unused_s)}`).join(", ") || "none",
    "Object Lock": data.object_locks ? `retains ${counted(data.object_locks, "version")}` : "no retained version",
    "Read limit": data.read_bytes_per_s ? rate(data.read_bytes_per_s) : "none",
    "Write limit": data.write_bytes_per_s ? rate(data.write_bytes_per_s) : "none",
    "Operation limit": data.operations_per_s ? `${number(data.operations_per_s)}/s` : "none",
  });
  return card(title, tools, shown);
}

/** @param {VolumeDetails} it */
function properties(it) {
  const shown = facts({
    Created: time(it.created_ms),
    "Erasure code": it.code,
    "Failure domain": it.failure_domain ?? "host",
    Compression: it.compression,
    Encryption: it.is_encrypted ? "on" : "off",
    Metanodes: it.metanodes.map((node) => (node === it.leader ? `${node} (leader)` : node)).join(", "),
  });
  return card("Properties", badge(it.state), shown);
}
