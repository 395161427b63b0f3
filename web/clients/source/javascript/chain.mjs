// A job's saved steps. The Go and Python clients store them in the same form.

import { Buffer } from "node:buffer";

import { sleep } from "./encoding.mjs";
import { isOutage, jobLabel, Permanent, property, Retry, Snooze, truncate } from "./errors.mjs";
import { MAX_TEXT_BYTES } from "./options.mjs";

/** @import { Host } from "./execution.mjs" */
/** @import { Attempt } from "./models.mjs" */

/**
 * A stored step. A large value is absent until it is read. A failure is final if a later call may have compensated for it.
 * @typedef {{id: string, name: string, type: string, value?: Buffer, position: number, isFinal?: boolean}} SavedStep
 */

/** Ends a call of step, run or waitFor, and then the attempt. The handler never gets it. */
export class Unwind {
  /** @param {Error} [outcome] It replaces the handler's outcome. Absent if the call waits, or if that is decided. */
  constructor(outcome) {
    this.outcome = outcome;
  }
}

/** A job's saved steps, as far as one attempt has read or written them. */
export class StepChain {
  /** @type {Map<string, SavedStep>} The value or the failure of each call, by name. */
  outcomes = new Map();
  /** @type {Set<string>} The calls whose failure was voided, and that have not started again. */
  voided = new Set();
  /** @type {[step: string, attempt: number][]} The failed tries that were repeated, since their step was last voided. */
  tries = [];
  /** @type {Map<string, SavedStep>} The deadline of each wait, and the hash of each run. */
  #started = new Map();
  /** @type {SavedStep | undefined} */
  #last;
  /** @type {Promise<void> | undefined} */
  #loading;
  /** @type {Promise<unknown>} The last append, for which the next one waits. */
  #appending = Promise.resolve();
  #isOver;

  /**
   * @param {Attempt} job
   * @param {Host} host
   * @param {() => boolean} isOver Reports whether the attempt has ended or was cancelled.
   */
  constructor(job, host, isOver) {
    this.job = job;
    this.store = host.store;
    this.warn = (/** @type {string} */ message) => host.warn(`${jobLabel(job)}: ${message}`);
    this.#isOver = isOver;
  }

