// The worker, which leases jobs, renews their leases and reports their outcomes.

import { Buffer } from "node:buffer";
import { setImmediate as nextTurn } from "node:timers/promises";

import { BATCHES_IN_FLIGHT, joinLines, LineQueue, parseReplies } from "./batching.mjs";
import { now, segment, sleep } from "./encoding.mjs";
import { isTemporary, isTooLarge, jobLabel, Release, snoozesKind, timeoutError, Unavailable, WorkmanagerError } from "./errors.mjs";
import { classify, Execution, failureOutcome, MAX_INLINE_OUTPUT, newAttempt, TIMED_OUT } from "./execution.mjs";
import { abandoned, activeWorkers, exitIfAbandoned, warnUnlessExiting } from "./exiting.mjs";
import { LeaseKeeper } from "./keeper.mjs";
import { AHEAD_TIME, Condition, Demand, KindRotation, LEASE_POLL, nextOutcome, reportHeaders } from "./leasing.mjs";
import { Renewals } from "./renewals.mjs";
import { Stop } from "./stopping.mjs";
import { TextSender } from "./texts.mjs";
import { objectWith, queryString } from "./transport.mjs";

/** @import { Host, Outcome, workerConfig } from "./execution.mjs" */
/** @import { Lease, Report } from "./leasing.mjs" */
/** @import { Transport } from "./transport.mjs" */

const MAX_RENEWAL_INTERVAL = 3; // bounds how late a handler learns that its job was cancelled
const UNWIND_TIMEOUT = 1; // for cancelled handlers to return, before their jobs are released
const FINAL_REPORT_TIMEOUT = 15;
const STUCK_LIMIT = 60; // work() throws when every slot's handler has outlived its timeout by this long
const CANCELLED_LIMIT = 3600; // the same after a cancel or a lost lease, which a handler that is merely long may ignore
const KILL_DELAY = 5; // from the release of a job whose handler ignores a signal's stop to the exit of the process
const RELEASE_DELAY = `${KILL_DELAY + 1}s`; // of such a job, so that it never runs twice at once
const MAX_SLOT_WAIT = 4 * AHEAD_TIME; // after which a job that was leased ahead is released

const MAX_OUTPUT_WAIT = 600; // how long an output is sent again to nodes that have no room
const RESEND_DELAY = 2;

/** The state of Client.work: a task per running job, and loops that lease, renew and report. */
export class Worker {
  #transport;
  #config;
  /** @type {Host} */
  #host;
  #stop;
  #releasedAt = 0; // when a stop released the unfinished jobs
  /** @type {unknown} Why the worker cannot continue. */
  #error;
  #isClosed = false;
  #isLeasing = true;
  /** @type {Promise<unknown> | undefined} Settles when the last lease request has ended. */
  #leasing;
  #isServed = false; // a lease request has succeeded
  #demand;
  #texts;
  #renewals;
  #renewalInterval;
  #keeper;
  /** @type {Lease[]} The jobs that wait for a slot, oldest first. */
  #waiting = [];
  /** Whether a waiting job was released since the last lease request began. No later job may overtake it. */
  #isReleasing = false;
  /** @type {Set<Lease>} The waiting jobs that were released, until the node has them back. */
  #released = new Set();
  /** @type {Set<Lease>} The jobs that occupy a slot. A cancelled handler keeps its slot until it returns. */
  #slots = new Set();
  /** @type {Map<string, Lease>} The started jobs whose outcome is still open, by ticket. */
  #running = new Map();
  /** @type {Set<string>} The tickets to renew, until the node has the outcome. */
  #held = new Set();
  /** @type {LineQueue<Report>} */
  #reports = new LineQueue();
  /** @type {Set<AbortController>} The requests and pauses that closing interrupts. */
  #pending = new Set();
  #mayLease = new Condition();
  #mayReport = new Condition();

  /**
   * @param {Transport} transport
   * @param {ReturnType<typeof workerConfig>} config
   * @param {Omit<Host, "isStopping">} host
   */
  constructor(transport, config, host) {
    this.#transport = transport;
    this.#config = config;
    this.#host = { ...host, isStopping: () => this.#shouldStop() };
    this.#demand = new Demand(config.concurrency);
    this.#texts = new TextSender(this.#request, transport);
    this.#stop = new Stop(config, () => this.#shouldStop());
    this.#renewals = new Renewals(this.#request, config.lease);
    this.#renewalInterval = Math.min((config.lease ?? Infinity) / 3, MAX_RENEWAL_INTERVAL);
    this.#keeper = new LeaseKeeper(transport, `/v1/renewals${queryString({ lease: config.lease })}`, this.#renewalInterval);
  }

