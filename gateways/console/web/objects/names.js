// Keys as text.

import { h } from "../dom.js";

/** Control characters, and those that are invisible or change the direction of text. */
const HIDDEN = /[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\ufeff]/gu;

/** @param {string} key */
export const visible = (key) => key.replace(HIDDEN, (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** @param {string} key */
export const keyText = (key) => h("bdi.key", {}, visible(key));

/**
 * The Content-Disposition that saves an object under the last segment of its key (RFC 8187).
 * @param {string} key
 */
export function attachment(key) {
  const name = encodeURIComponent(key.split("/").at(-1)?.replace(HIDDEN, "_") || "object");
  return `attachment; filename*=UTF-8''${name.replace(/['()*]/g, (it) => `%${it.charCodeAt(0).toString(16)}`)}`;
}
