// Counts a worker's stop signals, and decides which failures a stop has caused.

import { setImmediate as nextTurn } from "node:timers/promises";

import { now, sleep } from "./encoding.mjs";
import { causeChain, Permanent, property, Snooze } from "./errors.mjs";
import { stopSignals } from "./signals.mjs";

const SAME_STOP = 1; // a signal or a failure this close to a signal belongs to it
const STOP_POLL = 0.025;

// A shell exits with 130 or 143 if one of these signals ends its command, and ffmpeg and ssh exit with 255.
/** @type {unknown[]} */
const INTERRUPTED_EXITS = ["SIGINT", "SIGTERM", 130, 143, 255];

/**
 * Reports whether an error of node:child_process, execa or zx says that SIGINT or SIGTERM has ended a child.
 * @param {unknown} error
 */
function isInterruptedChild(error) {
  const isChild = ["signal", "exitCode"].some((name) => property(error, name) !== undefined);
  return isChild && ["signal", "exitCode", "status", "code"].some((name) => INTERRUPTED_EXITS.includes(property(error, name)));
}

/**
 * Waits a moment for a stop if a signal has ended a child, which may get that before the worker does.
 * @type {(error: unknown, isStopping: () => unknown) => Promise<void>}
 */
export async function awaitStopOfChild(error, isStopping) {
  if (!causeChain(error).some(isInterruptedChild)) return;

  const deadline = now() + SAME_STOP;
  while (!isStopping() && now() < deadline) await sleep(STOP_POLL);
  await nextTurn(); // after a blocked event loop, timers run before the signal is read
}

/** What a worker knows of its stop. */
export class Stop {
  /** The number of signals, without those that a launcher has repeated. */
  signals = 0;
  #signalledAt = -Infinity;
  #config;
  #isStopping;
  /** @type {Set<(value?: unknown) => void>} Each ends the wait of a failure for a stop, oldest first. */
  #waits = new Set();

  /**
   * @param {{signals: boolean, concurrency: number}} config
   * @param {() => boolean} isStopping
   */
  constructor(config, isStopping) {
    this.#config = config;
    this.#isStopping = isStopping;
  }

  #countSignal = () => {
    if (now() < this.#signalledAt + SAME_STOP) return;
    this.#signalledAt = now();
    this.signals++;
  };

  listen() {
    if (this.#config.signals) stopSignals.subscribe(this.#countSignal);
  }

  /** Gives the signals back to the process, once a repeat of the last one can no longer arrive and kill it. */
  close() {
    const unsubscribe = () => stopSignals.unsubscribe(this.#countSignal);
    const delay = this.#signalledAt + SAME_STOP - now();
    if (delay > 0) setTimeout(unsubscribe, delay * 1000).unref();
    else unsubscribe();
  }

  /** Returns the number of failures that wait for a stop. */
  waitingFailures() {
    return this.#waits.size;
  }

  /** Ends the wait of all failures, because the worker is stopping. */
  endWaits() {
    for (const endWait of this.#waits) endWait();
  }

  /**
   * Reports whether the stop has probably caused a handler's failure, as when systemd signals all processes.
   * A child may get the signal before the worker does, so the answer can take a second.
   * @param {unknown} error
   * @param {number} failedAt
   */
  async hasCaused(error, failedAt) {
    const isChild = causeChain(error).some(isInterruptedChild);
    const isDeliberate = error instanceof Permanent || error instanceof Snooze;
    if (!isChild && (isDeliberate || !this.#config.signals)) return false;

    if (!this.#isStopping()) await this.#waitUntil(failedAt + SAME_STOP);
    return isChild ? this.#isStopping() : failedAt < this.#signalledAt + SAME_STOP;
  }

  /**
   * Waits for a stop. A signal fails at most one job for each slot, so further failures end the oldest waits: the
   * nodes must soon learn of a worker that fails every job.
   * @param {number} deadline
   */
  async #waitUntil(deadline) {
    if (this.#waits.size === this.#config.concurrency) {
      const [endOldest] = this.#waits;
      this.#waits.delete(endOldest);
      endOldest();
    }

    const { promise, resolve } = Promise.withResolvers();
    const timeout = setTimeout(resolve, Math.max(deadline - now(), 0) * 1000);
    this.#waits.add(resolve);
    await promise;
    this.#waits.delete(resolve);
    clearTimeout(timeout);

    await nextTurn(); // after a blocked event loop, timers run before the signal is read
  }
}
