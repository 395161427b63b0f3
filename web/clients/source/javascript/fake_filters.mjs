// Decides which jobs of a FakeClient match a filter.

/** @import { FakeJob } from "./fake_jobs.mjs" */
/** @import { FilterParams } from "./options.mjs" */

/**
 * @param {FakeJob} entry
 * @param {FilterParams} params
 * @param {number} since
 * @param {boolean} isHeld
 */
export function matchesFilter(entry, params, since, isHeld) {
  const { job } = entry;
  if (job.purged) return Object.keys(params).length === 0;

  const name = String(job.name ?? "");
  const isUnanswered = job.waits_for?.answers !== undefined && !job.waits_for.sleep;
  const error = (params.state === "retrying" ? entry.lastError : job.error) ?? "";
  /** @type {Record<string, (value: string) => boolean>} */
  const conditions = {
    state: (state) => (state === "unanswered" ? isUnanswered : state === job.state || state === waitingState(entry, isHeld)),
    kind: (kind) => kind === job.kind,
    group: (group) => group === job.group,
    label: (label) => label === job.labels?.[0],
    owner: () => false,
    run: () => false,
    name: (text) => text === name,
    q: (text) => lowerASCII(name).startsWith(lowerASCII(text)) || (text.length >= 4 && job.id.startsWith(text.toLowerCase())),
    error: (text) => lowerASCII(error).includes(lowerASCII(text)),
    since: () => Date.parse(job.created_at) >= since,
  };
  return Object.entries(params).every(([param, value]) => conditions[param](value));
}

/**
 * Returns which of WAITING_STATES a job would have at a node, if any.
 * @param {FakeJob} entry
 * @param {boolean} isHeld
 */
export function waitingState(entry, isHeld) {
  if (entry.job.state !== "queued") return undefined;
  if (entry.job.delayed) return "snoozed";
  if (entry.lastError) return "retrying";
  if (entry.hasDelay && entry.job.attempts === 0) return "scheduled";
  return isHeld ? "held" : undefined;
}

/** @param {string} text */
function lowerASCII(text) {
  return text.replace(/[A-Z]+/g, (letters) => letters.toLowerCase());
}
