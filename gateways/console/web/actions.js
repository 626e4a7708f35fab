// The changes that an admin can make. The server enforces the role; hiding the buttons is a courtesy.

/** @import { Action, Child, Rows } from "./types.js" */
import { request } from "./api.js";
import { confirmChange } from "./dialog.js";
import { h } from "./dom.js";
import { size } from "./format.js";
import { poll, use } from "./store.js";
import { field, message } from "./widgets.js";

export const isAdmin = () => use("session").data?.role === "admin";

/** @param {Action} action */
const change = (action) => request("change", { body: action }).finally(poll);

/** @type {(name: string, choices: string[]) => Child} */
function select(name, choices) {
  const options = choices.map((choice) => new Option(choice));
  return h("select", { name }, options);
}

const QUOTA_UNITS = ["GiB", "TiB", "PiB"];
const NAME_INPUT = { name: "name", required: true, autocapitalize: "none", spellcheck: "false" };

export function createVolume() {
  const quota = h("input", {
    name: "quota",
    type: "number",
    min: 0.001,
    max: 16_000,
    step: "any",
    placeholder: "None",
  });
  confirmChange({
    title: "Create a volume",
    verb: "Create volume",
    content: [
      field("Name", h("input", NAME_INPUT), "Lowercase letters, digits, dots, underscores and hyphens."),
      field(
        "Erasure code",
        h("input", { name: "code", placeholder: "Automatic" }),
        "K+M needs K+M disks, and survives the loss of any M.",
      ),
      h("div.fields", {}, field("Quota", quota), field("Unit", select("unit", QUOTA_UNITS))),
      field("Compression", select("compression", ["none", "lz4", "zstd"])),
    ],
    async perform(value) {
      const [name, code, compression] = [value("name"), value("code"), value("compression")];
      const quota_bytes = Math.round(Number(value("quota")) * 1024 ** (3 + QUOTA_UNITS.indexOf(value("unit"))));
      await change({ action: "create_volume", name, code, compression, quota_bytes });
      return `Created volume ${name}.`;
    },
  });
}

/** @type {(volume: string, onTaken: () => void) => void} */
export function takeSnapshot(volume, onTaken) {
  const timestamp = new Date().toISOString().slice(0, 19).replace(/[-:]/g, "").replace("T", "-");
  confirmChange({
    title: `Take a snapshot of ${volume}`,
    verb: "Take snapshot",
    content: [
      h("p", {}, "The snapshot covers the whole volume, with every write that has returned on any mount."),
      field("Name", h("input", { ...NAME_INPUT, value: timestamp }), "It appears in .snapshots in the volume's root."),
    ],
    async perform(value) {
      await change({ action: "take_snapshot", volume, name: value("name") });
      onTaken();
      return `Took snapshot ${value("name")}.`;
    },
  });
}

/** @param {Rows["disks"]} disk */
export function drainDisk({ id, host, node, used_bytes }) {
  confirmChange({
    title: `Drain disk ${id}?`,
    verb: "Drain disk",
    content: [
      h(
        "p",
        {},
        `The ${size(used_bytes)} on this disk of datanode ${node} on ${host} will move to other disks, without a loss of redundancy.`,
      ),
      h("p", {}, message("The disk then stays empty. To put it back in service, run 'holdfast task cancel'.")),
    ],
    async perform() {
      await change({ action: "drain_disk", disk: id });
      return `Draining disk ${id}. Its progress is under Tasks.`;
    },
  });
}
