// Gives calls their outcomes in the order of the chain, so that a race keeps its winner in a replay.

import { setImmediate as nextTurn } from "node:timers/promises";

import { sleep } from "./encoding.mjs";

const READ_POLL = 0.001; // for a call that reads its saved outcome

export class Turns {
  /** @type {Set<string>} The running calls that have not reached their function or their turn. */
  expected = new Set();
  /** @type {{position: number, resolve: (value?: unknown) => void}[]} By position. */
  #queue = [];
  #outcomes;

  /** @param {Map<string, unknown>} outcomes The saved ones, by name. */
  constructor(outcomes) {
    this.#outcomes = outcomes;
  }

  /** @type {(outcome: {name: string, position: number}) => Promise<unknown>} Waits until the handler has got the earlier ones. */
  take({ name, position }) {
    this.expected.delete(name);
    const { promise, resolve } = Promise.withResolvers();
    const index = this.#queue.findLastIndex((turn) => turn.position < position) + 1;
    this.#queue.splice(index, 0, { position, resolve });
    if (this.#queue.length === 1) this.#give();
    return promise;
  }

  /** Wakes one call in each turn of the event loop, but none while a call still reads its outcome. */
  async #give() {
    while (this.#queue.length > 0) {
      await nextTurn();
      if (this.expected.isDisjointFrom(this.#outcomes)) this.#queue.shift()?.resolve();
      else await sleep(READ_POLL);
    }
  }
}
