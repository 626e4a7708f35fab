// Clients and their activity, background tasks, backups and the audit log.

/** @import { Rows, View } from "../types.js" */
/** @import { Table } from "../table.js" */
import { NONE, capitalized, counted, duration, latency, number, rate, size, time } from "../format.js";
import { table } from "../table.js";
import { badge, link, message, meter, muted, toneOf } from "../widgets.js";

/** @type {(bytes: number | null) => string} */
const sizeIfAny = (bytes) => (bytes === null ? NONE : size(bytes));

/** @type {Table<"clients">} */
export const CLIENTS = {
  name: "clients",
  title: "Connected clients",
  sort: "volume",
  empty: "No client is connected.",
  key: (it) => `${it.volume}/${it.id}`,
  columns: [
    ["Client", "mount", (it) => it.mount, "text"],
    ["Volume", "volume", (it) => link("volume", it.volume), "text"],
    ["Credential", "credential", (it) => it.credential || NONE],
    ["Since", "since_ms", (it) => time(it.since_ms)],
    ["ID", "id", (it) => it.id, "number"],
    ["Protocol level", "protocol_level", (it) => it.protocol_level ?? NONE, "number"],
    ["Cache group", "cache_group", (it) => [it.cache_group ?? NONE, it.cache_trouble].filter(Boolean).join(": ")],
    ["From its cache", "local_bytes", (it) => sizeIfAny(it.local_bytes), "number"],
    ["From peers", "peer_bytes", (it) => sizeIfAny(it.peer_bytes), "number"],
    ["From datanodes", "datanode_bytes", (it) => sizeIfAny(it.datanode_bytes), "number"],
  ],
};

/** @type {Table<"loads">} */
export const LOADS = {
  name: "loads",
  title: "Activity",
  sort: "",
  empty: "No client is busy.",
  key: (it) => JSON.stringify([it.volume, it.client, it.host, it.user, it.program, it.directory]),
  columns: [
    ["Volume", "volume", (it) => link("volume", it.volume), "text"],
    ["Host", "host", (it) => it.host || NONE],
    ["User", "user", (it) => it.user || NONE],
    ["Program", "program", (it) => it.program || NONE],
    ["Directory", "directory", (it) => it.directory ?? NONE, "text"],
    ["Ops/s", "operations_per_s", (it) => number(it.operations_per_s), "number"],
    ["Read", "read_bytes_per_s", (it) => rate(it.read_bytes_per_s), "number"],
    ["Written", "write_bytes_per_s", (it) => rate(it.write_bytes_per_s), "number"],
    ["Latency", "latency_us", (it) => latency(it.latency_us), "number"],
  ],
};

/** @param {Rows["tasks"]} task */
function taskProgress({ kind, state, progress, moved, slots }) {
  if (state === "cancelled") return NONE;
  if (state === "done") return meter(1, `${counted(slots, "slot")} moved`, { tone: "good" });
  // The cluster keeps no total for a rebuild.
  return kind === "rebuild" || !slots ? message(progress) : meter(moved / slots, progress, { tone: toneOf(state) });
}

/** @type {Table<"tasks">} */
const TASKS = {
  name: "tasks",
  title: "Drains, rebuilds and rebalancing",
  sort: "",
  empty: "No data is being moved.",
  key: (it) => it.name,
  columns: [
    ["Task", "kind", (it) => [capitalized(it.kind), it.name !== it.kind && muted(` task ${it.name}`)]],
    ["State", "state", (it) => badge(it.state)],
    ["Source", "source", (it) => it.source, "text"],
    ["Progress", "", taskProgress, "text"],
    ["Started", "begun_ms", (it) => time(it.begun_ms)],
    ["Ended", "ended_ms", (it) => time(it.ended_ms)],
  ],
};

/** @param {number | null} seconds */
const ago = (seconds) => (seconds === null ? NONE : `${duration(seconds)} ago`);

/** @type {Table<"duties">} */
const DUTIES = {
  name: "duties",
  title: "Background duties",
  sort: "",
  empty: "No duty has been reported.",
  key: (it) => `${it.duty}/${it.scope}`,
  columns: [
    ["Duty", "duty", (it) => it.duty],
    ["Scope", "scope", (it) => it.scope, "text"],
    ["State", "state", (it) => badge(it.state)],
    ["Last success", "success_age_s", (it) => ago(it.success_age_s)],
    ["Last error", "error_age_s", (it) => (it.error ? `${ago(it.error_age_s)}: ${it.error}` : NONE), "text"],
  ],
};

/** @type {Table<"backups">} */
export const BACKUPS = {
  name: "backups",
  title: "Scheduled backups",
  sort: "volume",
  empty: "No volume is backed up. See 'holdfast backup schedule --help'.",
  key: (it) => it.volume,
  columns: [
    ["Volume", "volume", (it) => link("volume", it.volume), "text"],
    ["Store", "store", (it) => it.store],
    ["State", "state", (it) => badge(it.state)],
    ["Last good backup", "age_s", (it) => ago(it.age_s)],
    ["Every", "period_s", (it) => duration(it.period_s), "number"],
    ["Kept", "kept", (it) => number(it.kept), "number"],
    ["Stored", "stored_bytes", (it) => size(it.stored_bytes), "number"],
  ],
};

/** @type {Table<"audit">} */
const AUDIT = {
  name: "audit",
  title: "Changes and denials",
  sort: "-time_ms",
  empty: "Nothing has been recorded.",
  key: (it) => it.time_ms,
  columns: [
    ["Time", "time_ms", (it) => time(it.time_ms)],
    ["Actor", "actor", (it) => it.actor || NONE],
    ["Action", "action", (it) => it.action, "text"],
    ["Result", "result", (it) => badge(it.result)],
    ["From", "address", (it) => it.address || NONE],
    ["Recorded by", "source", (it) => it.source],
  ],
};

/** @type {() => View} */
export const clients = () => ({ title: "Clients", content: [table(CLIENTS), table(LOADS, { size: "10" })] });

/** @type {() => View} */
export const tasks = () => ({ title: "Tasks", content: [table(TASKS), table(DUTIES), table(BACKUPS)] });

/** @type {() => View} */
export const audit = () => ({ title: "Audit log", content: table(AUDIT) });
