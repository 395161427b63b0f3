// The state that FakeClient keeps for each job, and for the snoozes of each kind.

import { now } from "./encoding.mjs";
import { WorkmanagerError } from "./errors.mjs";

/** @import { Buffer } from "node:buffer" */
/** @import { Job } from "./models.mjs" */
/** @import { JobWait, ListedStep } from "./node_steps.mjs" */
/** @import { submitQuery } from "./options.mjs" */
/** @import { LiveText } from "./texts.mjs" */

// A node's limits, which FakeClient enforces.
const MIN_SNOOZERS = 10; // the different jobs that must ask to snooze their kind before it stops
const COMPLETION_WINDOW = 60; // how long a completion keeps the snoozers of one other label from stopping the kind

/**
 * @typedef {object} FakeJob
 * @property {Job} job
 * @property {ReturnType<typeof submitQuery>} query
 * @property {Record<string, string> | undefined} headers
 * @property {Buffer} input
 * @property {Buffer} output
 * @property {number} retries
 * @property {number} failures Since the submission or the last call of retry.
 * @property {boolean} hasDelay Whether the first attempt was put off.
 * @property {string} [lastError] Set while a node would delay the retry.
 * @property {boolean} [wasRetried]
 * @property {LiveText} [text] What the latest attempt has emitted.
 * @property {AbortController} [controller] Cancels the latest attempt.
 * @property {Promise<void>} [running] The end of the latest attempt.
 * @property {ListedStep[]} steps
 * @property {Map<string, string>} answers The JSON, by name.
 * @property {Map<string | undefined, FakeJob>} children By key.
 * @property {JobWait & {deadline: number}} [wait] What the latest attempt has suspended the job for.
 */

/**
 * Returns a job and all its descendants.
 * @param {FakeJob} entry
 * @returns {FakeJob[]}
 */
export function familyOf(entry) {
  return [entry, ...entry.children.values().flatMap(familyOf)];
}

/**
 * Shows what a job that has just been snoozed waits for.
 * @param {FakeJob} entry
 */
export function describeWait({ job, wait }) {
  if (!wait) return;

  const children = Object.values(wait.children).reduce((sum, count) => sum + count, 0);
  job.waits_for = {};
  if (wait.answers.length > 0) job.waits_for.answers = wait.answers;
  if (children > 0) job.waits_for.children = children;
  if (wait.sleep) job.waits_for.sleep = true;
  if (wait.deadline < Infinity) job.waits_for.until = new Date(wait.deadline * 1000).toISOString();
}

/** @type {(job: Job) => boolean} Reports whether a job is open, or has failed and may be retried. */
export function mayRunAgain({ state, purged }) {
  return state !== "completed" && state !== "cancelled" && !purged;
}

/** @type {(entry: FakeJob, pattern: string) => string[]} Returns the matching steps and runs whose last outcome is a failure. */
export function failedCalls({ steps }, pattern) {
  const matcher = new RegExp(`^(step|run) ${pattern.split("*").map(RegExp.escape).join(".*")}$`, "s");
  const outcomes = steps.filter(({ name, type }) => type !== "started" && matcher.test(name));
  const latest = new Map(outcomes.map((step) => [step.name, step]));

  const isIncomplete = (/** @type {Job} */ child) => child.state !== "completed";
  const failures = latest.values().filter(({ type, value = "" }) => {
    return type === "children" ? JSON.parse(atob(value)).some(isIncomplete) : type === "failed";
  });
  return Array.from(failures, ({ name }) => name);
}

/**
 * Ends the snooze of a job that has any of the answers that it waits for, or all the children of any run.
 * @param {FakeJob} entry
 */
export function wakeIfDue({ job, wait, answers, children }) {
  if (!wait) return;

  const openKeys = [...children.keys()].filter((key) => !children.get(key)?.job.finished_at);
  const hasEndedRun = Object.keys(wait.children).some((run) => !openKeys.some((key) => key?.startsWith(run)));
  if (hasEndedRun || wait.answers.some((name) => answers.has(name))) endSnooze(job);
}

/** @param {Job} job */
export function endSnooze(job) {
  delete job.delayed;
  delete job.waits_for;
}

/** The jobs of a kind that have asked to snooze it since one completed. It follows jobs/kindsnooze.go. */
export class RecentSnoozers {
  /** @type {string[]} */
  #latest = [];
  #label = ""; // that all of them share
  #completedLabel;
  #completedAt;

  /** @param {Job} [completed] The job that has just completed. */
  constructor(completed) {
    this.#completedLabel = completed?.labels?.[0];
    this.#completedAt = completed ? now() : -Infinity;
  }

  /**
   * Records that a job has asked, and reports whether the kind must stop.
   * @param {Job} job
   */
  add(job) {
    const label = job.labels?.[0] ?? "";
    const isShared = this.#latest.length === 0 || label === this.#label;
    this.#label = isShared ? label : "";

    this.#latest = [...this.#latest.filter((id) => id !== job.id), job.id];
    if (this.#latest.length < MIN_SNOOZERS) return false;
    this.#latest.shift();

    const isOneOtherLabel = this.#label !== "" && this.#label !== this.#completedLabel;
    return !isOneOtherLabel || now() >= this.#completedAt + COMPLETION_WINDOW;
  }
}

/**
 * Refuses a submit by the handler of a job that was purged, or that was cancelled and has the same group.
 * @param {Job} parent
 * @param {string} [group]
 */
export function checkParent(parent, group) {
  if (parent.purged) throw new WorkmanagerError(`job ${parent.id} was purged, so its handler can submit no more jobs`, 410, "parent_ended");
  if (parent.state === "cancelled" && group && group === parent.group) {
    throw new WorkmanagerError(`job ${parent.id} was cancelled, so it can add no job to its group`, 410, "parent_ended");
  }
}
