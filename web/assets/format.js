// How numbers, durations and times are written. Pure: no page, no clock.

const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });

/** A count, whole: 12,480. */
export function count(n) {
  return whole.format(n);
}

/** "1 job", "12,480 jobs". */
export function plural(n, word) {
  return count(n) + " " + word + (n === 1 ? "" : "s");
}

/** Joins the first names, and counts the others: "a, b and 3 more". */
export function abridgeList(names, most) {
  const others = names.length > most ? ` and ${count(names.length - most)} more` : "";
  return names.slice(0, most).join(", ") + others;
}

const prefixes = [[1e15, " P"], [1e12, " T"], [1e9, " G"], [1e6, " M"], [1e3, " k"]];

/** Three significant digits and a unit prefix from ten thousand on: 3.21 M. */
export function short(n) {
  for (const [size, unit] of prefixes) {
    if (n >= Math.max(size, 1e4)) {
      const v = n / size;
      return v.toLocaleString("en-US", { minimumSignificantDigits: 3, maximumSignificantDigits: 3, useGrouping: false }) + unit;
    }
  }
  return n >= 100 || Number.isInteger(n) ? count(n) : n.toLocaleString("en-US", { maximumFractionDigits: 1 });
}

/** Bytes in binary units: 41 MiB. */
export function bytes(n) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let u = 0;
  for (; n >= 1024 && u < units.length - 1; u++) n /= 1024;
  return (u > 0 && n < 10 ? n.toFixed(1) : count(n)) + " " + units[u];
}

/** A time that has passed, exact enough to read: 2 min 14 s. Of seconds. */
export function age(s) {
  s = Math.max(0, Math.floor(s));
  if (s < 60) return s + " s";
  if (s < 3600) return Math.floor(s / 60) + " min " + (s % 60) + " s";
  if (s < 86400) return Math.floor(s / 3600) + " h " + Math.floor(s % 3600 / 60) + " min";
  return plural(Math.floor(s / 86400), "day") + " " + Math.floor(s % 86400 / 3600) + " h";
}

/** An age in its largest unit: 2 min. Of seconds. */
export const roughAge = (s) => age(s).split(" ", 2).join(" ");

/** A time to come, two significant digits: 35 min. Of seconds. */
export function about(s) {
  const two = (v) => Number(v.toPrecision(2)).toLocaleString("en-US");
  if (s < 1) return "under 1 s";
  if (s < 99.5) return two(s) + " s";
  if (s < 99.5 * 60) return two(s / 60) + " min";
  if (s < 48 * 3600) return two(s / 3600) + " h";
  if (s < 2 * 365 * 86400) return two(s / 86400) + " days";
  return two(s / (365 * 86400)) + " years";
}

/** The time of day, 24 h: 14:22:01. */
export function clock(at, seconds) {
  return at.toTimeString().slice(0, seconds ? 8 : 5);
}

/** Formats dollars, after rounding to whole micro-dollars. */
export function money(dollars) {
  const micro = Math.round(dollars * 1e6);
  if (micro === 0) return "$0";
  if (micro < 1e3) return "under $0.001";
  return "$" + (micro / 1e6).toFixed(micro < 1e6 ? 3 : 2);
}

/** Converts an API timestamp to Unix seconds. */
export function seconds(at) {
  return Date.parse(at) / 1000;
}

/** Formats a timestamp, omitting the date if it is today. */
export function when(instant, exact) {
  const at = new Date(instant), day = at.toDateString();
  return day === new Date().toDateString() ? clock(at, exact) : day.slice(4, 11) + clock(at);
}

/** Says how far away an API timestamp is: in 35 min. */
export function fromNow(at) {
  const left = seconds(at) - Date.now() / 1000;
  return left < 1 ? "now" : "in " + about(left < 10 ? Math.ceil(left) : left);
}

/** Says what a job with waits_for does: "waits for approval until 09:00, in 3 h", "waits for 3 children" or "sleeps until …". */
export function describeWait(waitsFor) {
  const { answers, children = 0, sleep, until } = waitsFor;
  const forChildren = "waits for " + (children === 1 ? "1 child" : count(children) + " children");
  if (!answers) return forChildren;

  const deadline = ` until ${when(until)}, ${fromNow(until)}`;
  if (sleep) return (children ? forChildren + ", and sleeps" : "sleeps") + deadline;
  return (children ? forChildren + ", and for " : "waits for ") + answers.join(" or ") + deadline;
}

/** Formats a duration given in seconds. */
export function lasted(s) {
  return s < 1 ? Math.max(Math.round(s * 1000), 0) + " ms" : s < 10 ? s.toFixed(1) + " s" : age(s);
}

/** Describes the resources that a job or an attempt used, omitting unknown figures. */
export function usage(u) {
  return [u.cpu_seconds && "CPU " + lasted(u.cpu_seconds), u.max_rss_bytes && "peak memory " + bytes(u.max_rss_bytes), u.host && "on " + u.host].filter(Boolean).join(", ");
}

/** Shortens a job ID to its end, since IDs begin with a time. */
export const shortID = (id) => "…" + id.slice(-8);

/** Invisible and bidirectional control characters. */
export const unseen = /[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\ufeff]/gu;

/** Escapes invisible characters in user text. */
export function plain(s = "") {
  return s.replace(unseen, (c) => c === "\n" ? "\\n" : "\\u" + c.charCodeAt(0).toString(16).padStart(4, "0"));
}

/** Matches an escape of JSON. Its group is set if that stands for a whole character beyond ASCII. */
const jsonEscape = /\\u(d[89ab][\da-f]{2}\\ud[c-f][\da-f]{2}|(?!00[0-7]|d[89a-f])[\da-f]{4})|\\./gi;

/** Replaces escapes such as \u00dc with their characters, if s begins like JSON. Python writes them for all but ASCII. */
export function unescapeJSON(s) {
  if (!/^\s*[{["]/.test(s)) return s;
  return s.replace(jsonEscape, (escape, code) => code ? JSON.parse(`"${escape.toLowerCase()}"`) : escape);
}

/** Removes the colour codes of a terminal. */
export const uncolour = (s = "") => s.replace(/\x1b(?:\[[\d;:]*[mK]|\(B)/g, "");

/** Sanitizes a file name: no directory, no leading dot. */
export function fileName(s) {
  return [...s.split(/[/\\]/).pop().replace(unseen, "_")].slice(-60).join("").replace(/^\.|^$/, "_");
}
