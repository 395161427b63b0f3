// Validates options and filters against a node's limits, and prepares them for a request.

import { Buffer } from "node:buffer";
import { inspect, types } from "node:util";

import { parseDelay, signedSeconds, timestamp } from "./encoding.mjs";
import { describe, duration, invalid, property, rejectEmptyTime } from "./errors.mjs";
import { encode } from "./values.mjs";

/** @import { Outcome } from "./execution.mjs" */
/** @import { Duration, Filter, Job, Limit, LimitOptions, RescheduleOptions, ScheduleOptions, SubmitOptions } from "./models.mjs" */

// A node's limits, which FakeClient enforces.
export const DAY = 86400;
export const MAX_DELAY = 366 * DAY;
/** @type {Record<string, number[]>} */
const DURATION_RANGES = { timeout: [0, 30 * DAY], delay: [0, MAX_DELAY], max_backoff: [0.001, DAY], catch_up: [0, MAX_DELAY] };
const MAX_INTEGERS = { priority: 9, retries: 100 };
const MAX_CONCURRENCY = 1_000_000;
const MAX_ACTION_JOBS = 10_000;
export const MAX_TEXT_BYTES = 255;
const MAX_HEADERS_BYTES = 2 << 10; // of all names and values
const MAX_ARGS_BYTES = 64 << 10;
const MAX_SCHEDULE_BYTES = 4 << 10; // for the input, and again for the arguments
const CRON_SHAPE = /^(([\w*?,/-]+\s+){4}[\w*?,/-]+|@(hourly|daily|midnight|weekly|monthly|yearly|annually))$/i;

/** @type {Record<keyof Filter, string>} The API's name of each filter. */
const FILTERS = {
  state: "state",
  kind: "kind",
  group: "group",
  label: "label",
  owner: "owner",
  run: "run",
  name: "name",
  search: "q",
  error: "error",
  errorKey: "error_key",
  since: "since",
};

/** @typedef {{delay?: string, run_at?: string, redo?: string}} ActionParams A reschedule's new start, or the steps that a retry repeats. */

/** @typedef {Record<string, any>} FilterParams A Filter with the API's names and values. */

/** Provides the headers of a client's submits. It warns once of each cause of their loss, and again after a success. */
export class HeaderSource {
  #provide;
  #warn;
  /** @type {Set<"failed" | "invalid">} */
  #warned = new Set();

  /**
   * @param {(() => unknown) | undefined} provide
   * @param {(message: string) => void} warn
   */
  constructor(provide, warn) {
    checkCallback("headers", provide);
    this.#provide = provide;
    this.#warn = warn;
  }

