// Numbers and times as text.

export const NONE = "–";

const SIZE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

/** @param {number} value Is rounded down, as in the output of commands. */
const short = (value) => (value < 10 ? Math.floor(value * 10) / 10 : Math.floor(value));

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), SIZE_UNITS.length - 1);
  return `${short(bytes / 1024 ** power)} ${SIZE_UNITS[power]}`;
}

/** @param {number | null} bytes Per second. */
export const rate = (bytes) => (bytes === null ? NONE : `${size(bytes)}/s`);

/** @param {number | null} us */
export function latency(us) {
  if (us === null) return NONE;
  if (us < 1e3) return `${short(us)} µs`;
  return us < 1e6 ? `${short(us / 1e3)} ms` : `${short(us / 1e6)} s`;
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172_800 ? `${short(seconds / 3600)} h` : `${short(seconds / 86_400)} d`;
}

/** @param {number} value */
export const number = (value) => value.toLocaleString("en");

/** @type {(count: number, noun: string) => string} */
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

/** @param {number} ms Since the Unix epoch; shown in the browser's time zone. */
export function time(ms) {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return ms ? local.toISOString().slice(0, 19).replace("T", " ") : NONE;
}

/** @param {number} ms */
export const clock = (ms) => time(ms).slice(11);

/** @param {string} text */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);
