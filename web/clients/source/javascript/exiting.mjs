// Ends the process, or warns, if it outlives the workers that a signal has stopped.

import process from "node:process";

import { jobLabel } from "./errors.mjs";

/** @import { Lease } from "./leasing.mjs" */

const EXIT_TIMEOUT = 2; // a process that outlives its signalled workers by this long gets a warning

/** @type {Set<object>} */
export const activeWorkers = new Set();
/** @type {NodeJS.Timeout | undefined} */
let exitTimer;
/** @type {Set<Lease>} The jobs that were released after a signal, while their handlers still run. */
export const abandoned = new Set();

/**
 * Warns if the process outlives the last of its workers, which a signal has stopped.
 * @param {(message: string) => void} warn
 */
export function warnUnlessExiting(warn) {
  clearTimeout(exitTimer);
  exitTimer = setTimeout(() => {
    if (activeWorkers.size > 0) return;
    warn("a signal stopped work(), but the process is still running; exit when work() returns, or pass signals: false");
  }, EXIT_TIMEOUT * 1000).unref();
}

/**
 * Ends the process after a delay, if it then runs an abandoned handler and no worker.
 * @param {number} delay
 * @param {(message: string) => void} warn
 */
export function exitIfAbandoned(delay, warn) {
  setTimeout(() => {
    if (activeWorkers.size > 0 || abandoned.size === 0) return;
    for (const { job } of abandoned) {
      warn(`${jobLabel(job)}: exiting, since the handler ignores job.signal; in a server, pass signals: false`);
    }
    process.exit();
  }, Math.max(delay, 0) * 1000).unref();
}