  /**
   * Returns the headers of one submit, or undefined for none. It throws only if the explicit ones are invalid.
   * @param {unknown} explicit
   */
  collect(explicit) {
    const own = checkHeaders(explicit);
    if (!this.#provide) return own;
    let provided;
    try {
      provided = this.#provide.call(undefined);
    } catch (error) {
      this.#warnOnce("failed", `the headers function failed, so jobs are submitted without its headers: ${describe(error)}`);
      return own;
    }
    if (types.isPromise(provided)) provided.catch(() => {}); // an unhandled rejection would end the process
    try {
      const merged = checkHeaders(provided, own);
      this.#warned.delete("failed");
      this.#warned.delete("invalid");
      return merged;
    } catch (error) {
      this.#warnOnce("invalid", `the headers function returned an invalid result, so jobs are submitted without it: ${property(error, "message")}`);
      return own;
    }
  }

  /**
   * @param {"failed" | "invalid"} cause
   * @param {string} message
   */
  #warnOnce(cause, message) {
    if (this.#warned.has(cause)) return;
    this.#warned.add(cause);
    this.#warn(message);
  }
}

/**
 * Returns a copy of a job's headers, or undefined for none. It throws as a node does, and quotes no value.
 * @param {unknown} headers
 * @param {Record<string, string>} [overrides] Valid headers, which are added.
 * @returns {Record<string, string> | undefined}
 */
function checkHeaders(headers, overrides) {
  if (headers === undefined || headers === null) return overrides;
  const type = Object.prototype.toString.call(headers).slice("[object ".length, -1);
  if (type !== "Object") throw invalid(`headers: must be a plain object of strings, not of type ${type}`);
  const entries = Object.entries({ ...headers, ...overrides }).filter(([, value]) => value !== undefined);
  for (const [name, value] of entries) {
    if (name === "") throw invalid("headers: a name is empty");
    if (typeof value !== "string") throw invalid(`headers: the value of ${inspect(name)} is not a string`);
    if (/\p{Surrogate}/u.test(`${name} ${value}`)) throw invalid(`headers: ${inspect(name)} or its value is not valid Unicode`);
  }
  checkSize("headers", entries.flat().join(""), MAX_HEADERS_BYTES);
  return entries.length > 0 ? Object.fromEntries(entries) : undefined;
}

/**
 * Reports whether the target of an action is a filter, and not a job, its ID or a list.
 * @param {unknown} target
 */
export function isFilter(target) {
  return typeof target === "object" && target !== null && !("id" in target) && !Array.isArray(target);
}

/**
 * Returns the distinct IDs of an action's list.
 * @param {(Job | string)[]} jobs
 */
export function listedIDs(jobs) {
  const ids = Array.from(jobs, (job) => (typeof job === "string" ? job : job?.id));
  if (ids.some((id) => typeof id !== "string")) throw new TypeError("each element of the list must be a job, or its ID as a string");
  if (ids.length > MAX_ACTION_JOBS) throw invalid(`a list can have at most ${MAX_ACTION_JOBS} jobs, not ${ids.length}; use a filter`);
  return [...new Set(ids)];
}

/**
 * @param {Record<string, any>} filter
 * @returns {FilterParams}
 */
export function filterParams(filter) {
  /** @type {FilterParams} */
  const params = {};
  for (const [name, value] of Object.entries(filter)) {
    if (!Object.hasOwn(FILTERS, name)) throw new TypeError(`unknown filter "${name}"; the filters are ${Object.keys(FILTERS).join(", ")}`);
    const values = [value].flat();
    if (name !== "since") values.forEach((item) => checkText(name, item));
    // Omitting an empty value would select more jobs.
    if (values.length === 0 || values.some((item) => String(item ?? "") === "")) {
      throw new TypeError(`the filter ${name} is ${inspect(value)}; give a value, or omit the filter`);
    }

    const param = FILTERS[/** @type {keyof Filter} */ (name)];
    if (name === "errorKey") params[param] = values.map(String);
    else if (Array.isArray(value)) throw new TypeError(`the filter ${name} takes one value, not ${inspect(value)}`);
    else if (name === "since") params[param] = duration(timestamp(value));
    else params[param] = String(value);
  }
  return params;
}

/**
 * Returns the options in the one form that a single request, a batch and FakeClient use. An invalid value becomes text.
 * @param {SubmitOptions} options
 */
export function submitQuery(options) {
  const { name, label, args, priority, retries, timeout, delay, runAt, maxBackoff, group, unique, parallel, ack, ...rest } = options;
  // These two go in request headers.
  delete rest.key;
  delete rest.headers;
  rejectUnknown(rest);
  for (const [option, value] of Object.entries({ key: options.key, name, label, group })) checkText(option, value);
  rejectFalse("group", group);
  checkArgs(args);
  return {
    name: optionText(name),
    label: optionText(label),
    arg: [args ?? []].flat().map(wellFormedText),
    priority: wholeNumber(priority),
    retries: wholeNumber(retries),
    timeout: optionText(duration(timeout)),
    delay: optionText(duration(signedSeconds(delay) <= 0 ? 0 : delay)),
    run_at: optionText(timestamp(runAt)),
    max_backoff: optionText(duration(maxBackoff)),
    group: optionText(group),
    unique: unique ? true : undefined,
    parallel: parallel ? true : undefined,
    ack,
  };
}

/** @param {SubmitOptions} options */
export function submitKey({ key }) {
  if (key === undefined || key === null) return undefined;
  rejectFalse("key", key);

  const text = wellFormedText(key).replace(/^[ \t]+|[ \t]+$/g, ""); // HTTP trims a header
  if (text === "") throw invalid(`key: ${inspect(key)} is empty; give a value, or omit it`);
  return text;
}

/**
 * Throws if a key or group is false or NaN. As text, unrelated jobs would share it.
 * @param {string} name
 * @param {unknown} value
 */
function rejectFalse(name, value) {
  if (value === false || Number.isNaN(value)) throw invalid(`${name}: ${value} is empty; give a value, or omit it`);
}

/** @param {unknown} args */
function checkArgs(args) {
  for (const arg of [args ?? []].flat()) {
    if (arg === undefined || arg === null) throw new TypeError(`an element of args must be a string, not ${arg}`);
    checkText("an element of args", arg);
  }
}

/** @param {unknown} value */
function optionText(value) {
  return value === undefined || value === null ? undefined : wellFormedText(value);
}

/** @param {unknown} value */
function wellFormedText(value) {
  return String(value).replace(/\p{Surrogate}/gu, "\ufffd");
}

/**
 * Returns a value as a whole number, or else as text. A node accepts 3.0, but not 3.000, which may mean 3000.
 * @param {unknown} value
 */
function wholeNumber(value) {
  const text = optionText(value)?.trim();
  if (!text || /[^\d.e+-]|[1-9]0*\.000$/i.test(text)) return text;
  return Number.isInteger(Number(text)) ? Number(text) : text;
}

/** @param {RescheduleOptions} [options] */
export function rescheduleQuery(options = {}) {
  if (typeof options !== "object" || options instanceof Date) {
    throw new TypeError("reschedule takes its time as an option, such as { delay: 60 } or { runAt: date }");
  }
  const { delay, runAt, ...unknown } = options;
  rejectUnknown(unknown);
  rejectEmptyTime({ delay, runAt });
  return { delay: duration(delay), run_at: timestamp(runAt) };
}

/**
 * Returns the body of a request that sets a schedule.
 * @param {Omit<ScheduleOptions, "owner">} options
 */
export async function scheduleSpec({ cron, zone = "UTC", catchUp, overlap, kind, data, label, args, priority, retries, timeout, maxBackoff, ...unknown }) {
  rejectUnknown(unknown);
  checkText("label", label);
  checkArgs(args);
  const input = await encode(data);
  return {
    cron,
    zone,
    catch_up: duration(catchUp),
    overlap,
    kind,
    data: input.body.toString("base64"),
    label,
    args,
    priority,
    retries,
    timeout: timeout === undefined ? undefined : parseDelay(timeout, "timeout"),
    max_backoff: duration(maxBackoff),
  };
}

/**
 * Returns the given options of setLimit, under the API's names. It checks only the shape of the rate.
 * @param {LimitOptions} options
 * @returns {Limit}
 */
export function limitChanges({ concurrency, perLabel, rate, fair, ...unknown }) {
  rejectUnknown(unknown);
  checkRange("concurrency", concurrency ?? 0, MAX_CONCURRENCY); // JSON would turn NaN into null, which removes a limit
  checkRange("perLabel", perLabel ?? 0, MAX_CONCURRENCY);
  if (!/^([1-9]\d*\/.+)?$/.test(rate ?? "")) throw invalid(`rate: ${inspect(rate)} is not COUNT/PERIOD; example: 100/1m`);

  const entries = Object.entries({ concurrency, per_label: perLabel, rate, fair });
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined && value !== null));
}