  async run() {
    this.#stop.listen();
    activeWorkers.add(this);
    try {
      this.#watch(this.#renewLoop());
      for (let i = 0; i < BATCHES_IN_FLIGHT; i++) this.#watch(this.#reportLoop());
      this.#leasing = this.#leaseLoop().finally(() => (this.#isLeasing = false));
      this.#watch(this.#leasing);
      await this.#supervise(() => this.#shouldStop(), Infinity);
      await this.#shutDown(this.#config.shutdownTimeout);
    } finally {
      this.#stop.close();
      this.#keeper.close();
      activeWorkers.delete(this);
      if (this.#stop.signals > 0) {
        warnUnlessExiting(this.#transport.warn);
        exitIfAbandoned(this.#releasedAt + KILL_DELAY - now(), this.#transport.warn);
      }
      this.#isClosed = true;
      this.#mayReport.notify();
      for (const controller of this.#pending) controller.abort();
    }
    if (this.#error) throw this.#error;
    if (this.#held.size > 0) throw new Unavailable(`stopped without reporting ${this.#held.size} jobs; they will run again`);
  }

  #shouldStop() {
    return Boolean(this.#isClosed || this.#stop.signals || this.#error || this.#config.signal?.aborted);
  }

  /**
   * Stops the worker if the task fails.
   * @param {Promise<unknown>} task
   */
  #watch(task) {
    task.catch((error) => (this.#error ??= error));
  }

  /**
   * Calls action with a signal that is aborted when the worker closes.
   * @template T
   * @param {(signal: AbortSignal) => Promise<T>} action
   */
  async #untilClosed(action) {
    const controller = new AbortController();
    if (this.#isClosed) controller.abort();
    this.#pending.add(controller);
    try {
      return await action(controller.signal);
    } finally {
      this.#pending.delete(controller);
    }
  }

  /** @type {Transport["request"]} */
  #request = (method, path, options) => {
    return this.#untilClosed((signal) => this.#transport.request(method, path, { ...options, signal, isServed: this.#isServed }));
  };

  /** @param {number} seconds */
  #pause(seconds) {
    return this.#untilClosed((signal) => sleep(seconds, signal));
  }

  /**
   * Logs an error and pauses, or throws the error if retrying cannot help.
   * @param {unknown} error
   * @param {string} action
   */
  async #pauseAfter(error, action, delay = 1) {
    if (!(error instanceof WorkmanagerError)) throw error;
    if (!isTemporary(error) && !isTooLarge(error)) throw error;
    this.#transport.warnOfRefusal(error, `cannot ${action}, retrying: ${error.message}`);
    await this.#pause(delay);
  }

  /**
   * Enforces the jobs' timeouts until isDone() or the timeout.
   * @param {() => boolean} isDone
   * @param {number} timeout
   */
  async #supervise(isDone, timeout) {
    const deadline = now() + timeout;
    while (!isDone() && now() < deadline) {
      await sleep(0.05);
      this.#keeper.beat();
      for (const lease of this.#running.values()) {
        if (lease.deadline > now()) continue;
        const reason = `${TIMED_OUT} ${lease.job.timeout} s`;
        this.#cancel(lease, reason);
        lease.execution.notify(timeoutError(reason));
        this.#report(lease, { error: reason });
      }
      this.#checkStuck();
      this.#dispatch();
    }
  }

  /** Logs the cancelled handlers that do not return, and stops a worker that has lost all its slots to them. */
  #checkStuck() {
    const time = now();
    let lost = 0;
    for (const lease of this.#slots) {
      if (time >= lease.lostAt) lost++;
      if (time < lease.warnAt) continue;
      lease.warnAt = Infinity;
      this.#transport.warn(`${jobLabel(lease.job)}: the handler is stuck: it ignores job.signal, and keeps its slot until it returns`);
    }
    if (lost === this.#config.concurrency) {
      const cause = `for ${STUCK_LIMIT} s in handlers that timed out, or for an hour in cancelled ones`;
      this.#error ??= new WorkmanagerError(`all ${lost} slots have been stuck ${cause}`);
    }
  }

  /** @param {number} timeout */
  async #shutDown(timeout) {
    this.#stop.endWaits();
    this.#dispatch();
    if (this.#running.size > 0) {
      const noun = this.#running.size === 1 ? "job" : "jobs";
      this.#transport.warn(`stopping: waiting up to ${timeout} s for ${this.#running.size} running ${noun}`);
    }
    await this.#supervise(() => this.#running.size === 0 || this.#stop.signals > 1, timeout);
    const unfinished = [...this.#running.values()];
    for (const lease of unfinished) this.#cancel(lease, "the worker is stopping");
    await this.#supervise(() => this.#slots.size === 0, UNWIND_TIMEOUT);
    await this.#supervise(() => !this.#isLeasing, LEASE_POLL + 1); // an open lease request would get the released jobs
    this.#releaseUnfinished(unfinished);
    await this.#supervise(() => this.#held.size === 0, this.#error ? 1 : FINAL_REPORT_TIMEOUT);
  }

  /**
   * Releases the jobs that a stop has cancelled. After a signal, one whose handler still runs waits for the exit.
   * @param {Lease[]} leases
   */
  #releaseUnfinished(leases) {
    this.#releasedAt = now();
    for (const lease of leases) {
      if (this.#stop.signals > 0 && lease.isStarted && this.#slots.has(lease)) {
        abandoned.add(lease);
        lease.isAbandoned = true;
        this.#report(lease, { back: true, retry_after: RELEASE_DELAY });
      } else {
        this.#report(lease, { back: true });
      }
    }
  }

