// Client, which submits, queries and controls jobs, and starts workers.

import process from "node:process";

import { newSubmission, Submitter } from "./batching.mjs";
import { bulkCalls, BulkSubmit } from "./bulk.mjs";
import { jobPath, newKey, now, optionSeconds, segment, sleep } from "./encoding.mjs";
import { Unavailable, warnOnStderr, WorkmanagerError } from "./errors.mjs";
import { workerConfig } from "./execution.mjs";
import { currentParent, submitHeaders, takeFollowUp, watchWait } from "./follow_ups.mjs";
import { HandlerProcess, takeHandlerSocket } from "./handler_process.mjs";
import { newNodeSteps } from "./node_steps.mjs";
import {
  filterParams,
  HeaderSource,
  isFilter,
  limitChanges,
  limitsInEffect,
  listedIDs,
  rejectFilter,
  rejectGuards,
  rejectUnknown,
  rescheduleQuery,
  scheduleSpec,
} from "./options.mjs";
import { PlainWaits } from "./plain_waits.mjs";
import { checkStepName } from "./steps.mjs";
import { splitNodes, Transport } from "./transport.mjs";
import { dataToJSON } from "./values.mjs";
import { JobReader } from "./waiting.mjs";
import { POLL } from "./watching.mjs";
import { Worker } from "./worker.mjs";

/** @import { Buffer } from "node:buffer" */
/** @import { Action, ActionOptions, Counts, Duration, Filter, FilterArgument, Handler, Handlers, Job } from "./models.mjs" */
/** @import { JobHeaders, RescheduleOptions, RetryOptions, Schedule, ScheduleOptions, SubmitArguments } from "./models.mjs" */
/** @import { Limit, LimitOptions, NewJob, SubmitOptions, TextUpdate, WorkOptions } from "./models.mjs" */
/** @import { ActionParams, FilterParams } from "./options.mjs" */
/** @import { StepStore } from "./node_steps.mjs" */

const ACTION_POLL = 0.25; // between requests for the progress of an action
const INTERRUPTIONS = ["stopping", "not_found", "unavailable"]; // the codes of an action whose node has stopped or lost it

export const JOB_STATES = ["queued", "leased", "completed", "failed", "cancelled"];
export const DELAYED_STATES = ["retrying", "snoozed", "scheduled"];
export const WAITING_STATES = [...DELAYED_STATES, "held", "unanswered"]; // of queued jobs; only filters have them

/**
 * The methods by which the actions, jobs and count reach the jobs. FakeClient has its own.
 * @typedef {object} JobAccess
 * @property {(action: ActionName, job: Job | string, extra: ActionParams) => Promise<Job>} changeOne
 * @property {(action: ActionName, selection: FilterParams | string[], dryRun: boolean, extra: ActionParams) => Promise<Action>} changeMatching
 * @property {(params: FilterParams, signal?: AbortSignal) => AsyncIterable<Job> | Iterable<Job>} matchingJobs
 * @property {(params: FilterParams) => Promise<Partial<Counts> | undefined>} [totals] Undefined if not all were counted.
 */

/** @typedef {"cancel" | "purge" | "retry" | "reschedule"} ActionName */

/** @type {WeakMap<object, JobAccess & {stepStore: StepStore}>} By FakeClient. Unlike a member, this stays out of the declared types. */
export const fakeAccess = new WeakMap();

/**
 * A connection to a node or a pair.
 * @template {Record<string, any>} [Kinds=Record<string, any>] The type of each kind's data, for the compiler to check.
 */
export class Client {
  #transport;
  #headers;
  #reader;
  #stepStore;
  /** @type {Map<string, Submitter>} By what the jobs of a request share: ack, isFollowUp and whether they have parents. */
  #submitters = new Map();

