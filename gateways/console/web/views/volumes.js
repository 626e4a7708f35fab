// The list of volumes.

/** @import { Child, View, Volume } from "../types.js" */
/** @import { Table } from "../table.js" */
import { createVolume, isAdmin } from "../actions.js";
import { h } from "../dom.js";
import { NONE, duration, number, size } from "../format.js";
import { table } from "../table.js";
import { badge, limitMeter, link } from "../widgets.js";

/** @type {(replication: { lag_s: number | null, is_late: boolean }) => Child} */
export function lag({ lag_s, is_late }) {
  if (lag_s === null) return NONE;
  return is_late ? badge(`${duration(lag_s)}, late`, "warn") : duration(lag_s);
}

/** @param {Volume} volume */
function faultTolerance({ tolerance, spare, is_degraded }) {
  if (tolerance === null) return NONE;
  return is_degraded || tolerance === "exceeded" ? badge(tolerance, spare ? "warn" : "bad") : tolerance;
}

/** @type {Table<"volumes">} */
const VOLUMES = {
  name: "volumes",
  title: "All volumes",
  sort: "name",
  empty: "The cluster has no volumes.",
  key: (it) => it.id,
  columns: [
    ["Name", "name", (it) => (it.state === "deleting" ? it.name : link("volume", it.name)), "text"],
    ["State", "state", (it) => badge(it.state)],
    ["Code", "code", (it) => it.code],
    ["Can lose", "spare", faultTolerance],
    ["Inodes", "inodes", (it) => number(it.inodes), "number"],
    ["Used", "used_bytes", (it) => size(it.used_bytes), "number"],
    ["Quota", "quota_fill", (it) => limitMeter(it.used_bytes, it.quota_bytes, size)],
    ["Replication lag", "lag_s", lag, "number"],
  ],
};

/** @returns {View} */
export function volumes() {
  const actions = isAdmin() && h("button.button.primary", { onclick: createVolume }, "Create volume");
  return { title: "Volumes", actions, content: table(VOLUMES) };
}