/**
 * Returns the limits that are set, without a kind's defaults.
 * @param {Limit} limit
 * @returns {Limit}
 */
export function limitsInEffect({ concurrency, per_label, rate, fair }) {
  return Object.fromEntries(Object.entries({ concurrency, per_label, rate, fair }).filter(([, value]) => value));
}

/**
 * Returns the outcome, or the failure that a worker reports after a node has rejected the outcome's delay.
 * @param {Outcome} outcome
 * @returns {Outcome}
 */
export function rejectInvalidDelay(outcome) {
  try {
    if (outcome.retry_after) parseDelay(outcome.retry_after);
    return outcome;
  } catch (rejection) {
    return { error: `the result was rejected: ${property(rejection, "message")}` };
  }
}

/**
 * Throws as a node does if an option of a job or a schedule is invalid.
 * @param {Record<string, any>} options As they are sent, with the API's names.
 */
export function checkOptions(options) {
  const given = Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined && value !== null));
  for (const [name, max] of Object.entries(MAX_INTEGERS)) {
    if (name in given) checkRange(name, given[name], max);
  }
  for (const name of Object.keys(DURATION_RANGES)) {
    if (name in given) checkDuration(name, given[name]);
  }
  for (const name of ["name", "label", "group"]) checkSize(name, String(given[name] ?? ""), MAX_TEXT_BYTES);
  const args = [given.args ?? []].flat();
  if (args.some((arg) => String(arg).includes("\0"))) throw invalid("args: an argument has a zero byte; send binary data as the input");
  checkSize("args", args.join(" "), MAX_ARGS_BYTES);
  if ("delay" in given && "run_at" in given) throw invalid("delay: give delay or run_at, not both");
  if ("run_at" in given) checkRunAt(String(given.run_at));
  if (!["both", "local"].includes(given.ack ?? "both")) throw invalid(`ack: ${inspect(given.ack)} is not local or both`);
}

