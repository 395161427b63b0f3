// Reads jobs and waits for their ends, over a bounded number of connections.
//
// Concurrent waits and follows share the polls of a Watcher. A call asks for its job alone if it is the client's only
// one, for which that is cheaper, or if the Watcher has no answer. It then polls through a request pool.

import { Buffer } from "node:buffer";

import { isDue, jobPath, now } from "./encoding.mjs";
import { JobFailed, jobLabel, timeoutError, Unavailable, WorkmanagerError } from "./errors.mjs";
import { withOwnSignal } from "./signals.mjs";
import { objectWith, RESPONSE_TIMEOUT } from "./transport.mjs";
import { POLL, setDeadline, SLOW_WAIT, Watcher } from "./watching.mjs";

/** @import { Job, TextUpdate } from "./models.mjs" */
/** @import { RequestOptions, Transport } from "./transport.mjs" */
/** @import { News } from "./watching.mjs" */

const POOL_SIZE = 32; // concurrent polls, and as many other reads

/**
 * What a poll has found.
 * @typedef {{job: Job, output?: Buffer} | {job?: undefined, output: Buffer}} PollResult
 */

/**
 * One call of wait, output or follow.
 * @typedef {object} Wait
 * @property {string} id
 * @property {string} path
 * @property {number} timeout
 * @property {number} deadline
 * @property {number} warnAt When to warn if no worker has taken the job.
 * @property {AbortSignal | undefined} signal
 * @property {boolean} hasTriedOutput
 */

/**
 * Why a call has left the queue. Without a field, its deadline has passed.
 * @typedef {object} DequeueReason
 * @property {number} [retryFor] The call may start, and may retry for this long.
 * @property {unknown} [error]
 */

/** @typedef {{since: number, leave: (reason: DequeueReason) => void}} QueuedCall */

/** Lets POOL_SIZE calls run at once, and the others in their order of arrival. */
class RequestPool {
  /** @type {Set<QueuedCall>} */
  #queue = new Set();
  #free = POOL_SIZE;
  #transport;

  /** @param {Transport} transport */
  constructor(transport) {
    this.#transport = transport;
  }

