// Reads jobs and waits for their ends, over a bounded number of connections.
//
// A wait polls in one of a few places. While further waits are queued, polls are short and take turns, and a sweep asks
// for the jobs of many queued waits in one request. A sweep only hastens a wait: whatever it omits, such as an unknown
// job, is settled by the wait's own poll.

import { Buffer } from "node:buffer";
import { setTimeout as timer } from "node:timers/promises";

import { runDetached } from "./batching.mjs";
import { isDue, jobPath, now, sleep } from "./encoding.mjs";
import { JobFailed, jobLabel, timeoutError, Unavailable, WorkmanagerError } from "./errors.mjs";
import { withOwnSignal } from "./signals.mjs";
import { RESPONSE_TIMEOUT } from "./transport.mjs";

/** @import { Job } from "./models.mjs" */
/** @import { RequestOptions, Transport } from "./transport.mjs" */

export const POLL = 5; // the long poll for a job's end or the feed
const SHARED_POLL = 0.5; // instead, while other waits are queued
const SLOW_WAIT = 30; // a wait warns if no worker has taken a due job by then
const MAX_QUEUE_TIMER = 86400; // setTimeout overflows after 24 days
const SWEEP_PAUSE = 0.1; // before each sweep, unless the last has ended many waits
const SWEEP_FAILURE_PAUSE = 1;
const SWEEP_REFUSAL_PAUSE = 60; // at a node that has no sweeps; it may be upgraded

const MAX_PLACES = 32; // for polls, and as many for other reads
const MAX_SWEEP_JOBS = 1000;
const MAX_SWEEP_OUTPUT = 32 << 10;
const CANONICAL_ID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/; // an invalid ID would fail a whole sweep

/**
 * What a poll or a sweep has found.
 * @typedef {{job: Job, output?: Buffer} | {job?: undefined, output: Buffer}} PollResult
 */

/**
 * One call of wait or output.
 * @typedef {object} Wait
 * @property {string} id
 * @property {string} path
 * @property {number} deadline
 * @property {AbortSignal | undefined} signal
 * @property {boolean} wantsOutput
 * @property {boolean} hasPolled
 */

/**
 * Why a call has left the queue. Without a field, its deadline has passed.
 * @typedef {object} Turn
 * @property {number} [retryFor] The call has a place, and may retry for this long.
 * @property {PollResult} [swept]
 * @property {unknown} [error]
 */

/** @typedef {{wait: Wait | undefined, since: number, leave: (turn: Turn) => void}} QueuedCall */

/** Lets MAX_PLACES calls run at once, and the others in their order of arrival. */
class Places {
  /** @type {Set<QueuedCall>} */
  queue = new Set();
  #free = MAX_PLACES;
  #transport;

  /** @param {Transport} transport */
  constructor(transport) {
    this.#transport = transport;
  }

  get isFull() {
    return this.#free === 0;
  }

  /**
   * Calls action in a place. A queued call returns without that at its deadline, or with the result of a sweep.
   * @template T
   * @param {(retryFor: number) => Promise<T>} action
   * @param {{deadline?: number, signal?: AbortSignal, wait?: Wait}} [options]
   * @returns {Promise<T | PollResult | undefined>}
   */
  async run(action, { deadline = Infinity, signal, wait } = {}) {
    let { retryFor } = this.#transport;
    if (this.isFull) {
      const turn = await withOwnSignal(signal, (own) => this.#enqueue(wait, deadline, own));
      if ("error" in turn) throw turn.error;
      if (turn.retryFor === undefined) return turn.swept;
      retryFor = turn.retryFor;
    } else {
      this.#free--;
    }

    let failure;
    try {
      return await action(retryFor);
    } catch (error) {
      if (error instanceof Unavailable) failure = error;
      throw error;
    } finally {
      this.#release(failure);
    }
  }

  /**
   * @param {Wait | undefined} wait
   * @param {number} deadline
   * @param {AbortSignal | undefined} signal
   * @returns {Promise<Turn>}
   */
  #enqueue(wait, deadline, signal) {
    return new Promise((resolve) => {
      const since = now();
      const seconds = Math.min(Math.max(deadline - since, 0), MAX_QUEUE_TIMER);
      const timeout = deadline < Infinity ? setTimeout(() => call.leave({}), Math.ceil(seconds * 1000)) : undefined;

      /** @type {QueuedCall} */
      const call = {
        wait,
        since,
        leave: (turn) => {
          this.queue.delete(call);
          clearTimeout(timeout);
          resolve(turn);
        },
      };
      this.queue.add(call);
      signal?.addEventListener("abort", () => call.leave({ error: signal.reason }));
    });
  }