/**
 * Throws as a node does if a schedule is invalid. It checks only the shape of the cron expression and the zone.
 * @param {string} name
 * @param {Awaited<ReturnType<typeof scheduleSpec>>} spec
 */
export function checkSchedule(name, spec) {
  if (!/^\w[\w.+@:-]{0,99}$/.test(name ?? "")) throw invalid(`name: ${inspect(name)} is not 1 to 100 of A-Z a-z 0-9 . _ + @ : -; example: nightly`);
  if (!CRON_SHAPE.test(String(spec.cron).trim())) {
    throw invalid(`cron: ${inspect(spec.cron)} is not five fields or a shorthand such as @daily; example: "30 2 * * *"`);
  }
  if (hasAmbiguousWeekdays(String(spec.cron))) {
    throw invalid(`cron: Quartz and EventBridge number the weekdays of ${inspect(spec.cron)} differently; write their names`);
  }
  if (!/^[A-Z][\w+-]*(\/[\w+-]+)*$/.test(spec.zone || "UTC") || spec.zone === "Local") {
    throw invalid(`zone: ${inspect(spec.zone)} is not an IANA time zone; example: Europe/Berlin`);
  }
  checkKind(spec.kind);
  checkOptions(spec);
  // Unlike the query of a submit, JSON has types.
  for (const [member, value] of Object.entries({ priority: spec.priority, retries: spec.retries })) {
    if (typeof (value ?? 0) !== "number") throw invalid(`${member}: ${inspect(value)} is not a number`);
  }
  const args = spec.args ?? [];
  if (!Array.isArray(args) || args.some((arg) => typeof arg !== "string")) throw invalid("args: is not a list of strings");
  checkSize("args", `${args.join(" ")} `, MAX_SCHEDULE_BYTES);
  checkSize("data", Buffer.from(spec.data, "base64"), MAX_SCHEDULE_BYTES);
}

/**
 * Reports whether an expression may count the days of the week from 1 for Sunday.
 * @param {string} cron
 */
function hasAmbiguousWeekdays(cron) {
  const [, , dayOfMonth, , weekdays = ""] = cron.trim().split(/\s+/);
  const days = weekdays.match(/(?<![/\d])\d+/g)?.map(Number);
  return dayOfMonth === "?" && days !== undefined && !days.includes(0);
}

/**
 * Returns the seconds of an option, or throws as a node does.
 * @param {string} name
 * @param {Duration} value
 */
export function checkDuration(name, value) {
  const [min, max] = DURATION_RANGES[name];
  let seconds = NaN;
  try {
    seconds = parseDelay(value);
  } catch {
    // NaN is in no range.
  }
  const hasInvalidDays = /([a-z].*|^\.\d+|\.)[dw]/.test(String(value)); // 1h1d, .5d or 1.d
  const isInRange = seconds >= min && seconds <= max;
  if (!isInRange || hasInvalidDays) throw invalid(`${name}: ${inspect(value)} is not a duration from ${min}s to ${max / DAY}d; example: 10m`);
  return seconds;
}

/** @param {string} text */
function checkRunAt(text) {
  const time = parseTime("run_at", text);
  if (time - Date.now() > MAX_DELAY * 1000) throw invalid(`run_at: ${inspect(text)} is more than ${MAX_DELAY / DAY} days ahead`);
}

/**
 * Returns the Unix milliseconds of a time in any form that a node accepts, or throws.
 * @param {string} name
 * @param {string} text
 */
function parseTime(name, text) {
  const match = /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?)(?:Z| ?([-+ ])(\d\d)(?::?(\d\d))?)$/i.exec(text.trim());
  const [, date, clock, sign, hours = "00", minutes = "00"] = match ?? [];
  const time = Date.parse(`${date}T${clock}${sign === "-" ? "-" : "+"}${hours}:${minutes}`);
  const isValid = !Number.isNaN(time) && new Date(date).toISOString().startsWith(date); // Date accepts February 30
  if (!isValid) throw invalid(`${name}: ${inspect(text)} is not an RFC 3339 time with a zone`);
  return time;
}

/**
 * Returns the Unix milliseconds of a time, a date, or a duration before now.
 * @param {string} text
 */
