// A job's saved steps. The Go and Python clients store them in the same form.

import { Buffer } from "node:buffer";

import { property, Retry, Snooze } from "./errors.mjs";

/** @import { StepStore } from "./node_steps.mjs" */

/**
 * @typedef {object} SavedStep
 * @property {string} id
 * @property {string} name
 * @property {string} type
 * @property {Buffer} [value] A large value is absent until it is read.
 * @property {number} position In the chain.
 * @property {boolean} [isFinal] A handler has acted on this failure, so its step is never repeated.
 */

/** A job's saved steps, as far as one attempt has read or written them. */
export class StepChain {
  /** @type {Map<string, SavedStep>} The value or the failure of each call, by name. */
  outcomes = new Map();
  /** @type {Set<string>} The calls whose failure was voided, and that have not started again. */
  voided = new Set();
  /** @type {Map<string, SavedStep>} The deadline of each wait, and the hash of each run. */
  #started = new Map();
  /** @type {string | undefined} The ID of the last step. */
  #last;
  #length = 0;
  /** @type {Promise<void> | undefined} */
  #loading;
  /** @type {Promise<unknown>} The last append, for which the next one waits. */
  #appending = Promise.resolve();
  #job;
  #store;
  #persist;
  #decide;

  /**
   * @param {string} job
   * @param {StepStore} store
   * @param {<T>(request: () => Promise<T>) => Promise<T>} persist Makes each request.
   * @param {(outcome: Error) => never} decide Ends the attempt.
   */
  constructor(job, store, persist, decide) {
    this.#job = job;
    this.#store = store;
    this.#persist = persist;
    this.#decide = decide;
  }

  /** Reads the steps of earlier attempts, once. */
  load() {
    return (this.#loading ??= this.#readOn());
  }

  /** @param {SavedStep} step */
  async value(step) {
    return (step.value ??= await this.#persist(() => this.#store.readValue(this.#job, step.id)));
  }

  /**
   * Saves a step unless its name has one, and returns the stored step. That is another attempt's if it came first.
   * @param {string} name
   * @param {string} type
   * @param {Buffer | string} value
   */
  async save(name, type, value) {
    const byName = type === "started" ? this.#started : this.outcomes;
    await this.append(name, type, value, () => byName.has(name));
    return /** @type {SavedStep} */ (byName.get(name));
  }

  /**
   * Records that the handler acts on a failure, as a step of the type "started" after it.
   * @param {SavedStep} failure
   */
  async makeFinal(failure) {
    await this.append(failure.name, "started", "null", () => !this.#isVoidable(failure));
    if (!failure.isFinal) this.#decide(new Snooze(0)); // another attempt has voided it
  }

  /**
   * Records that the next attempt repeats the steps of these failures, except those that are final.
   * @param {SavedStep[]} failures
   */
  async voidFailures(failures) {
    for (;;) {
      const voidable = failures.filter((failure) => this.#isVoidable(failure));
      if (voidable.length === 0) return;

      const isOutdated = () => !voidable.every((failure) => this.#isVoidable(failure));
      await this.append("retry", "retry", JSON.stringify(voidable.map(({ name }) => name)), isOutdated);
    }
  }

  /** @param {SavedStep} failure */
  #isVoidable(failure) {
    return !failure.isFinal && this.outcomes.get(failure.name) === failure;
  }

  /**
   * Adds a step after the last one, which another attempt may have written.
   * @param {string} name
   * @param {string} type
   * @param {Buffer | string} content
   * @param {() => boolean} isNeedless Asked before each try, since the other attempt's steps may change that.
   */
  append(name, type, content, isNeedless) {
    const value = Buffer.from(content);
    const appended = this.#appending.then(async () => {
      while (!isNeedless()) {
        const after = this.#last;
        const id = await this.#persist(() => unless("conflict", this.#store.storeStep(this.#job, after, name, type, value)));
        if (id) return this.#apply({ id, name, type, value, position: this.#length++ });

        await this.#readOn();
        if (this.#last === after) this.#decide(new Retry(`the node refuses ${name}, but has no other in its place`, 1));
      }
    });
    this.#appending = appended.catch(() => {});
    return appended;
  }

  async #readOn() {
    let page;
    do {
      page = await this.#persist(() => this.#store.readSteps(this.#job, this.#last));
      if (page.ended) this.#decide(new Snooze(0));

      for (const { id, name, type, bytes, value = "" } of page.steps) {
        const isLarge = bytes > 0 && value === "";
        await this.#apply({ id, name, type, value: isLarge ? undefined : Buffer.from(value, "base64"), position: this.#length++ });
      }
    } while (page.more);
  }

  /** @param {SavedStep} step */
  async #apply(step) {
    const { name, type } = step;
    const outcome = this.outcomes.get(name);
    if (type === "retry") {
      for (const failed of JSON.parse(String(await this.value(step)))) {
        this.outcomes.delete(failed);
        this.voided.add(failed);
      }
    } else if (type === "started") {
      if (!this.#started.has(name)) this.#started.set(name, step);
      if (outcome) outcome.isFinal = true;
      this.voided.delete(name);
    } else if (!outcome) {
      this.outcomes.set(name, step);
    }
    this.#last = step.id;
  }
}

/**
 * Returns a request's result, or undefined if it fails with the given code.
 * @template T
 * @param {string} code
 * @param {Promise<T>} request
 */
export function unless(code, request) {
  return request.catch((error) => (property(error, "code") === code ? undefined : Promise.reject(error)));
}