  /**
   * nodes, token and ca default to WORKMANAGER_NODE, WORKMANAGER_TOKEN and WORKMANAGER_CA, as in client.env.
   * @param {object} [options]
   * @param {string | string[] | undefined} [options.nodes]
   * @param {string | undefined} [options.token] "@FILE" is read from that file for each request.
   * @param {string | undefined} [options.ca] The path of the CA certificate.
   * @param {Duration | undefined} [options.retryFor] How long a call retries before it throws Unavailable; 30 by default.
   * @param {((message: string) => void) | undefined} [options.warn] Gets warnings, which by default go to stderr.
   * @param {(() => JobHeaders | undefined) | undefined} [options.headers] Returns the headers of each submit, in the caller's async
   *   context. If it fails, the job is stored without them.
   */
  constructor({ nodes, token, ca, retryFor = 30, warn = warnOnStderr, headers, ...unknown } = {}) {
    rejectUnknown(unknown);
    retryFor = optionSeconds("retryFor", retryFor);
    nodes ||= process.env.WORKMANAGER_NODE || "http://127.0.0.1:5000";
    const urls = [nodes].flat().flatMap(splitNodes);
    this.#transport = new Transport(urls, token ?? process.env.WORKMANAGER_TOKEN ?? "", ca, retryFor, warn);
    this.#headers = new HeaderSource(headers, warn);
    this.#reader = new JobReader(this.#transport);
    this.#stepStore = newNodeSteps(this.#transport, this.#reader);
  }

