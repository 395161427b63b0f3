// Serves the concurrent waits and follows of a client with a few long polls, each of which names many jobs.

import { setImmediate as nextTurn } from "node:timers/promises";

import { runDetached } from "./batching.mjs";
import { now, sleep } from "./encoding.mjs";
import { Unavailable } from "./errors.mjs";
import { withOwnSignal } from "./signals.mjs";

/** @import { Job } from "./models.mjs" */
/** @import { Transport } from "./transport.mjs" */

export const POLL = 5; // the long poll for a job's end, a text or the feed
export const SLOW_WAIT = 30; // a wait warns if no worker has taken a due job by then
const SHORT_POLL = 0.1; // while all long polls are taken, so that a new watch is soon sent and no poll is restarted
const WATCH_PAUSE = 0.0001; // for each watch without news, before it is sent again; it bounds the node's work
const MIN_TIMER = 0.001;
const MAX_TIMER = 86400; // setTimeout overflows after 24 days

const MAX_WATCHES = 1000; // in a request
const SPARE_LONG_POLLS = 2; // beside one for each MAX_WATCHES
const MAX_POLLS = 32;

const WATCHABLE_ID = /^[0-9A-Za-z-]{1,64}$/; // another could make the node refuse the whole request

/**
 * What a poll has found. Without a field, the caller must ask for its job alone. That request explains an unknown job
 * or a refusal, and finds a job that only the peer has.
 * @typedef {object} News
 * @property {Job} [job] The ended job.
 * @property {string} [output] In base64.
 * @property {any} [text] A page of the job's text.
 * @property {unknown} [error]
 */

/**
 * A call that waits for news.
 * @typedef {object} Watch
 * @property {string} json Its entry in a request.
 * @property {number} warnAt When it wants to see its job, to warn if no worker has taken that.
 * @property {boolean} hasLeft
 * @property {(news: News) => void} leave
 * @property {() => void} [onLeave] Set by the poll that has it.
 */

/**
 * Calls action at a deadline, or earlier if that is days away.
 * @param {number} deadline
 * @param {() => void} action
 */
export function setDeadline(deadline, action) {
  if (deadline === Infinity) return undefined;
  const seconds = Math.min(Math.max(deadline - now(), 0), MAX_TIMER);
  return setTimeout(action, Math.ceil(seconds * 1000));
}

/** Gathers watches into requests to POST /v1/watch. */
export class Watcher {
  #transport;
  /** @type {Set<Watch>} Those that no poll has, the oldest first. */
  #queue = new Set();
  #watchCount = 0;
  #longPollCount = 0;
  #hasShortPoll = false;
  #isDispatchDue = false;
  #pausedUntil = -Infinity;
  #checkedAt = -Infinity;

  /** @param {Transport} transport */
  constructor(transport) {
    this.#transport = transport;
  }

  /**
   * Waits for news of a job. The news is empty at the deadline, and at once for an ID that cannot be watched.
   * @param {{id: string, output?: boolean, text?: string}} entry
   * @param {{deadline: number, warnAt?: number, signal: AbortSignal | undefined}} options
   * @returns {Promise<News>}
   */
  async news(entry, { deadline, warnAt = Infinity, signal }) {
    if (!WATCHABLE_ID.test(entry.id)) return {};

    const news = await withOwnSignal(signal, (own) => this.#add(JSON.stringify(entry), deadline, warnAt, own));
    if ("error" in news) throw news.error;
    return news;
  }

  /**
   * @param {string} json
   * @param {number} deadline
   * @param {number} warnAt
   * @param {AbortSignal | undefined} signal
   * @returns {Promise<News>}
   */
  #add(json, deadline, warnAt, signal) {
    return new Promise((resolve) => {
      const timeout = setDeadline(deadline, () => watch.leave({}));
      signal?.addEventListener("abort", () => watch.leave({ error: signal.reason }));

      /** @type {Watch} */
      const watch = {
        json,
        warnAt,
        hasLeft: false,
        onLeave: undefined,
        leave: (news) => {
          if (watch.hasLeft) return;
          watch.hasLeft = true;
          this.#watchCount--;
          this.#queue.delete(watch);
          clearTimeout(timeout);
          watch.onLeave?.();
          resolve(news);
        },
      };
      this.#watchCount++;
      this.#queue.add(watch);
      this.#scheduleDispatch();
    });
  }