  async #leaseLoop() {
    const { handlers, lease, name } = this.#config;
    const rotation = new KindRotation([...handlers.keys()]);
    while (!this.#shouldStop()) {
      const unreported = this.#held.size - this.#stop.waitingFailures();
      const jobs = this.#demand.count(this.#slots.size + this.#waiting.length, unreported);
      if (this.#waiting.length === 0 && this.#released.size === 0) this.#isReleasing = false;
      if (jobs === 0 || this.#isReleasing) {
        await this.#mayLease.wait();
        continue;
      }
      const { kinds, wait } = rotation.next();
      const askedAt = now();
      let batch;
      try {
        batch = await this.#request("POST", `/v1/work/${kinds.map(segment).join(",")}`, {
          query: { worker: name, lease, jobs },
          wait: this.#demand.hasBacklog ? 0 : wait, // the jobs after a pause may be too long to lease ahead
          retryFor: 5,
          parse: (body, status) => (status === 204 ? undefined : objectWith("jobs")(body)), // 204: no job is due
        });
        this.#isServed = true;
      } catch (error) {
        if (kinds.length > 1 && error instanceof WorkmanagerError && error.code === "invalid") rotation.start();
        else await this.#pauseAfter(error, "lease jobs");
      }
      /** @type {unknown[]} */
      const leased = batch?.jobs ?? [];
      rotation.record(leased.length);
      this.#demand.hasBacklog = leased.length >= jobs;

      let leases = leased.map((job, position) => this.#hold(job, kinds, position));
      if (leases.length > 0 && now() - askedAt > lease / 3) leases = await this.#dropLost(leases);
      this.#waiting.push(...leases);

      // With a backlog the next request leaves first, so that the node and the handlers work at the same time.
      if (this.#demand.hasBacklog) this.#watch(nextTurn().then(() => this.#dispatch()));
      else this.#dispatch();
    }
  }

