// The answers and child jobs for which an attempt waits.

import { Buffer } from "node:buffer";
import { hash } from "node:crypto";

import { refusalOutcome, unless, unprefixed, Unwind } from "./chain.mjs";
import { isOutage, JobFailed, Permanent, property, Snooze } from "./errors.mjs";
import { DAY, MAX_DELAY } from "./options.mjs";
import { encode, parseValue } from "./values.mjs";

/** @import { SavedStep, StepChain } from "./chain.mjs" */
/** @import { Job, SubmitOptions } from "./models.mjs" */
/** @import { Child } from "./node_steps.mjs" */

const REFUSED_CHILD_DELAY = 5;
const MAX_RUNS = 1000; // that can wake a job; the others count at its next attempt
const MAX_CHILDREN = 10_000;
const MAX_SAVED_OUTPUTS = 16 << 10; // a run saves outputs up to this total, so that a replay needs no request for them

/** @typedef {Job & {data?: string}} EndedChild data is the output in base64, if the run has saved it. */

/** Saves the outcomes of waits and runs. One that is still open is recorded, and throws Unwind. */
export class StepWaits {
  /** @type {{answer: string, deadline: number, isSleep: boolean}[]} */
  #answers = [];
  /** @type {[key: string, children: number][]} */
  #runs = [];
  #chain;

  /** @param {StepChain} chain */
  constructor(chain) {
    this.#chain = chain;
  }

  /** @type {(name: string, timeout: number, isSleep: boolean) => Promise<SavedStep>} Saves null at the deadline. */
  async saveAnswer(name, timeout, isSleep) {
    const chain = this.#chain;
    const { job, store } = chain;
    const answer = unprefixed(name);
    const read = () => store.readAnswer(job.id, answer);
    const value = await chain.persist(() => unless("not_found", read()));
    if (value) return chain.save(name, "json", value);

    const deadline = await chain.saveDeadline(name, store.time() + timeout);
    if (store.time() < deadline) {
      this.#answers.push({ answer, deadline, isSleep });
      throw new Unwind();
    }

    // The stored null makes the node refuse a late answer, but one may have just arrived.
    const isStored = await chain.persist(() => unless("conflict", store.storeAnswer(job.id, answer, "null")));
    return chain.save(name, "json", isStored ? "null" : await chain.persist(read));
  }

  /** @type {(name: string, kind: string, list: unknown[], options: SubmitOptions) => Promise<SavedStep>} */
  async saveChildren(name, kind, list, options) {
    if (list.length > MAX_CHILDREN) {
      throw new Unwind(new Permanent(`${name}: a run has at most 10,000 inputs, not ${list.length}; give each child more of the work`));
    }

    const chain = this.#chain;
    const inputs = await Promise.all(list.map((data) => encode(data)));
    const digest = `"${hash("sha256", JSON.stringify([kind, ...inputs.map(({ body }) => body.toString("base64"))]))}"`;
    const key = await chain.saveInputsHash(name, digest);
    const saved = chain.outcomes.get(name);
    if (saved) return saved;

    const title = [...name].slice("run ".length, 64).join("");
    const children = await this.#submit(kind, inputs.map((input, i) => {
      return { data: list[i], input, options: { ...options, key: `${key}/${i}`, name: `${title}/${i}` } };
    }));

    if (chain.voided.has(name)) {
      for (const [i, child] of children.entries()) {
        if (child.state !== "failed") continue;
        const retried = await chain.persist(() => unless("not_failed", chain.store.retryChild(child)));
        children[i] = retried ?? child; // one that has lost its input stays failed
      }
      await chain.markChildrenRetried(name, digest);
    }

    if (children.some(({ state }) => state === "queued" || state === "leased")) {
      this.#runs.push([key, children.length]);
      throw new Unwind();
    }

    await this.#addSmallOutputs(children);
    return chain.save(name, "children", JSON.stringify(children, ["id", "state", "error", "output_type", "data"]));
  }

  /** @type {(kind: string, children: Child[]) => Promise<Job[]>} */
  async #submit(kind, children) {
    try {
      return await this.#chain.store.submitChildren(this.#chain.job, kind, children);
    } catch (error) {
      if (!isOutage(property(error, "cause"))) throw new Unwind(refusalOutcome(error));

      this.#chain.warn(`snoozing for ${REFUSED_CHILD_DELAY} s: ${property(error, "message")}`);
      throw new Unwind(new Snooze(REFUSED_CHILD_DELAY)); // at a limit, the slot must serve the accepted children
    }
  }

  /** @type {(children: EndedChild[]) => Promise<void>} Skips an output that is gone, since a run that throws needs none. */
  async #addSmallOutputs(children) {
    const completed = children.filter(({ state }) => state === "completed");
    const total = completed.reduce((sum, child) => sum + (child.output_bytes ?? 0), 0);
    if (total > MAX_SAVED_OUTPUTS) return;

    await Promise.allSettled(completed.map(async (child) => {
      child.data = (await this.#readOutput(child)).toString("base64");
    }));
  }

  /** @type {(child: EndedChild) => Promise<unknown>} Returns the decoded output, or a JobFailed. */
  async output(child) {
    if (child.state !== "completed") return new JobFailed(child);

    const output = await this.#readOutput(child);
    if (child.output_type?.startsWith("application/json")) return parseValue(String(output));
    if (child.output_type?.startsWith("text/")) return String(output);
    return output.length > 0 ? output : null;
  }

  /** @param {EndedChild} child */
  async #readOutput(child) {
    if (child.data !== undefined) return Buffer.from(child.data, "base64");
    return this.#chain.persist(() => this.#chain.store.readOutput(child));
  }

  /** Stores what the job waits for, and returns the attempt's outcome. */
  async suspend() {
    const { job, store } = this.#chain;
    const waits = this.#answers.toSorted((a, b) => Number(a.isSleep) - Number(b.isSleep)); // a node shows the first few
    const deadline = Math.min(...waits.map((wait) => wait.deadline));
    const timeLeft = () => Math.min(Math.max(deadline - store.time(), 0), MAX_DELAY);

    const wait = {
      answers: waits.map(({ answer }) => answer),
      children: Object.fromEntries(this.#runs.slice(0, MAX_RUNS)),
      timeout: waits.length > 0 ? timeLeft() : undefined,
      sleep: waits[0]?.isSleep || undefined,
    };
    await this.#chain.persist(() => unless("conflict", store.storeWait(job, wait)));
    return new Snooze(Math.min(timeLeft(), DAY));
  }
}