  /** Dispatches at the end of this turn of the event loop, so that its watches share a request. */
  #scheduleDispatch() {
    if (this.#isDispatchDue) return;
    this.#isDispatchDue = true;
    void runDetached(() => nextTurn().then(() => this.#dispatch()));
  }

  /** Gives the queued watches to new polls, up to the limit on concurrent polls. */
  #dispatch() {
    this.#isDispatchDue = false;

    // More long polls than this may remain from a time with more watches, so the short poll is not counted.
    const maxLongPolls = Math.min(SPARE_LONG_POLLS + Math.floor(this.#watchCount / MAX_WATCHES), MAX_POLLS - 1);
    while (this.#queue.size > 0) {
      const isShort = this.#longPollCount >= maxLongPolls;
      if (isShort && this.#hasShortPoll) return;

      const batch = [];
      for (const watch of this.#queue) {
        this.#queue.delete(watch);
        if (batch.push(watch) === MAX_WATCHES) break;
      }
      void this.#serve(batch, isShort);
    }
  }

  /**
   * Polls once, and queues again the watches that get no news.
   * @param {Watch[]} batch
   * @param {boolean} isShort
   */
  async #serve(batch, isShort) {
    if (isShort) this.#hasShortPoll = true;
    else this.#longPollCount++;

    const unused = new AbortController(); // a poll without watches would keep the process alive
    let silent = batch.length;
    let isWaiting = true;
    const onLeave = () => {
      silent--;
      if (silent === 0 && isWaiting) unused.abort();
    };
    for (const watch of batch) watch.onLeave = onLeave;

    const results = await this.#poll(batch, isShort ? SHORT_POLL : POLL, unused.signal);
    isWaiting = false;
    for (const news of results) batch[news?.index]?.leave(news);
    this.#checkSlowWait(batch);

    const pause = this.#pauseFor(silent);
    const isMostlySilent = 2 * silent > batch.length; // otherwise the news have paid for the request
    if (isMostlySilent && pause >= MIN_TIMER) {
      isWaiting = true;
      await sleep(pause, unused.signal).catch(() => {});
    }

    for (const watch of batch) {
      watch.onLeave = undefined;
      if (!watch.hasLeft) this.#queue.add(watch);
    }
    if (isShort) this.#hasShortPoll = false;
    else this.#longPollCount--;

    // An idle poll leaves its watches to the end of a short one. That merges the two, and makes room for another.
    if (results.length > 0 || !this.#hasShortPoll) this.#scheduleDispatch();
  }

  /**
   * Returns the news of a request. An outage fails all its watches, and after any other error each asks alone.
   * @param {Watch[]} batch
   * @param {number} wait
   * @param {AbortSignal} signal
   * @returns {Promise<(News & {index: number})[]>}
   */
  async #poll(batch, wait, signal) {
    const body = `{"jobs":[${batch.map((watch) => watch.json).join()}]}`;
    const headers = { "Content-Type": "application/json" };
    try {
      const page = await this.#transport.json("POST", "/v1/watch", { body, headers, wait, signal });
      if (Array.isArray(page?.news)) return page.news;
    } catch (error) {
      if (error instanceof Unavailable) return batch.map((_, index) => ({ index, error }));
    }
    return batch.map((_, index) => ({ index }));
  }

  /**
   * Lets one slow wait see its job, once in SLOW_WAIT.
   * @param {Watch[]} batch
   */
  #checkSlowWait(batch) {
    const time = now();
    if (time < this.#checkedAt + SLOW_WAIT) return;

    const slow = batch.find((watch) => !watch.hasLeft && time >= watch.warnAt);
    if (!slow) return;
    this.#checkedAt = time;
    slow.leave({});
  }

  /**
   * Returns how long a poll must pause for its watches without news. All polls share one pace.
   * @param {number} silent
   */
  #pauseFor(silent) {
    const time = now();
    const backlog = Math.max(this.#pausedUntil - time, 0);
    const pause = Math.min(backlog + silent * WATCH_PAUSE, this.#watchCount * WATCH_PAUSE);
    this.#pausedUntil = time + pause;
    return pause;
  }
}