  /**
   * Begins to renew a new job's lease, and returns that lease.
   * @param {any} leased A job of a LeaseBatch.
   * @param {string[]} kinds The kinds that were requested.
   * @param {number} position The job's index in the batch.
   */
  #hold(leased, kinds, position) {
    const kind = kinds.length === 1 ? kinds[0] : leased.action.kind;
    const handler = this.#config.handlers.get(kind);
    if (!handler) throw new WorkmanagerError(`job ${leased.id} has the kind ${kind}, which was not requested`);
    const controller = new AbortController();
    const { id, name, action, needs, retries_left, group, label, headers } = leased;
    const attempt = leased.run_attempt ?? leased.attempt;
    const info = { id, kind: action.kind, name, attempt, args: action.args, timeout: needs.timeout, retries_left, group, label, headers };
    const input = Buffer.from(leased.input ?? "", "base64");
    const job = newAttempt(info, input, (fraction) => (lease.progress = fraction), (text) => {
      if (this.#running.has(lease.ticket)) this.#texts.add(lease.ticket, text);
    }, this.#transport.warn);
    const execution = new Execution(handler, job, controller, this.#host);
    /** @type {Lease} */
    const lease = {
      ticket: leased.lease,
      job: execution.job,
      inputBytes: leased.input_bytes,
      execution,
      leasedAt: now(),
      isAhead: this.#slots.size + this.#waiting.length + position >= this.#config.concurrency,
      isStarted: false,
      deadline: Infinity,
      warnAt: Infinity,
      lostAt: Infinity,
      record: undefined,
      controller,
    };
    this.#held.add(lease.ticket);
    if (!lease.isAhead) this.#keeper.add(lease); // the others must not wait for a blocked worker
    return lease;
  }

  /**
   * Renews the leases of a response that was read late, and returns those that are still valid. While the event loop
   * was blocked, they may have expired and other workers may have got their jobs.
   * @param {Lease[]} leases
   */
  async #dropLost(leases) {
    let refused;
    try {
      refused = new Set(await this.#renewAll(leases.map(({ ticket }) => ticket)));
    } catch (error) {
      if (!(error instanceof WorkmanagerError)) throw error;
      return leases; // the next renewal tries again
    }

    for (const lease of leases) {
      if (refused.has(lease.ticket)) this.#forget(lease);
    }
    return leases.filter(({ ticket }) => !refused.has(ticket));
  }

  /** Starts waiting jobs in the free slots, and releases them all once the first cannot start in time. */
  #dispatch() {
    const time = now();
    while (this.#waiting.length > 0) {
      const lease = this.#waiting[0];
      const isOverdue = lease.isAhead && time - lease.leasedAt > MAX_SLOT_WAIT;
      const mustRelease = this.#shouldStop() || this.#isReleasing || isOverdue;
      if (!mustRelease && this.#slots.size === this.#config.concurrency) break;
      this.#waiting.shift();
      if (mustRelease) {
        this.#isReleasing = true;
        this.#released.add(lease);
        this.#demand.record(Infinity);
        this.#report(lease, { back: true });
      } else {
        this.#watch(this.#occupySlot(lease).then(() => this.#dispatch()));
      }
    }
    this.#mayLease.notify();
  }

  /** @param {Lease} lease */
  async #occupySlot(lease) {
    const start = now();
    lease.deadline = start + (lease.job.timeout ?? Infinity);
    this.#running.set(lease.ticket, lease);
    this.#slots.add(lease);
    this.#keeper.add(lease);
    try {
      await this.#loadInput(lease);
      if (this.#running.has(lease.ticket)) await this.#execute(lease);
    } finally {
      this.#slots.delete(lease);
      abandoned.delete(lease);
      this.#demand.record(lease.isRefused ? Infinity : now() - start);
    }
  }

  /**
   * Downloads an input that was too large to come with the lease.
   * @param {Lease} lease
   */
  async #loadInput(lease) {
    if (lease.job.input.length === lease.inputBytes) return;
    /** @param {Buffer} body */
    const parse = (body) => {
      if (body.length !== lease.inputBytes) throw new Error(`expected ${lease.inputBytes} bytes`);
      return body;
    };
    try {
      lease.job.input = await this.#request("GET", `/v1/leases/${lease.ticket}/input`, { parse });
    } catch (error) {
      if (this.#cancel(lease, `cannot download the input: ${error}`)) {
        this.#report(lease, { back: true, retry_after: "5s" });
      }
    }
  }

  /** @param {Lease} lease */
  async #execute(lease) {
    lease.isStarted = true;
    lease.deadline = now() + (lease.job.timeout ?? Infinity); // another handler may have blocked the event loop
    this.#keeper.setDeadline(lease, lease.deadline);
    const result = await lease.execution.run();
    if (!this.#settle(lease)) return;

    const failedAt = "error" in result ? now() : Infinity;
    const flushing = this.#texts.flush(lease.ticket);
    if (flushing) await flushing;
    if ("error" in result && snoozesKind(result.error)) {
      await this.#snoozeKind(lease, failureOutcome(lease.execution, result.error));
    } else if ("error" in result) {
      this.#watch(this.#reportFailure(lease, result.error, failedAt)); // it may wait, but needs no slot
    } else if (result.body.length <= MAX_INLINE_OUTPUT) {
      this.#report(lease, { output: result.body.toString("base64"), type: result.type });
    } else {
      await this.#upload(lease, result.body, result.type);
    }
  }

  /**
   * Reports a handler's exception, or releases the job if the stop has caused it.
   * @param {Lease} lease
   * @param {unknown} error
   * @param {number} failedAt
   */
  async #reportFailure(lease, error, failedAt) {
    const isExcused = error instanceof Release || (await this.#stop.hasCaused(error, failedAt));
    if (!isExcused) {
      this.#report(lease, failureOutcome(lease.execution, error));
      return;
    }

    const { message, stderr } = classify(error instanceof Release ? error.cause : error, this.#transport.warn);
    lease.execution.warn(`releasing the job, since the stop has interrupted attempt ${lease.job.attempt}: ${message}`);
    await Promise.allSettled([this.#leasing]); // or an open lease request would get the job again
    this.#report(lease, { back: true, error: message, stderr: stderr.toString("base64") });
  }

  /**
   * Sends a snooze in its own request, since a batch has no scope. The jobs that were leased ahead would be refused
   * too, so they are released.
   * @param {Lease} lease
   * @param {Outcome} outcome
   */
  async #snoozeKind(lease, outcome) {
    lease.isRefused = true;
    this.#demand.record(Infinity);
    this.#isReleasing ||= this.#waiting.some(({ isAhead }) => isAhead);
    this.#dispatch();

    const query = { back: true, retry_after: outcome.retry_after, scope: "kind" };
    try {
      await this.#request("DELETE", `/v1/leases/${lease.ticket}`, { query, retryFor: Infinity, parse: objectWith("id") });
      this.#forget(lease);
    } catch (error) {
      if (!(error instanceof WorkmanagerError)) throw error;
      this.#report(lease, outcome); // a batch handles each kind of refusal
    }
  }

  /**
   * Sends an output in its own request, again while the nodes have no room, or reports why it was rejected.
   * @param {Lease} lease
   * @param {Buffer} body
   * @param {string} type
   */
  async #upload(lease, body, type) {
    const options = { body, headers: { "Content-Type": type }, retryFor: Infinity, parse: objectWith("id") };
    const deadline = now() + MAX_OUTPUT_WAIT;
    for (;;) {
      try {
        await this.#request("PUT", `/v1/leases/${lease.ticket}`, options);
        this.#forget(lease);
        return;
      } catch (error) {
        if (!(error instanceof WorkmanagerError)) throw error;
        if (error.status === 507 && now() < deadline) {
          await this.#pauseAfter(error, "upload an output", RESEND_DELAY);
          continue;
        }
        let reason = error.message;
        if (isTooLarge(error) && error.code === "") {
          reason = `${body.length} bytes exceed a proxy's limit on request bodies (HTTP 413; client_max_body_size in nginx)`;
        } else if (error.status === 507) { // as a node words it, so that one filter finds both
          reason = `the node had no room for the output for 10 minutes: ${reason}`;
        }
        this.#transport.warn(`${jobLabel(lease.job)}: the output was rejected: ${reason}`);
        this.#report(lease, { error: `the output was rejected: ${reason}`, final: isTooLarge(error) });
        return;
      }
    }
  }

  /**
   * Stops renewing a lease that has ended.
   * @param {Lease} lease
   */
  #forget(lease) {
    this.#held.delete(lease.ticket);
    this.#keeper.delete(lease);
    this.#released.delete(lease);
    this.#mayLease.notify();
  }

  /**
   * Claims the right to decide the attempt's outcome. Only the first caller gets it.
   * @param {Lease} lease
   */
  #settle(lease) {
    this.#keeper.setDeadline(lease, Infinity);
    return this.#running.delete(lease.ticket);
  }