  /**
   * Submits a job whose input is data: bytes, text, or any other value as JSON. Concurrent calls share requests,
   * and have no order.
   * @template {keyof Kinds & string} Kind
   * @param {Kind} kind
   * @param {SubmitArguments<Kinds[Kind]>} args
   * @returns {Promise<Job>}
   */
  async submit(kind, ...args) {
    const [data, options = {}] = args;
    const submission = await newSubmission(kind, data, options, this.#headers);
    const shared = `${submission.query.ack} ${submission.isFollowUp} ${Boolean(submission.parent)}`;
    let submitter = this.#submitters.get(shared);
    if (!submitter) {
      submitter = new Submitter(this.#transport);
      this.#submitters.set(shared, submitter);
    }
    return submitter.submit(submission);
  }

  /**
   * Submits jobs in order, in few requests, and returns them in that order. All are encoded before the first is sent.
   *
   * After a refusal or an outage, it sends no further request and throws SubmitFailed. The later jobs of the same
   * request may be stored, but none that its group orders after a job that is not.
   * @template {keyof Kinds & string} Kind
   * @param {Iterable<NewJob<Kinds, Kind>>} jobs Such as [{ kind: "mail", data: user, retries: 5 }].
   * @param {Pick<SubmitOptions, "ack">} [options]
   * @returns {Promise<Job[]>}
   */
  async submitMany(jobs, options = {}) {
    const calls = await bulkCalls(jobs, options, this.#headers);
    return new BulkSubmit(this.#transport, calls).run();
  }

  /**
   * Returns the current state of a job, given the job or its ID.
   * @param {Job | string} job
   * @returns {Promise<Job>}
   */
  async get(job) {
    return this.#reader.get(job);
  }

  /**
   * Returns the job once it has completed, failed or been cancelled. At the timeout it throws a TimeoutError.
   *
   * Concurrent waits share a few requests. One may return up to 0.1 s late for every 1,000 of them.
   * @param {Job | string} job
   * @param {{timeout?: Duration, signal?: AbortSignal}} [options]
   * @returns {Promise<Job>}
   */
  async wait(job, { timeout = Infinity, signal, ...unknown } = {}) {
    rejectUnknown(unknown);
    return watchWait(this.#reader.wait(job, optionSeconds("timeout", timeout), signal));
  }

  /**
   * Waits for a job and returns its output, or throws JobFailed.
   * @param {Job | string} job
   * @param {{timeout?: Duration, signal?: AbortSignal}} [options]
   * @returns {Promise<Buffer>}
   */
  async output(job, { timeout = Infinity, signal, ...unknown } = {}) {
    rejectUnknown(unknown);
    return watchWait(this.#reader.output(job, optionSeconds("timeout", timeout), signal));
  }

  /**
   * Gives a job the value for its waitFor with that name, even before it waits. The first answer stays: a different
   * one, or one after the wait's timeout, throws an error with the code "conflict".
   * @param {Job | string} job
   * @param {string} name
   * @param {unknown} [value] Any JSON value but null; true if it is omitted.
   * @returns {Promise<void>}
   */
  async answer(job, name, value) {
    checkStepName(name);
    const json = dataToJSON(arguments.length > 2 ? value : true); // a missing member of a form must approve nothing
    if (json === undefined || json === "null") throw new TypeError("an answer must be a JSON value other than null, which waitFor returns at its timeout");

    const store = fakeAccess.get(this)?.stepStore ?? this.#stepStore;
    await store.storeAnswer(job, name, json);
  }

  /**
   * Yields the text that a job's handler emits, from its start, until the job has ended. At the timeout it throws a
   * TimeoutError. The text is a preview, so call output afterwards.
   * @param {Job | string} job
   * @param {{timeout?: Duration, signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<TextUpdate, void>}
   */
  async *follow(job, { timeout = Infinity, signal, ...unknown } = {}) {
    rejectUnknown(unknown);
    yield* this.#reader.follow(job, optionSeconds("timeout", timeout), signal);
  }

  /**
   * Yields the jobs that match a filter, or all jobs, oldest first.
   * @param {Filter<keyof Kinds & string> & {limit?: number, signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<Job, void>}
   */
  async *jobs({ limit = Infinity, signal, ...filter } = {}) {
    const params = filterParams(filter);
    if (limit <= 0) return;
    let count = 0;
    for await (const job of this.#access().matchingJobs(params, signal)) {
      yield job;
      count++;
      if (count >= limit) return;
    }
  }

  /**
   * Returns how many of the jobs that match a filter, or of all jobs, are in each state.
   * @param {Filter<keyof Kinds & string>} [filter]
   * @returns {Promise<Counts>}
   */
  async count(filter = {}) {
    const params = filterParams(filter);
    const counts = { queued: 0, leased: 0, completed: 0, failed: 0, cancelled: 0 };
    const totals = await this.#access().totals?.(params);
    if (totals) return { ...counts, ...totals };

    for await (const job of this.#access().matchingJobs(params)) counts[job.state]++;
    return counts;
  }

  /**
   * Cancels the jobs that match a filter.
   * @template {never} [Erased=never]
   * @template {string} [Hidden=any]
   * @overload
   * @param {FilterArgument<ActionOptions<keyof Kinds & string>, Hidden> | Erased} filter
   * @returns {Promise<Action | Erased>}
   */
  /**
   * Cancels the jobs of a list, as one action.
   * @template {never} [Erased=never]
   * @template {string} [Hidden=any]
   * @overload
   * @param {FilterArgument<readonly (Job | string)[], Hidden> | Erased} jobs
   * @param {{dryRun?: boolean} | Erased} [options]
   * @returns {Promise<Action | Erased>}
   */
  /**
   * Cancels a job and returns it. A job that has ended does not change.
   * @template {never} [Erased=never]
   * @template {string} [Hidden=any]
   * @overload
   * @param {Job | string} job
   * @returns {Promise<Job>}
   */
  /** @param {any[]} args */
  async cancel(...args) {
    return this.#change("cancel", args[0], args[1], {});
  }

  /**
   * Cancels and erases the jobs that match a filter. It misses the jobs that handlers submit meanwhile, so repeat it
   * until it changes nothing.
   * @template {never} [Erased=never]
   * @template {string} [Hidden=any]
   * @overload
   * @param {FilterArgument<ActionOptions<keyof Kinds & string>, Hidden> | Erased} filter
   * @returns {Promise<Action | Erased>}
   */
  /**
   * Cancels and erases the jobs of a list, as one action.
   * @template {never} [Erased=never]
   * @template {string} [Hidden=any]
   * @overload
   * @param {FilterArgument<readonly (Job | string)[], Hidden> | Erased} jobs
   * @param {{dryRun?: boolean} | Erased} [options]
   * @returns {Promise<Action | Erased>}
   */
  /**
   * Cancels a job unless it has ended, erases its name, input, output and errors, and returns it.
   * @template {never} [Erased=never]
   * @template {string} [Hidden=any]
   * @overload
   * @param {Job | string} job
   * @returns {Promise<Job>}
   */
  /** @param {any[]} args */
  async purge(...args) {
    return this.#change("purge", args[0], args[1], {});
  }

  /**
   * Retries the failed jobs that match a filter. With redo, it skips those that have no such failed step.
   * @template {never} [Erased=never]
   * @template {string} [Hidden=any]
   * @overload
   * @param {FilterArgument<ActionOptions<keyof Kinds & string> & RetryOptions, Hidden> | Erased} filter
   * @param {Erased} [options] Never given: the filter has the options.
   * @returns {Promise<Action | Erased>}
   */
  /**
   * Retries the failed jobs of a list, as one action.
   * @template {never} [Erased=never]
   * @template {string} [Hidden=any]
   * @overload
   * @param {FilterArgument<readonly (Job | string)[], Hidden> | Erased} jobs
   * @param {RetryOptions & {dryRun?: boolean} | Erased} [options]
   * @returns {Promise<Action | Erased>}
   */
  /**
   * Queues a failed job again and returns it.
   * @template {never} [Erased=never]
   * @template {string} [Hidden=any]
   * @overload
   * @param {Job | string} job
   * @param {number | RetryOptions} [options] A number is ignored, so that this can be the callback of map.
   * @returns {Promise<Job>}
   */
  /** @param {any[]} args */
  async retry(...args) {
    const [target, options] = args;
    const given = isFilter(target) ? target : options;
    if (target?.id && target.redo) throw new TypeError('retry takes redo in a second argument, as in retry(job, { redo: "ship" })');
    if (!Object.hasOwn(given ?? {}, "redo")) return this.#change("retry", target, options, {});

    const { redo, ...rest } = given;
    if (redo !== undefined) checkStepName(redo);
    return isFilter(target) ? this.#change("retry", rest, options, { redo }) : this.#change("retry", target, rest, { redo });
  }

  /**
   * Moves the start of the jobs that match a filter, whose state must be retrying, snoozed or scheduled.
   * @template {never} [Erased=never]
   * @template {string} [Hidden=any]
   * @overload
   * @param {FilterArgument<ActionOptions<keyof Kinds & string> & RescheduleOptions, Hidden> | Erased} filter
   * @param {Erased} [options] Never given: the filter has the options.
   * @returns {Promise<Action | Erased>}
   */
  /**
   * Moves the start of the jobs of a list, as one action.
   * @template {never} [Erased=never]
   * @template {string} [Hidden=any]
   * @overload
   * @param {FilterArgument<readonly (Job | string)[], Hidden> | Erased} jobs
   * @param {RescheduleOptions & {dryRun?: boolean} | Erased} [options]
   * @returns {Promise<Action | Erased>}
   */
  /**
   * Moves the start of a scheduled, snoozed or retrying job, by default to now, and returns the job.
   * @template {never} [Erased=never]
   * @template {string} [Hidden=any]
   * @overload
   * @param {Job | string} job
   * @param {RescheduleOptions} [options]
   * @returns {Promise<Job>}
   */
  /** @param {any[]} args */
  async reschedule(...args) {
    const [target, options, extra] = args;
    rejectGuards(extra);
    rejectFilter(extra);
    if (Array.isArray(target)) return this.#changeListed("reschedule", target, options, {});
    if (!isFilter(target)) {
      if (target?.delay !== undefined || target?.runAt !== undefined) throw new TypeError("reschedule takes a job's time in a second argument, as in reschedule(job, { delay: 60 })");
      return this.#change("reschedule", target, options, rescheduleQuery(options));
    }
    const { delay, runAt, ...filter } = target;
    return this.#change("reschedule", filter, options, rescheduleQuery({ delay, runAt }));
  }

  /**
   * Applies an action to a job, to a list of jobs, or to the jobs that match a filter.
   * @param {ActionName} action
   * @param {any} target
   * @param {any} options The caller's second argument. A dryRun in the wrong place must not be ignored.
   * @param {ActionParams} extra
   * @returns {Promise<Job | Action>}
   */
  #change(action, target, options, extra) {
    if (Array.isArray(target)) return this.#changeListed(action, target, options, extra);
    if (!isFilter(target)) {
      rejectGuards(target);
      rejectGuards(options);
      rejectFilter(options);
      return this.#access().changeOne(action, target, extra);
    }
    if (options !== undefined) throw new TypeError(`${action} takes a filter and its options in one object, such as { state: "retrying", dryRun: true }`);
    const { dryRun, ...filter } = target;
    if (Object.keys(filter).length === 0) throw new TypeError('give a job, its ID, or a filter such as { kind: "mail" }');
    return this.#access().changeMatching(action, filterParams(filter), Boolean(dryRun), extra);
  }

  /**
   * @param {ActionName} action
   * @param {(Job | string)[]} jobs
   * @param {RescheduleOptions & {dryRun?: boolean} | undefined} options
   * @param {ActionParams} extra
   * @returns {Promise<Action>}
   */
  async #changeListed(action, jobs, options = {}, extra) {
    if (typeof options !== "object" || options instanceof Date) throw new TypeError(`${action} takes a list's options in an object, such as { dryRun: true }`);
    const { dryRun, ...time } = options;
    if (action !== "reschedule") rejectUnknown(time);
    const start = rescheduleQuery(time);

    if (jobs.length === 0) return { matched: 0, changed: 0, skipped: 0, why: undefined, would_change: dryRun ? 0 : undefined };
    return this.#access().changeMatching(action, listedIDs(jobs), Boolean(dryRun), { ...start, ...extra });
  }

  /** @returns {JobAccess} */
  #access() {
    return fakeAccess.get(this) ?? new NodeAccess(this.#transport);
  }

  /**
   * Changes a kind's limits, and returns those in effect. It requires an operator's token. An option that is not
   * given keeps its value. 0 removes a limit, and "" the rate.
   * @param {keyof Kinds & string} kind
   * @param {LimitOptions} options
   * @returns {Promise<Limit>}
   */
  async setLimit(kind, options) {
    const changes = limitChanges(options);
    const path = `/v1/kinds/${segment(kind)}/limit`;
    const body = JSON.stringify(changes);
    return limitsInEffect(await this.#transport.json("PATCH", path, { body, headers: { "Content-Type": "application/json" } }));
  }

  /**
   * Creates or replaces a schedule, which submits a job at the times of a cron expression. Setting an
   * unchanged schedule does nothing.
   * @param {string} name
   * @param {ScheduleOptions<keyof Kinds & string>} options
   * @returns {Promise<Schedule>}
   */
  async setSchedule(name, { owner, ...options }) {
    const body = JSON.stringify(await scheduleSpec(options));
    const headers = { "Content-Type": "application/json" };
    return this.#transport.json("PUT", `/v1/schedules/${segment(name)}`, { query: { owner }, body, headers });
  }

  /**
   * Returns the schedules, with their last outcomes and next times.
   * @returns {Promise<Schedule[]>}
   */
  async schedules() {
    const list = await this.#transport.json("GET", "/v1/schedules");
    return list.schedules;
  }

  /**
   * Submits a schedule's job now. It waits for the schedule's open jobs, unless the schedule has overlap.
   * @param {string} name
   * @param {{owner?: string}} [options]
   * @returns {Promise<Job>}
   */
  async runSchedule(name, { owner, ...unknown } = {}) {
    rejectUnknown(unknown);
    const headers = { "Idempotency-Key": newKey(), ...submitHeaders(takeFollowUp(), [currentParent()]) };
    return this.#transport.json("POST", `/v1/schedules/${segment(name)}/run`, { query: { owner }, headers });
  }

  /**
   * Removes a schedule. The jobs that it has submitted stay.
   * @param {string} name
   * @param {{owner?: string}} [options]
   * @returns {Promise<void>}
   */
  async removeSchedule(name, { owner, ...unknown } = {}) {
    rejectUnknown(unknown);
    await this.#transport.request("DELETE", `/v1/schedules/${segment(name)}`, { query: { owner } });
  }

  /**
   * Yields each job that completes, fails or is cancelled.
   *
   * Store the cursor once the job is handled, and pass it as after to resume. Jobs may repeat, but none
   * is skipped. Unless follow is false, the iterator never ends and outlasts any outage.
   * @param {string} [kind]
   * @param {{after?: string, follow?: boolean, signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<{job: Job, cursor: string}, void>}
   */
  async *ended(kind, { after, follow = true, signal, ...unknown } = {}) {
    rejectUnknown(unknown);
    const polling = follow ? { wait: POLL, retryFor: Infinity } : {};
    let cursor = after ?? "";
    let isServed = false;
    for (;;) {
      const query = { kind, after: cursor || undefined };
      const page = await this.#transport.json("GET", "/v1/ended", { query, signal, isServed, ...polling });
      isServed = follow;

      if (page.restarted) this.#transport.warn("the feed restarted at its oldest job: the cursor is unknown or too old");
      for (const job of page.jobs) {
        // A cursor covers a whole page, so it is safe to store only after the page's last job.
        yield { job, cursor: job === page.jobs.at(-1) ? page.cursor : cursor };
      }
      cursor = page.cursor;
      if (!follow && !page.more) return;
    }
  }

  /**
   * Calls handler for each job of a kind, until told to stop.
   *
   * The handler's result is the job's output, encoded like the data of submit. An exception fails the
   * attempt; see also Snooze, Retry and Permanent.
   *
   * SIGTERM, SIGINT or options.signal ends the leasing. Running handlers get shutdownTimeout, or until a
   * second signal; then they are cancelled and their jobs released. After SIGTERM or SIGINT, a handler that
   * still runs 5 s later ends the process, unless another call of work runs.
   *
   * The worker outlasts any outage. It throws if all nodes reject it, or if the handlers in all its slots
   * have outlived their timeouts by a minute, or a cancel by an hour.
   *
   * Under "workmanager worker --handlers", that worker holds the leases and handles the signals. Then
   * shutdownTimeout, lease and name have no effect, and a process may call work only once.
   * @template {keyof Kinds & string} Kind
   * @overload
   * @param {Kind} kind
   * @param {Handler<Kinds[Kind]>} handler
   * @param {WorkOptions} [options]
   * @returns {Promise<void>}
   */
  /**
   * Runs one worker for several kinds, which share its slots. Higher priority goes first, and at equal
   * priority the kinds take turns.
   * @overload
   * @param {Partial<Handlers<Kinds>>} handlers
   * @param {WorkOptions} [options]
   * @returns {Promise<void>}
   */
  /** @param {any[]} args */
  async work(...args) {
    const config = workerConfig(args);
    const { context, onError, concurrency } = config;
    const { warn } = this.#transport;
    const host = { context, onError, warn, store: this.#stepStore, waits: new PlainWaits(concurrency, warn) };

    const socket = takeHandlerSocket();
    if (socket) await new HandlerProcess(socket, config, host).run();
    else await new Worker(this.#transport, config, host).run();
  }
}

/**
 * Lists and changes the jobs of the nodes.
 * @implements {JobAccess}
 */
class NodeAccess {
  #transport;

  /** @param {Transport} transport */
  constructor(transport) {
    this.#transport = transport;
  }

  /** @type {JobAccess["changeOne"]} */
  changeOne(action, job, extra) {
    if (action === "cancel") return this.#transport.json("DELETE", jobPath(job));
    if (action === "purge") return this.#transport.json("DELETE", jobPath(job), { query: { purge: "true" } });
    return this.#transport.json("POST", `${jobPath(job)}/${action}`, { query: extra });
  }

  /** @type {NonNullable<JobAccess["totals"]>} */
  async totals(params) {
    const query = { ...params, order: "oldest", limit: 1 };
    const { matched, totals } = await this.#transport.json("GET", "/v1/jobs", { query });
    if ((matched ?? totals).at_least) return undefined;
    if (matched) return { queued: matched.jobs };
    return Object.fromEntries((params.state ? [params.state] : JOB_STATES).map((state) => [state, totals[state]]));
  }

  /** @type {JobAccess["changeMatching"]} */
  async changeMatching(action, selection, dryRun, extra) {
    const target = Array.isArray(selection) ? { ids: selection } : { filter: selection };
    const body = JSON.stringify({ do: action, ...target, dry_run: dryRun, ...extra });
    const headers = { "Content-Type": "application/json" };
    const filter = target.filter ?? {};
    const begin = () => this.#transport.json("POST", "/v1/jobs/actions", { body, headers });

    // A repeat of another action would also change newer jobs.
    const isLabelPurge = action === "purge" && Object.keys(filter).join() === "label";
    let progress = await (isLabelPurge ? this.#purgeLabel(begin) : begin());
    while (!progress.ended) {
      await sleep(ACTION_POLL);
      progress = await this.#progressOf(progress);
    }

    const { jobs, changed, skipped, why, would_change, error, code } = progress;
    if (error) throw new WorkmanagerError(`${action} stopped after ${changed} of ${jobs} jobs: ${error}`, 0, code);
    return { matched: jobs, changed, skipped, why, would_change };
  }

  /**
   * @param {{id: string}} action
   * @param {number} [retryFor]
   */
  #progressOf({ id }, retryFor) {
    return this.#transport.json("GET", `/v1/actions/${segment(id)}`, { retryFor });
  }

  /**
   * Purges a label, repeats that if it is interrupted, and returns the total.
   * @param {() => Promise<any>} begin
   */
  async #purgeLabel(begin) {
    const { retryFor } = this.#transport;
    let total = await this.#awaitPurge(await begin());
    let deadline = now() + retryFor;
    while (INTERRUPTIONS.includes(total.code) && now() < deadline) {
      await sleep(ACTION_POLL);
      const rest = await this.#awaitPurge(await begin());
      if (rest.changed) deadline = now() + retryFor;

      // A purge erases the label, so the jobs that no longer match were purged, even if that was never reported.
      const purged = Math.max(total.changed, total.jobs - rest.jobs);
      total = { ...rest, jobs: purged + rest.jobs, changed: purged + rest.changed };
    }
    return total;
  }

  /**
   * Returns the last known state of a purge. If it is interrupted, that has the error and its code.
   * @param {any} progress
   */
  async #awaitPurge(progress) {
    try {
      while (!progress.ended) {
        await sleep(ACTION_POLL);
        // The first try does not wait for a node that has left.
        progress = await this.#progressOf(progress, 0).catch((error) => {
          if (!(error instanceof Unavailable) || INTERRUPTIONS.includes(error.code)) throw error;
          return this.#progressOf(progress);
        });
      }
    } catch (error) {
      if (!(error instanceof WorkmanagerError) || !INTERRUPTIONS.includes(error.code)) throw error;
      return { ...progress, ended: true, error: error.message, code: error.code };
    }
    return progress;
  }

  /**
   * @param {FilterParams} params
   * @param {AbortSignal} [signal]
   * @returns {AsyncGenerator<Job, void>}
   */
  async *matchingJobs(params, signal) {
    /** @type {FilterParams} */
    const query = { ...params, order: "oldest" };
    for (;;) {
      const page = await this.#transport.json("GET", "/v1/jobs", { query, signal });
      yield* page.jobs;
      if (!page.more) return;
      query.after = page.cursor;
    }
  }
}
