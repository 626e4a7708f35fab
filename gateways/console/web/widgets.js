// Small parts that several views share. Bars are SVG, because the content security policy forbids style attributes.

/** @import { Child, Space } from "./types.js" */
import { h } from "./dom.js";
import { NONE, capitalized, size } from "./format.js";
import { href } from "./route.js";

const TONES = {
  good: ["healthy", "active", "done", "ok", "online"],
  busy: ["running", "draining", "creating", "counting"],
  warn: ["mending", "suspect", "blocked", "restoring", "denied", "unconfirmed", "retrying", "degraded", "overdue"],
  bad: ["danger", "out_of_reach", "failed", "failing", "unavailable", "full", "unreachable", "lost", "damaged"],
};

/** @param {string} state */
export const toneOf = (state) => Object.entries(TONES).find(([, states]) => states.includes(state))?.[0] ?? "plain";

/** @param {string} text */
export const badge = (text, tone = toneOf(text)) => h(`span.badge.${tone}`, {}, text);

/** @param {Child} text */
export const muted = (text) => h("span.muted", {}, text);

/** @type {(page: "volume" | "host", name: string, text?: string) => Child} */
export const link = (page, name, text = name) => h("a", { href: href(page, { name }) }, text);

/** @param {string} path On a grid of 20 by 20. */
export const icon = (path) => h("svg.icon", { viewBox: "0 0 20 20", "aria-hidden": true }, h("path", { d: path }));

/**
 * A message of the server, with its quoted commands set as code.
 * @param {string} text
 */
export function message(text) {
  const parts = capitalized(text).split(/'(holdfast [^']+)'/);
  return parts.map((part, index) => (index % 2 ? h("code", {}, part) : part));
}

/** @param {string | undefined} error */
export const failure = (error) => error && h("p.notice.bad", { role: "alert" }, message(error));

/**
 * Stands in for data that has not arrived.
 * @param {string | undefined} error
 */
export const placeholder = (error) => h("p.empty", {}, message(error ?? "Loading…"));

/** @type {(title: string, tools: Child, ...content: Child[]) => Child} */
export function card(title, tools, ...content) {
  return h(
    "section.card",
    { "aria-label": title, "data-key": title },
    h("header", {}, h("h2", {}, title), tools),
    content,
  );
}

/** @type {(title: string, value: Child, detail: Child) => Child} */
export const tile = (title, value, detail) =>
  h("div.tile", {}, h("dt", {}, title), h("dd.value", {}, value), h("dd", {}, detail));

/** @type {(label: string, control: Child, hint?: string) => Child} */
export const field = (label, control, hint) =>
  h("label.field", {}, h("span", {}, label), control, hint && h("small", {}, hint));

/** @param {number} fraction */
const fillTone = (fraction) => (fraction >= 0.95 ? "bad" : fraction >= 0.85 ? "warn" : "accent");

/**
 * A bar with its percentage and a caption.
 * @param {number} fraction
 * @param {string} caption
 * @param {{ tone?: string, solid?: number }} options The bar is faint beyond `solid`.
 */
export function meter(fraction, caption, { tone = fillTone(fraction), solid = fraction } = {}) {
  const bars = [fraction, solid].map((part) => h("rect", { width: `${Math.max(0, part) * 100}%`, height: "100%" }));
  const percent = `${Math.floor(fraction * 100)}%`;
  return h(
    `div.meter.${tone}`,
    {},
    h("span", {}, caption),
    h("span", {}, percent),
    h("svg", { "aria-hidden": true }, bars),
  );
}

/**
 * The solid part is Holdfast's shards; the faint part is other files and reserves.
 * @param {Space} space
 */
export function spaceMeter({ used_bytes, available_bytes, total_bytes }, caption = `${size(available_bytes)} free`) {
  return total_bytes ? meter(1 - available_bytes / total_bytes, caption, { solid: used_bytes / total_bytes }) : NONE;
}

/** @type {(used: number, limit: number, show: (value: number) => string) => Child} */
export const limitMeter = (used, limit, show) => (limit ? meter(used / limit, show(limit)) : muted("none"));

/** @type {(user: string, role: string, onclick: () => unknown) => Child} */
export const account = (user, role, onclick) =>
  h("div.account", {}, h("p", {}, h("b", { title: user }, user), role), h("button.button", { onclick }, "Log out"));

/** @type {(label: string, onclick: () => unknown, isEnabled?: boolean) => Child} */
export const button = (label, onclick, isEnabled = true) =>
  h("button.button", { type: "button", "aria-disabled": !isEnabled, onclick: () => isEnabled && onclick() }, label);