  /**
   * Passes a place to the first queued call, or frees it. The time that a call has been queued in an outage counts
   * against its retries. Otherwise each would wait for the nodes in turn.
   * @param {Unavailable | undefined} failure Of the call that had the place.
   */
  #release(failure) {
    const { retryFor, servedAt } = this.#transport;
    for (const call of this.queue) {
      const outage = failure ? now() - Math.max(call.since, servedAt) : 0;
      if (outage < Math.max(retryFor, RESPONSE_TIMEOUT)) {
        call.leave({ retryFor: Math.max(retryFor - outage, 0) });
        return;
      }
      call.leave({ error: failure });
    }
    this.#free++;
  }
}

/** Ends the queued waits whose jobs have ended. */
class Sweeper {
  /** Whether the last sweep has failed or was refused. */
  hasFailed = false;
  #transport;
  #queue;
  #isRunning = false;
  /** @type {{node: unknown, until: number} | undefined} */
  #refusal;

  /**
   * @param {Transport} transport
   * @param {Set<QueuedCall>} queue
   */
  constructor(transport, queue) {
    this.#transport = transport;
    this.#queue = queue;
  }

  /** Sweeps after a pause, and until the queue is empty. */
  start() {
    if (this.#isRunning) return;
    this.#isRunning = true;
    void runDetached(() => this.#run());
  }

  async #run() {
    /** @type {QueuedCall[]} Those that this round has yet to ask for, the oldest last. */
    let round = [];
    let pause = SWEEP_PAUSE;
    do {
      await timer(pause * 1000, undefined, { ref: false }); // the polls keep the process alive
      pause = SWEEP_PAUSE;
      const node = this.#transport.preferred;
      if (this.#refusal?.node === node && now() < this.#refusal.until) continue;

      round = round.filter((call) => this.#queue.has(call));
      if (round.length === 0) round = [...this.#queue].reverse();
      try {
        const ended = await this.#sweep(round.splice(-MAX_SWEEP_JOBS));
        if (ended >= MAX_SWEEP_JOBS / 2) pause = 0;
        this.hasFailed = false;
      } catch (error) {
        this.hasFailed = true;
        const isRefused = error instanceof WorkmanagerError && !(error instanceof Unavailable) && error.status < 500;
        if (isRefused) this.#refusal = { node, until: now() + SWEEP_REFUSAL_PAUSE };
        else pause = SWEEP_FAILURE_PAUSE;
      }
    } while (this.#queue.size > 0);
    this.#isRunning = false;
  }

  /**
   * Returns how many jobs have ended.
   * @param {QueuedCall[]} calls
   */
  async #sweep(calls) {
    const ids = calls.map((call) => call.wait?.id ?? "").filter((id) => CANONICAL_ID.test(id));
    if (ids.length === 0) return 0;

    const wantsOutputs = calls.some((call) => call.wait?.wantsOutput);
    const body = JSON.stringify({ ids, max_output_bytes: wantsOutputs ? MAX_SWEEP_OUTPUT : 0 });
    const headers = { "Content-Type": "application/json" };
    const node = this.#transport.preferred;
    /** @type {{jobs: {job: Job, output?: string}[]}} */
    const page = await this.#transport.json("POST", "/v1/runs/ended", { body, headers, retryFor: 0 });
    if (node !== this.#transport.preferred) return 0; // the response may be stale

    const byID = new Map(page.jobs.map((ended) => [ended.job.id, { ...ended, isTaken: false }]));
    for (const { wait, leave } of calls.reverse()) {
      const ended = wait && byID.get(wait.id);
      if (!ended) continue;

      const job = ended.isTaken ? structuredClone(ended.job) : ended.job; // a caller may change it
      ended.isTaken = true;
      const output = wait.wantsOutput && ended.output ? Buffer.from(ended.output, "base64") : undefined;
      leave({ swept: { job, output } });
    }
    return byID.size;
  }
}

/** The calls get, wait and output of one client. */
export class JobReader {
  #transport;
  #polls;
  #reads;
  #sweeper;
  #warnedAt = -Infinity;

  /** @param {Transport} transport */
  constructor(transport) {
    this.#transport = transport;
    this.#polls = new Places(transport);
    this.#reads = new Places(transport);
    this.#sweeper = new Sweeper(transport, this.#polls.queue);
  }

  /**
   * @param {Job | string} job
   * @returns {Promise<Job>}
   */
  get(job) {
    const path = jobPath(job);
    return this.#reads.run((retryFor) => this.#transport.json("GET", path, { retryFor }));
  }

  /**
   * @param {Job | string} job
   * @param {number} timeout
   * @param {AbortSignal | undefined} signal
   */
  async wait(job, timeout, signal) {
    const result = await this.#awaitEnd(job, timeout, signal, false);
    return /** @type {Job} */ (result.job);
  }

  /**
   * @param {Job | string} job
   * @param {number} timeout
   * @param {AbortSignal | undefined} signal
   * @returns {Promise<Buffer>}
   */
  async output(job, timeout, signal) {
    const result = await this.#awaitEnd(job, timeout, signal, true);
    if (result.output) return result.output;

    const ended = /** @type {Job} */ (result.job);
    if (ended.state !== "completed") throw new JobFailed(ended);
    if (ended.output_bytes === 0 && !ended.output_expired && !ended.output_delivered) return Buffer.alloc(0);
    return this.#reads.run((retryFor) => this.#download(jobPath(job), { retryFor, signal }), { signal });
  }

  /**
   * @param {Job | string} target
   * @param {number} timeout
   * @param {AbortSignal | undefined} signal
   * @param {boolean} wantsOutput
   * @returns {Promise<PollResult>}
   */
  async #awaitEnd(target, timeout, signal, wantsOutput) {
    const path = jobPath(target);
    const id = typeof target === "string" ? target : target.id;
    const deadline = now() + timeout;
    /** @type {Wait} */
    const wait = { id, path, deadline, signal, wantsOutput, hasPolled: false };
    let warnAt = now() + SLOW_WAIT;

    for (;;) {
      if (this.#polls.isFull) this.#sweeper.start();
      let result = await this.#polls.run((retryFor) => this.#poll(wait, retryFor), { deadline, signal, wait });
      if (!result && now() < deadline) continue; // the timer has fired early

      // The timeout has passed in the queue, but the job may have ended.
      result ??= await this.#reads.run(() => this.#poll(wait, 0), { deadline: now() + RESPONSE_TIMEOUT, signal });
      if (!result) throw timeoutError(`no node has reported the end of job ${id} after ${timeout} s`);

      const { job } = result;
      if (!job || (job.state !== "queued" && job.state !== "leased")) return result;
      if (now() >= deadline) throw timeoutError(`job ${job.id} is still ${job.state} after ${timeout} s`);
      if (now() >= warnAt && isDue(job)) {
        this.#warnOfMissingWorker(job);
        warnAt = Infinity;
      }
    }
  }

  /**
   * @param {Wait} wait
   * @param {number} maxRetryFor
   * @returns {Promise<PollResult>}
   */
  async #poll(wait, maxRetryFor) {
    const start = now();
    const left = Math.max(wait.deadline - start, 0);
    const queued = this.#polls.queue.size;
    const seconds = Math.min(left, queued > 0 ? SHARED_POLL : POLL);
    const retryFor = Math.min(left, maxRetryFor);

    // Polls of ended jobs return at once, and would otherwise empty the queue at several times the cost of sweeps.
    if (queued > MAX_PLACES && !this.#sweeper.hasFailed) await sleep(Math.min(seconds, SWEEP_PAUSE));

    if (wait.wantsOutput && !wait.hasPolled) {
      wait.hasPolled = true;
      const output = await this.#tryOutput(wait, Math.floor(seconds), retryFor);
      if (output) return { output };
    }

    const spent = now() - start;
    const options = { wait: Math.max(seconds - spent, 0), retryFor: retryFor - spent, signal: wait.signal };
    return { job: await this.#transport.json("GET", wait.path, options) };
  }

  /**
   * Waits for an output in one request. After a failure it returns undefined, and the job's state explains that.
   * @param {Wait} wait
   * @param {number} seconds
   * @param {number} retryFor The caller's. If silent nodes use it up, the failure is thrown.
   * @returns {Promise<Buffer | undefined>}
   */
  async #tryOutput({ path, signal }, seconds, retryFor) {
    const node = this.#transport.preferred;
    const giveUpAt = now() + Math.max(retryFor, RESPONSE_TIMEOUT);
    let isFile = false; // a wrong URL may lead to a server that has a page for every path
    /** @type {RequestOptions["onSuccess"]} */
    const onSuccess = (headers) => void (isFile = "content-disposition" in headers);

    try {
      const output = await this.#download(path, { wait: seconds, prefersWait: true, retryFor: 0, signal, onSuccess });
      const mayBeStale = node !== this.#transport.preferred;
      return isFile && !mayBeStale ? output : undefined;
    } catch (error) {
      const isOutage = error instanceof Unavailable && error.code === "" && now() >= giveUpAt;
      if (isOutage || !(error instanceof WorkmanagerError)) throw error;
      return undefined;
    }
  }

  /**
   * @param {string} path The job's.
   * @param {RequestOptions} options
   */
  #download(path, options) {
    return withOwnSignal(options.signal, (signal) => this.#transport.request("GET", `${path}/output`, { ...options, signal }));
  }

  /** @param {Job} job */
  #warnOfMissingWorker(job) {
    if (now() < this.#warnedAt + SLOW_WAIT) return; // thousands of waits may notice it together
    this.#warnedAt = now();
    this.#transport.warn(`${jobLabel(job)}: no worker has taken the job yet; see: workmanager job explain ${job.id}`);
  }
}