  /** Reads the steps of earlier attempts, once. */
  load() {
    return (this.#loading ??= this.#readOn());
  }

  /** @param {SavedStep} step */
  async value(step) {
    return (step.value ??= await this.persist(() => this.store.readValue(this.job.id, step.id)));
  }

  /**
   * Saves a call's outcome or start, and returns the stored one. That is another attempt's if it came first.
   * @type {(name: string, type: string, value: Buffer | string) => Promise<SavedStep>}
   */
  async save(name, type, value) {
    const byName = type === "started" ? this.#started : this.outcomes;
    await this.#append(name, type, () => (byName.has(name) ? undefined : value));
    return /** @type {SavedStep} */ (byName.get(name));
  }

  /** @type {(wait: string, deadline: number) => Promise<number>} Returns the first deadline that was saved. */
  async saveDeadline(wait, deadline) {
    const saved = await this.save(wait, "started", String(deadline));
    return Number(saved.value);
  }

  /** @type {(run: string, digest: string) => Promise<string>} Returns the ID with which the children's keys begin. */
  async saveInputsHash(run, digest) {
    const { id, value } = await this.save(run, "started", digest);
    if (String(value) === digest) return id;
    throw new Unwind(new Permanent(`${run}: the kind or inputs differ from an earlier attempt's; make them in a step`));
  }

  /** @type {(run: string, digest: string) => Promise<void>} */
  markChildrenRetried(run, digest) {
    return this.#append(run, "started", () => (this.voided.has(run) ? digest : undefined));
  }

  /** @param {SavedStep} failure */
  async markFinal(failure) {
    const isVoidable = () => !failure.isFinal && this.outcomes.get(failure.name) === failure;
    await this.#append(failure.name, "started", () => (isVoidable() ? "null" : undefined));
    if (!failure.isFinal) throw new Unwind(new Snooze(0)); // another attempt has voided it
  }

  /** @type {(step: string, error: string) => Promise<void>} Puts the error into the name, which a job's page shows. */
  saveTry(step, error) {
    const name = truncate(`try ${unprefixed(step)}: ${error}`.toWellFormed(), MAX_TEXT_BYTES);
    return this.#append(name, "failed", () => JSON.stringify([step, this.job.attempt]));
  }

  /** @type {(isFailedRun: (run: SavedStep) => boolean) => Promise<void>} Lets a later attempt repeat those that are not final. */
  voidFailures(isFailedRun) {
    return this.#append("retry", "retry", () => {
      const failures = [...this.outcomes.values()].filter((step) => step.type === "failed" || isFailedRun(step));
      const names = failures.filter(({ isFinal }) => !isFinal).map(({ name }) => name);
      return names.length > 0 ? JSON.stringify(names) : undefined;
    });
  }

  /**
   * Makes a request through any outage, for as long as the attempt lasts.
   * @type {<T>(request: () => Promise<T>) => Promise<T>}
   */
  async persist(request) {
    for (let isFirst = true; ; isFirst = false) {
      try {
        return await request();
      } catch (error) {
        if (!isOutage(error)) throw new Unwind(refusalOutcome(error));
        if (this.#isOver()) throw new Unwind(new Snooze(0));
        if (isFirst) this.warn(`cannot use the job's steps, retrying: ${property(error, "message")}`);
      }
      await sleep(1);
    }
  }

  /**
   * Adds a step, unless content returns undefined. It is called again after reading what another attempt has added.
   * @type {(name: string, type: string, content: () => Buffer | string | undefined) => Promise<void>}
   */
  #append(name, type, content) {
    const appended = this.#appending.then(async () => {
      for (let given = content(); given !== undefined; given = content()) {
        const value = Buffer.from(given);
        const last = this.#last;
        const stored = await this.persist(() => unless("conflict", this.store.storeStep(this.job.id, last?.id, name, type, value)));
        if (stored) return this.#apply(stored.id, name, type, value);

        await this.#readOn();
        if (this.#last === last) throw new Unwind(new Retry(`the node refuses ${name}, but has no other in its place`, 1));
      }
    });
    this.#appending = appended.catch(() => {});
    return appended;
  }

  async #readOn() {
    let page;
    do {
      page = await this.persist(() => this.store.readSteps(this.job.id, this.#last?.id));
      if (page.ended) throw new Unwind(new Snooze(0));

      for (const { id, name, type, bytes, value = "" } of page.steps) {
        const isLarge = bytes > 0 && value === "";
        await this.#apply(id, name, type, isLarge ? undefined : Buffer.from(value, "base64"));
      }
    } while (page.more);
  }

  /** @type {(id: string, name: string, type: string, value?: Buffer) => Promise<void>} */
  async #apply(id, name, type, value) {
    const step = { id, name, type, value, position: (this.#last?.position ?? 0) + 1 };
    const outcome = this.outcomes.get(name);
    if (type === "retry") {
      const names = new Set(JSON.parse(String(await this.value(step))));
      for (const failed of names) this.outcomes.delete(failed);
      this.voided = this.voided.union(names);
      this.tries = this.tries.filter(([tried]) => !names.has(tried));
    } else if (type === "started") {
      if (outcome) outcome.isFinal = true;
      else this.#started.getOrInsert(name, step);
      this.voided.delete(name);
    } else if (name.startsWith("try ")) {
      this.tries.push(JSON.parse(String(value)));
    } else if (!outcome) {
      this.outcomes.set(name, step);
    }
    this.#last = step;
  }
}

/** @type {<T>(code: string, request: Promise<T>) => Promise<T | undefined>} Returns undefined for an error with the code. */
export function unless(code, request) {
  return request.catch((error) => (property(error, "code") === code ? undefined : Promise.reject(error)));
}

/** @param {string} name A call's, which begins with "step ", "run " or "wait ". */
export function unprefixed(name) {
  return name.slice(name.indexOf(" ") + 1);
}

/** @param {unknown} error Of a request that a node has refused. */
export function refusalOutcome(error) {
  const code = property(error, "code");
  if (code === "parent_ended") return new Snooze(0);

  const hint = code === "not_found" ? "; steps need the token of the job's owner or of an operator, and do not work under --serves" : "";
  const isFaultOfWorker = [0, 401].includes(Number(property(error, "status"))); // its certificate or token
  const Type = isFaultOfWorker ? Error : Permanent;
  return new Type(`cannot use the job's steps: ${property(error, "message")}${hint}`, { cause: error });
}