export function parseSince(text) {
  try {
    return Date.now() - parseDelay(text) * 1000;
  } catch {
    return parseTime("since", text.replace(/^\d{4}-\d\d-\d\d$/, "$&T00:00Z"));
  }
}

/**
 * Returns the seconds from now to a valid start.
 * @param {ActionParams} start
 */
export function startDelay({ delay, run_at }) {
  return run_at ? (parseTime("run_at", String(run_at)) - Date.now()) / 1000 : parseDelay(delay ?? 0);
}

/**
 * @param {string} name
 * @param {string | Buffer} value
 * @param {number} max
 */
function checkSize(name, value, max) {
  const bytes = Buffer.byteLength(value);
  if (bytes > max) throw invalid(`${name}: has ${bytes} bytes, at most ${max} are allowed`);
}

/**
 * Returns the fields of a job that describe its group.
 * @param {SubmitOptions} options
 * @returns {Pick<Job, "group" | "unique" | "parallel">}
 */
export function checkGrouping({ group, unique, parallel, key }) {
  if (unique && (parallel || submitKey({ key }))) throw invalid("unique: cannot be combined with parallel or a key");
  if (group === undefined || group === null) {
    if (unique || parallel) throw invalid(`${unique ? "unique" : "parallel"}: needs a group; example: acct-7`);
    return {};
  }
  const text = wellFormedText(group);
  if (!/^\P{Cc}+$/u.test(text)) throw invalid(`group: ${inspect(text)} is empty or has control characters; example: acct-7`);
  if (unique) return { group: text, unique: true };
  return parallel ? { group: text, parallel: true } : { group: text };
}

/**
 * Throws if an argument that is otherwise ignored has dryRun or expect, in any spelling. The caller relies on these
 * to prevent a change.
 * @param {any} options
 */
export function rejectGuards(options) {
  if (typeof options !== "object" || options === null) return;
  for (const name of ["dryRun", ...Object.keys(options)]) { // dryRun may be inherited
    const isDryRun = /^dry[-_]?run$/i.test(name) && options[name];
    const isLimit = /^expect$/i.test(name) && options[name] !== undefined && options[name] !== null;
    if (isDryRun || isLimit) throw new TypeError(`${name} is not supported here; to count jobs first, use a filter or a list, as in cancel([job], { dryRun: true })`);
  }
}

/**
 * Throws if an argument beside a job has a field of a filter, which the caller may take for a condition.
 * @param {any} options
 */
export function rejectFilter(options) {
  const name = Object.keys(options ?? {}).find((key) => Object.hasOwn(FILTERS, key));
  if (name !== undefined) throw new TypeError(`${name} cannot be combined with a job; give a job or a filter`);
}

/** @param {object} options The options that a function did not recognise. */
export function rejectUnknown(options) {
  const [name] = Object.keys(options);
  if (name !== undefined) throw new TypeError(`unknown option "${name}"`);
}

/**
 * @param {string} name
 * @param {unknown} value
 */
export function checkCallback(name, value) {
  const isAbsent = value === undefined || value === null;
  if (!isAbsent && typeof value !== "function") throw new TypeError(`${name} must be a function, not of type ${typeof value}`);
}

/**
 * Throws if a text option is an array, or an object without a string form of its own. As text, all such objects are equal.
 * @param {string} name
 * @param {unknown} value
 */
function checkText(name, value) {
  if (typeof value !== "object" || value === null) return;
  const hasOwnText = typeof value.toString === "function" && String(value) !== Object.prototype.toString.call(value);
  if (Array.isArray(value) || !hasOwnText) throw new TypeError(`${name} must be a string, not ${inspect(value)}; example: "acct-7"`);
}

/** @param {string} kind */
export function checkKind(kind) {
  if (!kind || typeof kind !== "string") throw new TypeError(`invalid kind: ${inspect(kind)}`);
  if (!/^[\w.+@-]{1,63}$/.test(kind)) throw invalid(`invalid kind ${inspect(kind)}; a kind has 1 to 63 of A-Z a-z 0-9 . _ + @ -`);
}

/**
 * Throws unless value is an integer from 0 to max, or the text of one.
 * @param {string} name
 * @param {unknown} value
 * @param {number} max
 */
function checkRange(name, value, max) {
  const number = wholeNumber(value);
  if (typeof number !== "number" || number < 0 || number > max) throw invalid(`${name}: ${value} is not from 0 to ${max}`);
}
