// Shares one listener among all who wait for a process signal or an AbortSignal.

import process from "node:process";

/**
 * Serves any number of subscribers with one listener. Node.js warns of a process signal that has more than ten,
 * and searches all the listeners of an AbortSignal to add one.
 */
class SharedListener {
  /** @type {Set<() => void>} */
  #subscribers = new Set();
  #add;
  #remove;
  #listener = () => {
    for (const subscriber of this.#subscribers) subscriber();
  };

  /**
   * @param {(listener: () => void) => void} add Called for the first subscriber.
   * @param {(listener: () => void) => void} remove Called after the last.
   */
  constructor(add, remove) {
    this.#add = add;
    this.#remove = remove;
  }

  /** @param {() => void} subscriber */
  subscribe(subscriber) {
    if (this.#subscribers.size === 0) this.#add(this.#listener);
    this.#subscribers.add(subscriber);
  }

  /** @param {() => void} subscriber */
  unsubscribe(subscriber) {
    this.#subscribers.delete(subscriber);
    if (this.#subscribers.size === 0) this.#remove(this.#listener);
  }
}

export const stopSignals = new SharedListener(
  (listener) => process.on("SIGINT", listener).on("SIGTERM", listener),
  (listener) => process.off("SIGINT", listener).off("SIGTERM", listener),
);

/** @type {WeakMap<AbortSignal, SharedListener>} */
const abortListeners = new WeakMap();

/**
 * Calls action with a new signal that follows the caller's, which many calls may share.
 * @template T
 * @param {AbortSignal | undefined} signal
 * @param {(signal: AbortSignal | undefined) => Promise<T>} action
 */
export async function withOwnSignal(signal, action) {
  if (!signal) return action(undefined);
  signal.throwIfAborted();
  let shared = abortListeners.get(signal);
  if (!shared) {
    shared = new SharedListener(
      (listener) => signal.addEventListener("abort", listener),
      (listener) => signal.removeEventListener("abort", listener),
    );
    abortListeners.set(signal, shared);
  }
  const controller = new AbortController();
  const abort = () => controller.abort(signal.reason);
  shared.subscribe(abort);
  try {
    return await action(controller.signal);
  } finally {
    shared.unsubscribe(abort);
  }
}
