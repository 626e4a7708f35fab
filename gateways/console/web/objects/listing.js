// The current page of buckets, objects or versions. It is not polled, so that an idle bucket can sleep.

/** @import { Entry } from "../types.js" */
import { messageOf } from "../api.js";
import { redraw } from "../store.js";
import { send, textOf } from "./s3.js";

const PAGE_SIZE = "100";
/** @type {Record<string, Entry["kind"]>} */
const KINDS = {
  Bucket: "bucket",
  CommonPrefixes: "folder",
  Contents: "object",
  Version: "object",
  DeleteMarker: "marker",
};

/** @typedef {{ bucket: string, prefix: string, hasVersions: boolean }} Scope */
/** @typedef {Record<string, string>} Cursor The parameters that select a page. */
/** @typedef {{ scope: Scope, trail: Cursor[], entries?: Entry[], next?: Cursor, error?: string }} Listing */

/** @type {Listing | undefined} */
let current;

/** @type {(scope: Scope) => Listing} */
export const useListing = (scope) =>
  current && JSON.stringify(current.scope) === JSON.stringify(scope) ? current : load({ scope, trail: [] });

export const forgetListing = () => (current = undefined);

export const reload = () => current && load({ ...current });

/** @param {Cursor} [cursor] Without one, goes back by a page. */
export function turnPage(cursor) {
  if (!current) return;
  load({ scope: current.scope, trail: cursor ? [...current.trail, cursor] : current.trail.slice(0, -1) });
  redraw();
}

/** @param {Listing} listing A late response changes only its own, which is no longer shown. */
function load(listing) {
  void fetchPage(listing.scope, listing.trail.at(-1))
    .then((page) => {
      // The entries of the last page may all have been deleted.
      if (listing === current && listing.trail.length > 0 && !page.entries?.length && !page.next) turnPage();
      else Object.assign(listing, page, { error: undefined });
    })
    .catch((error) => (listing.error = messageOf(error)))
    .then(redraw);
  return (current = listing);
}

/** @type {(scope: Scope, cursor?: Cursor) => Promise<Pick<Listing, "entries" | "next">>} */
async function fetchPage({ bucket, prefix, hasVersions }, cursor) {
  /** @type {Cursor} */
  const query = bucket
    ? { delimiter: "/", "encoding-type": "url", "max-keys": PAGE_SIZE }
    : { "max-buckets": PAGE_SIZE };
  if (bucket) Object.assign(query, hasVersions ? { versions: "" } : { "list-type": "2" });
  const { xml } = await send({ method: "GET", bucket, query: { ...query, prefix, ...cursor } });
  if (!xml?.localName.startsWith("List")) throw new Error("the console's S3 endpoint is not an S3 gateway");
  const markers = Object.entries({
    "continuation-token": textOf(xml, bucket ? "NextContinuationToken" : "ContinuationToken"),
    "key-marker": decodeURIComponent(textOf(xml, "NextKeyMarker")),
    "version-id-marker": textOf(xml, "NextVersionIdMarker"),
  }).filter(([, value]) => value);
  const entries = [...xml.querySelectorAll(Object.keys(KINDS).join())].map(entryOf).sort(inOrder);
  return { entries, next: markers.length > 0 ? Object.fromEntries(markers) : undefined };
}

/** @type {(element: Element) => Entry} */
const entryOf = (element) => ({
  kind: KINDS[element.localName] ?? "object",
  key: decodeURIComponent(textOf(element, "Key") || textOf(element, "Prefix") || textOf(element, "Name")),
  size: Number(textOf(element, "Size")),
  time_ms: Date.parse(textOf(element, "LastModified") || textOf(element, "CreationDate")) || 0,
  version: textOf(element, "VersionId"),
  is_latest: textOf(element, "IsLatest") !== "false",
});

/**
 * Folders first, then by key, and the newest version first.
 * @type {(a: Entry, b: Entry) => number}
 */
const inOrder = (a, b) =>
  Number(b.kind === "folder") - Number(a.kind === "folder") ||
  Number(a.key > b.key) - Number(a.key < b.key) ||
  Number(b.is_latest) - Number(a.is_latest) ||
  b.time_ms - a.time_ms;