  /**
   * Like settle, and tells the handler to return.
   * @param {Lease} lease
   * @param {string} reason
   */
  #cancel(lease, reason) {
    if (!this.#settle(lease)) return false;
    this.#texts.drop(lease.ticket);
    this.#transport.warn(`${jobLabel(lease.job)}: cancelling attempt ${lease.job.attempt}: ${reason}`);
    lease.warnAt = now() + UNWIND_TIMEOUT;
    lease.lostAt = Math.min(lease.deadline + STUCK_LIMIT, now() + CANCELLED_LIMIT);
    lease.controller.abort(new Error(reason));
    return true;
  }

  /**
   * @param {Lease} lease
   * @param {Outcome} outcome
   */
  #report(lease, outcome) {
    lease.execution.notifyOutcome(outcome);

    const { output, ...rest } = outcome;
    const members = JSON.stringify({ lease: lease.ticket, ...rest });
    const line = output === undefined ? members : `${members.slice(0, -1)},"output":"${output}"}`; // base64 needs no escaping
    this.#reports.items.push({ lease, outcome, line });
    this.#mayReport.notify();
  }

  async #reportLoop() {
    while (!this.#isClosed) {
      const batch = this.#reports.take();
      if (batch.length === 0) {
        await this.#mayReport.wait();
        continue;
      }
      try {
        await this.#sendReports(batch);
      } catch (error) {
        if (isTooLarge(error) && this.#resendSmaller(batch)) continue;
        this.#demand.record(Infinity);
        await this.#pauseAfter(error, "report results");
        this.#reports.items.unshift(...batch);
      }
    }
  }

  /** @param {Report[]} batch */
  async #sendReports(batch) {
    const replies = await this.#request("POST", "/v1/leases", {
      body: joinLines(batch),
      headers: reportHeaders(batch),
      parse: (body) => parseReplies(body, batch.length),
    });
    const again = [];
    for (const [index, { lease, outcome }] of batch.entries()) {
      const { error } = replies[index];
      const next = error && nextOutcome(outcome, error);
      if (next === outcome) this.#transport.warnOfRefusal(error, `cannot report results, retrying: ${error.detail}`);
      else if (error) this.#transport.warn(`${jobLabel(lease.job)}: a report was rejected: ${error.detail}`);
      if (next) again.push({ lease, next });
      else this.#forget(lease);
    }
    if (again.length === 0) return;

    this.#demand.record(Infinity);
    await this.#pause(0.5);
    for (const { lease, next } of again) this.#report(lease, next);
  }

  /**
   * Sends a batch that was too large in smaller requests. It returns false if there are none.
   * @param {Report[]} batch
   */
  #resendSmaller(batch) {
    const { lease, outcome } = batch[0];
    if (batch.length > 1) {
      this.#reports.halve(batch);
      this.#reports.items.unshift(...batch);
    } else if (outcome.output && outcome.type) {
      this.#watch(this.#upload(lease, Buffer.from(outcome.output, "base64"), outcome.type)); // it may fit without base64
    } else if (outcome.stderr) {
      const stderr = Buffer.from(outcome.stderr, "base64");
      this.#report(lease, { ...outcome, stderr: stderr.toString("base64", Math.ceil(stderr.length / 2)) });
    } else {
      return false;
    }
    return true;
  }

  async #renewLoop() {
    while (!this.#isClosed) {
      await this.#pause(this.#renewalInterval);
      try {
        await this.#renewAll();
      } catch (error) {
        await this.#pauseAfter(error, "renew leases", 0); // a pause could outlast a short lease
      }
    }
  }

  /** Renews leases in batches, and returns the refused tickets. It empties its argument. */
  async #renewAll(tickets = [...this.#held]) {
    const refused = [];
    for await (const ticket of this.#renewals.renewAll(tickets, (held) => this.#running.get(held)?.progress)) {
      await this.#renewAlone(ticket);
      refused.push(ticket);
    }
    return refused;
  }

  /**
   * Renews one lease, with its progress. Unlike a batch, this gives the reason for a refusal.
   * @param {string} ticket
   */
  async #renewAlone(ticket) {
    const lease = this.#running.get(ticket);
    if (!lease) return;
    try {
      await this.#renewals.renewOne(ticket, lease.progress);
    } catch (error) {
      if (!(error instanceof WorkmanagerError)) throw error;
      if (error instanceof Unavailable || ![403, 404, 410].includes(error.status)) {
        this.#transport.warnOfRefusal(error, `${jobLabel(lease.job)}: cannot renew the lease: ${error.message}`);
      } else if (this.#cancel(lease, error.message)) {
        this.#forget(lease);
      }
    }
  }
}
