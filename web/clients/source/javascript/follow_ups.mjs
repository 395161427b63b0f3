// Marks an attempt's first submits as follow-ups, which a node accepts a little beyond its limits.

import { AsyncLocalStorage } from "node:async_hooks";

const MAX_FOLLOW_UPS = 10; // a handler that submits more is a producer, and must leave the margin to the others

export const FOLLOW_UP = { "Workmanager-Follow-Up": "true" };

// Before Node.js 24, an active store adds about 0.5 µs to each await in the process.
/** @type {AsyncLocalStorage<{left: number}>} How many more follow-ups the current attempt may submit. */
const followUps = new AsyncLocalStorage();

/**
 * Calls a handler, which may submit follow-ups until it has finished.
 * @param {() => unknown} handler
 */
export async function withFollowUps(handler) {
  const allowance = { left: MAX_FOLLOW_UPS };
  try {
    return await followUps.run(allowance, handler);
  } finally {
    allowance.left = 0; // a timer or a connection may keep the handler's context
  }
}

/** Counts a job that the caller submits, and reports whether it is a follow-up. */
export function takeFollowUp() {
  const allowance = followUps.getStore();
  if (!allowance?.left) return false;
  allowance.left--;
  return true;
}