  /**
   * Calls action once the pool has room. If the deadline passes first, it returns undefined.
   * @template T
   * @param {(retryFor: number) => Promise<T>} action
   * @param {{deadline?: number, signal?: AbortSignal}} [options]
   * @returns {Promise<T | undefined>}
   */
  async run(action, { deadline = Infinity, signal } = {}) {
    let { retryFor } = this.#transport;
    if (this.#free === 0) {
      const reason = await withOwnSignal(signal, (own) => this.#enqueue(deadline, own));
      if ("error" in reason) throw reason.error;
      if (reason.retryFor === undefined) return undefined;
      retryFor = reason.retryFor;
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
   * @param {number} deadline
   * @param {AbortSignal | undefined} signal
   * @returns {Promise<DequeueReason>}
   */
  #enqueue(deadline, signal) {
    return new Promise((resolve) => {
      const timeout = setDeadline(deadline, () => call.leave({}));

      /** @type {QueuedCall} */
      const call = {
        since: now(),
        leave: (reason) => {
          this.#queue.delete(call);
          clearTimeout(timeout);
          resolve(reason);
        },
      };
      this.#queue.add(call);
      signal?.addEventListener("abort", () => call.leave({ error: signal.reason }));
    });
  }

  /**
   * Ends a call, and starts the first queued one. The time that a call has been queued in an outage counts
   * against its retries. Otherwise each would wait for the nodes in turn.
   * @param {Unavailable | undefined} failure Of the call that has ended.
   */
  #release(failure) {
    const { retryFor, servedAt } = this.#transport;
    for (const call of this.#queue) {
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

/**
 * @param {Job | string} job
 * @param {number} timeout
 * @param {AbortSignal | undefined} signal
 * @returns {Wait}
 */
function newWait(job, timeout, signal) {
  const path = jobPath(job);
  const id = typeof job === "string" ? job : job.id;
  const start = now();
  return { id, path, timeout, deadline: start + timeout, warnAt: start + SLOW_WAIT, signal, hasTriedOutput: false };
}

/** The calls get, wait, output and follow of one client. */
export class JobReader {
  #transport;
  #polls;
  #reads;
  #watcher;
  /** The calls that are waiting for a job, in a watch or in a request of their own. */
  #callCount = 0;
  #warnedAt = -Infinity;

  /** @param {Transport} transport */
  constructor(transport) {
    this.#transport = transport;
    this.#polls = new RequestPool(transport);
    this.#reads = new RequestPool(transport);
    this.#watcher = new Watcher(transport);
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
    const result = await this.#awaitEnd(newWait(job, timeout, signal), false);
    return /** @type {Job} */ (result.job);
  }

  /**
   * @param {Job | string} job
   * @param {number} timeout
   * @param {AbortSignal | undefined} signal
   * @returns {Promise<Buffer>}
   */
  async output(job, timeout, signal) {
    const result = await this.#awaitEnd(newWait(job, timeout, signal), true);
    if (result.output) return result.output;

    const ended = /** @type {Job} */ (result.job);
    if (ended.state !== "completed") throw new JobFailed(ended);
    if (ended.output_bytes === 0 && !ended.output_expired && !ended.output_delivered) return Buffer.alloc(0);
    return this.#reads.run((retryFor) => this.#download(jobPath(job), { retryFor, signal }), { signal });
  }

  /**
   * @param {Job | string} job
   * @param {number} timeout
   * @param {AbortSignal | undefined} signal
   * @returns {AsyncGenerator<TextUpdate, void>}
   */
  async *follow(job, timeout, signal) {
    const wait = newWait(job, timeout, signal);
    wait.warnAt = Infinity;
    let text = "";
    let page;
    while (!page?.ended) {
      page = await this.#nextText(wait, page?.cursor);
      const { text: added, restart, state, ended, whole } = page;
      text = (restart ? "" : text) + added;
      if (added || restart || ended) yield { text, added, restart, state, ended, whole };
    }
  }

  /**
   * Returns the page of a job's text that follows a cursor. It may be empty.
   * @param {Wait} wait
   * @param {string | undefined} after
   * @returns {Promise<any>}
   */
  async #nextText(wait, after) {
    this.#callCount++;
    try {
      const { text } = await this.#news(wait, { id: wait.id, text: after ?? "" });
      return text ?? (await this.#askAlone(wait, (seconds, retryFor) => this.#pollText(wait, after, seconds, retryFor)));
    } finally {
      this.#callCount--;
    }
  }

  /**
   * @param {Wait} wait
   * @param {boolean} wantsOutput
   * @returns {Promise<PollResult>}
   */
  async #awaitEnd(wait, wantsOutput) {
    this.#callCount++;
    try {
      for (;;) {
        const news = await this.#news(wait, { id: wait.id, output: wantsOutput });
        if (news.job) return { job: news.job, output: news.output ? Buffer.from(news.output, "base64") : undefined };

        const result = await this.#askAlone(wait, (seconds, retryFor) => this.#pollEnd(wait, wantsOutput, seconds, retryFor));
        const { job } = result;
        if (!job || (job.state !== "queued" && job.state !== "leased")) return result;
        if (now() >= wait.deadline) throw timeoutError(`job ${job.id} is still ${job.state} after ${wait.timeout} s`);

        if (now() >= wait.warnAt && isDue(job)) {
          this.#warnOfMissingWorker(job);
          wait.warnAt = Infinity;
        }
      }
    } finally {
      this.#callCount--;
    }
  }

  /**
   * Returns the Watcher's news for a call, or none if the call is the only one or is late.
   * @param {Wait} wait
   * @param {Parameters<Watcher["news"]>[0]} entry
   * @returns {News | Promise<News>}
   */
  #news(wait, entry) {
    if (this.#callCount === 1 || now() >= wait.deadline) return {};
    return this.#watcher.news(entry, wait);
  }

  /**
   * Calls poll through the pool, with the time that it may wait and the time that it may retry.
   * @template T
   * @param {Wait} wait
   * @param {(seconds: number, retryFor: number) => Promise<T>} poll
   * @returns {Promise<T>}
   */
  async #askAlone({ id, timeout, deadline, signal }, poll) {
    const pollUntilDeadline = (/** @type {number} */ retryFor) => {
      const left = Math.max(deadline - now(), 0);
      return poll(Math.min(POLL, left), Math.min(retryFor, left));
    };

    let result;
    do {
      result = await this.#polls.run(pollUntilDeadline, { deadline, signal });
    } while (!result && now() < deadline); // the timer has fired early

    // The timeout has passed in the queue, but the job may have ended.
    result ??= await this.#reads.run(() => poll(0, 0), { deadline: now() + RESPONSE_TIMEOUT, signal });
    if (!result) throw timeoutError(`no node has reported the end of job ${id} after ${timeout} s`);
    return result;
  }

  /**
   * @param {Wait} wait
   * @param {string | undefined} after
   * @param {number} seconds
   * @param {number} retryFor
   */
  async #pollText({ path, timeout, signal }, after, seconds, retryFor) {
    const options = { query: { after }, wait: seconds, retryFor, parse: objectWith("cursor") };
    const page = await withOwnSignal(signal, (own) => this.#transport.request("GET", `${path}/text`, { ...options, signal: own }));

    const isOpen = page.state === "queued" || page.state === "leased";
    if (seconds === 0 && isOpen) throw timeoutError(`the job is still ${page.state} after ${timeout} s`);
    return page;
  }

  /**
   * @param {Wait} wait
   * @param {boolean} wantsOutput
   * @param {number} seconds
   * @param {number} retryFor
   * @returns {Promise<PollResult>}
   */
  async #pollEnd(wait, wantsOutput, seconds, retryFor) {
    const start = now();
    if (wantsOutput && !wait.hasTriedOutput) {
      wait.hasTriedOutput = true;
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
