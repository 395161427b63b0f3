// Names a handler's job in its submits, and marks the first ones as follow-ups. A node accepts follow-ups a little beyond
// its limits, and refuses the submits of a job that was purged.

import { AsyncLocalStorage } from "node:async_hooks";

const MAX_FOLLOW_UPS = 10; // a handler that submits more is a producer, and must leave the margin to the others

/** @type {AsyncLocalStorage<{parent: string, left: number}>} The current attempt's job, and its remaining follow-ups. */
const followUps = new AsyncLocalStorage();

/**
 * Calls a job's handler, which may submit follow-ups until it has finished.
 * @param {string} parent The job's ID.
 * @param {() => unknown} handler
 */
export async function withFollowUps(parent, handler) {
  const allowance = { parent, left: MAX_FOLLOW_UPS };
  try {
    return await followUps.run(allowance, handler);
  } finally {
    allowance.parent = ""; // a timer or a connection may keep the handler's context
    allowance.left = 0;
  }
}

/** Counts a job that the caller submits, and reports whether it is a follow-up. */
export function takeFollowUp() {
  const allowance = followUps.getStore();
  if (!allowance?.left) return false;
  allowance.left--;
  return true;
}

/** Returns the ID of the job whose handler is the caller, or "". */
export function currentParent() {
  return followUps.getStore()?.parent ?? "";
}

/**
 * Returns the headers of a request that submits jobs with these parents.
 * @param {boolean} isFollowUp
 * @param {string[]} parents
 */
export function submitHeaders(isFollowUp, parents) {
  /** @type {Record<string, string>} */
  const headers = isFollowUp ? { "Workmanager-Follow-Up": "true" } : {};
  if (parents.some(Boolean)) headers["Workmanager-Parent"] = new Set(parents).size === 1 ? parents[0] : parents.join();
  return headers;
}
