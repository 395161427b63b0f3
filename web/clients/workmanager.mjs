/**
 * A client and a worker for workmanager. It needs Node.js 18 or later and no packages.
 *
 *     const queue = new Client();
 *     const job = await queue.submit("greet", { name: "Ann" });
 *     console.log(String(await queue.output(job)));
 *
 *     // in another process
 *     await queue.work("greet", (job) => `Hello, ${job.json().name}`, { concurrency: 4 });
 *
 * Every node serves this file at /clients/workmanager.mjs, and its manual at /docs/clients.
 * All times are in seconds.
 * @module
 */

import { Blob, Buffer } from "node:buffer";
import { randomUUID, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { hostname } from "node:os";
import process from "node:process";
import { setImmediate as nextTurn, setTimeout as timer } from "node:timers/promises";
import { inspect } from "node:util";

const RESPONSE_TIMEOUT = 5; // a node that is silent for this long, beyond a long poll, counts as frozen
const POLL = 5; // the long poll for a job's end or the feed
const LEASE_POLL = 2; // a worker's long poll, which a stop has to wait for
const MAX_RENEWAL_INTERVAL = 3; // bounds how late a handler learns that its job was cancelled
const UNWIND_TIMEOUT = 1; // for cancelled handlers to return, before their jobs are released
const FINAL_REPORT_TIMEOUT = 15;
const SLOW_WAIT = 30; // wait() warns if no worker has taken a due job by then

const MAX_LEASES = 256; // per request
const MAX_RENEWALS = 1000;
const MAX_OUTPUT_WAIT = 600; // how long an output is sent again to nodes that have no room
const RESEND_DELAY = 2;
const MAX_REPORTS = 128;
const MAX_INLINE_OUTPUT = 64 << 10;
const LARGE_BODY = 1 << 20;

const TEMPORARY_STATUSES = [408, 429, 502, 503, 504];
const NODE_STATUSES = [401, 405, 421, 500, 507]; // waiting does not help, but the other node may

/** @typedef {number | string} Duration Seconds, or a string such as "10m". */

/**
 * A job as the API returns it. /docs/api lists further fields.
 * @typedef {object} Job
 * @property {string} id
 * @property {"queued" | "leased" | "completed" | "failed" | "cancelled"} state
 * @property {string} kind
 * @property {number} attempts
 * @property {number} priority
 * @property {string} created_at
 * @property {"both" | "local"} durability
 * @property {string} [name]
 * @property {string[]} [labels]
 * @property {string} [error]
 * @property {string} [run_at]
 * @property {"scheduled" | "retry" | "snoozed"} [delayed]
 * @property {string} [finished_at]
 * @property {number} [output_bytes]
 * @property {string} [output_type]
 */

/**
 * One execution of a job, as its handler sees it.
 * @typedef {object} Attempt
 * @property {string} id The job's ID, the same in every attempt. Use it to make side effects idempotent.
 * @property {string} name
 * @property {number} attempt The number of this attempt, from 1. Snoozes count.
 * @property {string[]} args
 * @property {number | undefined} timeout
 * @property {Buffer} input
 * @property {() => string} text Returns the input as UTF-8 text.
 * @property {() => any} json Returns the input as a JSON value.
 * @property {AbortSignal} signal Aborted when the handler should return. Its result is then discarded.
 */

/**
 * @typedef {object} SubmitOptions
 * @property {string} [key] Submitting again with the same key returns the same job.
 * @property {string} [name]
 * @property {string} [label]
 * @property {string[]} [args]
 * @property {number} [priority]
 * @property {number} [retries]
 * @property {Duration} [timeout]
 * @property {Duration} [delay]
 * @property {Date | string} [runAt]
 * @property {Duration} [maxBackoff]
 * @property {"both" | "local"} [ack]
 */

/**
 * @typedef {object} WorkOptions
 * @property {number} [concurrency] The maximum number of running handlers; 1 by default.
 * @property {number} [shutdownTimeout] How long running handlers may continue after a stop; 25 by default.
 * @property {number} [lease] If the process dies, other workers get its jobs within this time; 30 by default.
 * @property {string} [name] The worker's name; by default the host name and the process ID.
 * @property {AbortSignal} [signal] Stops the worker, as SIGTERM does.
 */

/** A request failed. status and code are the API's, or 0 and "" if no node responded. */
export class WorkmanagerError extends Error {
  /** @param {string} message */
  constructor(message, status = 0, code = "") {
    super(message);
    this.name = new.target.name;
    this.status = status;
    this.code = code;
  }
}

/** Every node was down or busy. The request may have taken effect. */
export class Unavailable extends WorkmanagerError {}

/** The job has no output, because it failed or was cancelled. */
export class JobFailed extends WorkmanagerError {
  /** @param {Job} job */
  constructor(job) {
    super(`job ${job.id} ${job.state === "failed" ? `failed: ${job.error}` : "was cancelled"}`, 0, job.state);
    this.job = job;
  }
}

/** Throw it in a handler to run the job again after a delay, without using a retry. */
export class Snooze extends Error {
  /** @param {Duration | null} [delay] 60 s by default. */
  constructor(delay) {
    delay ??= 60;
    super(`snoozed for ${duration(delay)}`);
    this.delay = delay;
  }
}

/** Throw it in a handler to fail the attempt and choose the delay before the next. */
export class Retry extends Error {
  /**
   * @param {string} message
   * @param {Duration} after
   */
  constructor(message, after) {
    super(message);
    this.after = after;
  }
}

/** Throw it in a handler to fail the job without further attempts. */
export class Permanent extends Error {}

/** A connection to a node or a pair. */
export class Client {
  #transport;

  /**
   * nodes, token and ca default to WORKMANAGER_NODE, WORKMANAGER_TOKEN and WORKMANAGER_CA, as in client.env.
   * @param {object} [options]
   * @param {string | string[]} [options.nodes]
   * @param {string} [options.token] "@FILE" is read from that file for each request.
   * @param {string} [options.ca] The path of the CA certificate.
   * @param {number} [options.retryFor] How long a call retries before it throws Unavailable; 30 by default.
   * @param {(message: string) => void} [options.warn] Gets warnings, which by default go to stderr.
   */
  constructor({ nodes, token, ca, retryFor = 30, warn = warnOnStderr, ...unknown } = {}) {
    rejectUnknown(unknown);
    nodes ||= process.env.WORKMANAGER_NODE || "http://127.0.0.1:5000";
    const urls = typeof nodes === "string" ? nodes.split(/[\s,]+/).filter(Boolean) : nodes;
    this.#transport = new Transport(urls, token ?? process.env.WORKMANAGER_TOKEN ?? "", ca, retryFor, warn);
  }

  /**
   * Submits a job whose input is data: bytes, text, or any other value as JSON.
   * @param {string} kind
   * @param {unknown} [data]
   * @param {SubmitOptions} [options]
   * @returns {Promise<Job>}
   */
  async submit(kind, data, options = {}) {
    const { key, name, label, args, priority, retries, timeout, delay, runAt, maxBackoff, ack, ...unknown } = options;
    rejectUnknown(unknown);
    const query = {
      name,
      label,
      arg: args,
      priority,
      retries,
      timeout: duration(timeout),
      delay: duration(delay),
      run_at: runAt instanceof Date ? runAt.toISOString() : runAt,
      max_backoff: duration(maxBackoff),
      ack,
    };
    const { body, type } = await encode(data);
    const headers = { "Content-Type": type, "Idempotency-Key": key || randomUUID() };
    return this.#transport.json("POST", `/v1/kinds/${segment(kind)}/jobs`, { query, body, headers });
  }

  /**
   * Returns the current state of a job, given the job or its ID.
   * @param {Job | string} job
   * @returns {Promise<Job>}
   */
  async get(job) {
    return this.#transport.json("GET", jobPath(job));
  }

  /**
   * Returns the job once it has completed, failed or been cancelled. At the timeout it throws a TimeoutError.
   * @param {Job | string} job
   * @param {{timeout?: number, signal?: AbortSignal}} [options]
   * @returns {Promise<Job>}
   */
  async wait(job, { timeout = Infinity, signal, ...unknown } = {}) {
    rejectUnknown(unknown);
    const deadline = now() + timeout;
    let warnAt = now() + SLOW_WAIT;
    for (;;) {
      const left = Math.max(deadline - now(), 0);
      const retryFor = Math.min(left, this.#transport.retryFor);
      /** @type {Job} */
      const current = await this.#transport.json("GET", jobPath(job), { wait: Math.min(left, POLL), retryFor, signal });
      if (current.state !== "queued" && current.state !== "leased") return current;
      if (now() >= deadline) {
        const error = new Error(`job ${current.id} is still ${current.state} after ${timeout} s`);
        throw Object.assign(error, { name: "TimeoutError" });
      }
      if (now() >= warnAt && current.state === "queued" && !current.delayed) {
        this.#transport.warn(`no worker has taken the job yet; see: workmanager job explain ${current.id}`);
        warnAt = Infinity;
      }
    }
  }

  /**
   * Waits for a job and returns its output, or throws JobFailed.
   * @param {Job | string} job
   * @param {{timeout?: number, signal?: AbortSignal}} [options]
   * @returns {Promise<Buffer>}
   */
  async output(job, options = {}) {
    const ended = await this.wait(job, options);
    if (ended.state !== "completed") throw new JobFailed(ended);
    return this.#transport.request("GET", `${jobPath(job)}/output`, { signal: options.signal });
  }

  /**
   * Cancels a job and returns it. A job that has ended does not change.
   * @param {Job | string} job
   * @returns {Promise<Job>}
   */
  async cancel(job) {
    return this.#transport.json("DELETE", jobPath(job));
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
    for (;;) {
      const query = { kind, after: cursor || undefined };
      const page = await this.#transport.json("GET", "/v1/ended", { query, signal, ...polling });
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
   * attempt; see also Snooze, Retry and Permanent. A handler that blocks the event loop for longer than
   * the lease loses its job.
   *
   * SIGTERM, SIGINT or options.signal ends the leasing. Running handlers get shutdownTimeout, or until a
   * second signal; then they are cancelled and their jobs released.
   *
   * The worker outlasts any outage, but throws if the nodes reject it.
   * @param {string} kind
   * @param {(job: Attempt) => unknown} handler
   * @param {WorkOptions} [options]
   * @returns {Promise<void>}
   */
  async work(kind, handler, { concurrency = 1, shutdownTimeout = 25, lease = 30, name, signal, ...unknown } = {}) {
    rejectUnknown(unknown);
    if (typeof handler !== "function") throw new TypeError(`the handler must be a function, not ${inspect(handler)}`);
    if (!Number.isInteger(concurrency) || concurrency < 1) {
      throw new RangeError(`concurrency must be an integer of at least 1, not ${inspect(concurrency)}`);
    }
    name ||= `${hostname().slice(0, 80)}-${process.pid}`.replace(/[^!-~]/g, "_");
    await new Worker(this.#transport, { kind, handler, concurrency, lease, name }).run(signal, shutdownTimeout);
  }
}

/**
 * @typedef {object} RequestOptions
 * @property {Record<string, string | number | string[] | undefined>} [query]
 * @property {Buffer | string} [body]
 * @property {Record<string, string>} [headers]
 * @property {number} [wait] The length of a long poll.
 * @property {number} [timeout] How long a node may be silent beyond wait.
 * @property {number} [retryFor]
 * @property {AbortSignal} [signal]
 */

/** @typedef {{method: string, headers: Record<string, string>, timeout: number, signal?: AbortSignal}} HTTPOptions */

/** @typedef {{error: WorkmanagerError, retryAfter?: number}} Failure Why one node did not serve a request. */

/** Sends requests to whichever node is available. */
class Transport {
  #nodes;
  #token;
  #preferred = 0;

  /**
   * @param {string[]} urls
   * @param {string} token
   * @param {string | undefined} ca
   * @param {number} retryFor
   * @param {(message: string) => void} warn
   */
  constructor(urls, token, ca, retryFor, warn) {
    if (urls.length === 0) throw new TypeError("no node is given; example: https://10.0.0.1:5000");
    this.#nodes = urls.map((url) => new Node(url, ca, warn));
    this.#token = token;
    this.retryFor = retryFor;
    this.warn = warn;
    const exposed = this.#nodes.find((node) => !node.isPrivate);
    if (token && exposed) throw new TypeError(`${exposed.url}: a token is sent without TLS only to loopback; use https`);
  }

  /**
   * Like request, but decodes the response. An empty response is undefined.
   * @param {string} method
   * @param {string} path
   * @param {RequestOptions} [options]
   * @returns {Promise<any>}
   */
  async json(method, path, options) {
    const text = String(await this.request(method, path, options));
    try {
      return text ? JSON.parse(text) : undefined;
    } catch {
      throw new WorkmanagerError(`the response is not JSON; check the node's URL: ${text.slice(0, 100)}`);
    }
  }

  /**
   * Sends a request, which must be safe to repeat, to each node in turn until one accepts it.
   * @param {string} method
   * @param {string} path
   * @param {RequestOptions} [options]
   * @returns {Promise<Buffer>}
   */
  async request(method, path, options = {}) {
    const { query, body = "", wait = 0, retryFor = this.retryFor, signal } = options;
    const target = path + queryString({ ...query, wait: duration(wait || undefined) });
    const deadline = now() + retryFor;
    let timeout = options.timeout ?? RESPONSE_TIMEOUT;
    if (body.length >= LARGE_BODY) timeout *= 3; // the node copies the body to its peer before it responds
    for (let backoff = 0.1; ; backoff = Math.min(backoff * 2, 5)) {
      /** @type {Failure[]} */
      const failures = [];
      const first = this.#preferred;
      for (let step = 0; step < this.#nodes.length; step++) {
        const index = (first + step) % this.#nodes.length;
        const headers = { ...options.headers, ...this.#authorization() };
        const settings = { method, headers, timeout: (wait + timeout) * 1000, signal };
        const result = await this.#nodes[index].request(target, settings, body);
        if (!Buffer.isBuffer(result)) {
          failures.push(result);
          continue;
        }
        if (failures.length > 0) {
          this.warn(`switched to ${this.#nodes[index].url}: ${failures[0].error.message}`);
          this.#preferred = index;
        }
        return result;
      }
      const error = combine(failures);
      const jittered = (backoff * (1 + Math.random())) / 2;
      const delay = Math.max(jittered, ...failures.map((failure) => failure.retryAfter ?? 0));
      if (!(error instanceof Unavailable) || now() + delay > deadline) throw error;
      this.warn(`retrying in ${delay.toFixed(1)} s: ${error.message}`);
      await sleep(delay, signal);
      timeout = Math.min(timeout * 2, 60); // the nodes may be slow rather than frozen
    }
  }

  /** @returns {Record<string, string>} */
  #authorization() {
    const token = this.#token.startsWith("@") ? readFileSync(this.#token.slice(1), "utf8") : this.#token;
    return token ? { Authorization: `Bearer ${token.trim()}` } : {};
  }
}

/**
 * Returns the error of a request that failed at every node. It is Unavailable if waiting may help.
 * @param {Failure[]} failures
 */
function combine(failures) {
  const errors = failures.map((failure) => failure.error);
  const busy = errors.find((error) => error instanceof Unavailable && error.status !== 0);
  const rejected = errors.find((error) => !(error instanceof Unavailable));
  const cause = busy ?? rejected ?? errors[0];
  const Type = cause instanceof Unavailable ? Unavailable : WorkmanagerError;
  return new Type(errors.map((error) => error.message).join("; "), cause.status, cause.code);
}

/** A node's address and its idle connections. */
class Node {
  #protocol;
  #agent;
  #warn;

  /**
   * @param {string} address
   * @param {string | undefined} ca
   * @param {(message: string) => void} warn
   */
  constructor(address, ca, warn) {
    const url = new URL(address.includes("://") ? address : `http://${address}`);
    const isTLS = url.protocol === "https:";
    if (!isTLS && url.protocol !== "http:") {
      throw new TypeError(`invalid node URL "${address}"; example: https://10.0.0.1:5000`);
    }
    this.url = url.origin + url.pathname.replace(/\/+$/, "");
    /** Whether other machines cannot read the traffic. */
    this.isPrivate = isTLS || /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname);
    this.#protocol = isTLS ? https : http;
    this.#agent = isTLS ? new https.Agent({ keepAlive: true, ca: readCA(ca) }) : new http.Agent({ keepAlive: true });
    this.#warn = warn;
  }

  /**
   * Returns the body of a successful response, or a failure. It throws if the request is at fault.
   * @param {string} path
   * @param {HTTPOptions} options
   * @param {Buffer | string} body
   * @returns {Promise<Buffer | Failure>}
   */
  async request(path, options, body) {
    options.signal?.throwIfAborted();
    const request = this.#protocol.request(this.url + path, { ...options, agent: this.#agent });
    let response, content;
    try {
      ({ response, content } = await exchange(request, body));
    } catch (error) {
      options.signal?.throwIfAborted();
      const { code = "", message } = /** @type {NodeJS.ErrnoException} */ (error);
      if (request.reusedSocket && (code === "ECONNRESET" || code === "EPIPE")) {
        return this.request(path, options, body); // the node had closed the idle connection
      }
      if (/CERT|SIGNATURE/.test(code)) {
        return { error: new WorkmanagerError(`${this.url}: ${message}; check the address and WORKMANAGER_CA`) };
      }
      return { error: new Unavailable(`${this.url}: ${message || code}`) };
    }
    const { statusCode: status = 0, headers } = response;
    if (headers["workmanager-warning"]) this.#warn(String(headers["workmanager-warning"]));
    if (status >= 200 && status < 300) return content;
    const { detail, code } = parseProblem(status, String(content));
    if (TEMPORARY_STATUSES.includes(status)) {
      const retryAfter = Number(headers["retry-after"]) || 0;
      return { error: new Unavailable(`${this.url}: ${detail}`, status, code), retryAfter };
    }
    if (NODE_STATUSES.includes(status) || code === "no_route") {
      const hint = code === "no_route" ? " (the node may need an upgrade)" : "";
      return { error: new WorkmanagerError(`${this.url}: ${detail}${hint}`, status, code) };
    }
    throw new WorkmanagerError(detail, status, code);
  }
}

/**
 * Sends a request's body and reads the whole response.
 * @param {http.ClientRequest} request
 * @param {Buffer | string} body
 * @returns {Promise<{response: http.IncomingMessage, content: Buffer}>}
 */
function exchange(request, body) {
  return new Promise((resolve, reject) => {
    request.on("error", reject);
    request.on("timeout", () => request.destroy(new Error("timed out")));
    request.on("response", (response) => {
      /** @type {Buffer[]} */
      const chunks = [];
      response.on("error", reject);
      response.on("data", (chunk) => chunks.push(chunk));
      response.on("end", () => resolve({ response, content: Buffer.concat(chunks) }));
    });
    request.end(body);
  });
}

/**
 * @param {number} status
 * @param {string} text
 * @returns {{detail: string, code: string}}
 */
function parseProblem(status, text) {
  try {
    const { detail, code } = JSON.parse(text);
    if (detail && code) return { detail, code };
  } catch {
    // The response is from a proxy.
  }
  return { detail: `HTTP ${status} ${text.slice(0, 200).trim()}`, code: "" };
}

/**
 * @typedef {object} Lease
 * @property {string} ticket
 * @property {Attempt} job
 * @property {number} inputBytes
 * @property {number} deadline The end of the job's timeout.
 * @property {AbortController} controller
 */

/**
 * The outcome of an attempt, as POST /v1/leases takes it.
 * @typedef {object} Outcome
 * @property {string} [output]
 * @property {string} [type]
 * @property {string} [error]
 * @property {boolean} [final]
 * @property {boolean} [back]
 * @property {string} [retry_after]
 * @property {string} [stderr]
 */

/** @typedef {Outcome & {lease: string}} Report */

/** The state of Client.work: a task per running job, and a loop each to lease, renew and report. */
class Worker {
  #transport;
  #config;
  #signals = 0;
  /** @type {unknown} Why the worker cannot continue. */
  #error;
  /** @type {"working" | "stopping" | "closed"} */
  #state = "working";
  #isLeasing = true;
  #busySlots = 0;
  /** @type {Map<string, Lease>} The leases whose outcome is still open, by ticket. */
  #running = new Map();
  /** @type {Set<string>} The tickets to renew, until the node has the outcome. */
  #held = new Set();
  /** @type {Report[]} */
  #reports = [];
  /** @type {Set<AbortController>} The requests and pauses that closing interrupts. */
  #pending = new Set();
  #wakeLeaseLoop = () => {};
  #wakeReportLoop = () => {};

  /**
   * @param {Transport} transport
   * @param {{kind: string, handler: (job: Attempt) => unknown, concurrency: number, lease: number, name: string}} config
   */
  constructor(transport, config) {
    this.#transport = transport;
    this.#config = config;
  }

  /**
   * @param {AbortSignal | undefined} stop
   * @param {number} shutdownTimeout
   */
  async run(stop, shutdownTimeout) {
    const countSignal = () => this.#signals++;
    process.on("SIGINT", countSignal).on("SIGTERM", countSignal);
    try {
      this.#watch(this.#renewLoop());
      this.#watch(this.#reportLoop());
      this.#watch(this.#leaseLoop().finally(() => (this.#isLeasing = false)));
      await this.#supervise(() => Boolean(this.#signals || this.#error || stop?.aborted), Infinity);
      await this.#shutDown(shutdownTimeout);
    } finally {
      process.off("SIGINT", countSignal).off("SIGTERM", countSignal);
      this.#state = "closed";
      this.#wakeReportLoop();
      for (const controller of this.#pending) controller.abort();
    }
    if (this.#error) throw this.#error;
    if (this.#held.size > 0) throw new Unavailable(`stopped without reporting ${this.#held.size} jobs; they will run again`);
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
    if (this.#state === "closed") controller.abort();
    this.#pending.add(controller);
    try {
      return await action(controller.signal);
    } finally {
      this.#pending.delete(controller);
    }
  }

  /** @type {Transport["request"]} */
  #request = (method, path, options) => {
    return this.#untilClosed((signal) => this.#transport.request(method, path, { ...options, signal }));
  };

  /** @type {Transport["json"]} */
  #json = (method, path, options) => {
    return this.#untilClosed((signal) => this.#transport.json(method, path, { ...options, signal }));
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
    if (!(error instanceof Unavailable) && error.status < 500) throw error;
    this.#transport.warn(`cannot ${action}, retrying: ${error.message}`);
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
      for (const lease of this.#running.values()) {
        if (lease.deadline > now()) continue;
        const reason = `timed out after ${lease.job.timeout} s`;
        this.#cancel(lease, reason);
        this.#report(lease, { error: reason });
      }
    }
  }

  /** @param {number} timeout */
  async #shutDown(timeout) {
    this.#state = "stopping";
    this.#wakeLeaseLoop();
    if (this.#running.size > 0) {
      this.#transport.warn(`stopping: waiting up to ${timeout} s for ${this.#running.size} running jobs`);
    }
    await this.#supervise(() => this.#running.size === 0 || this.#signals > 1, timeout);
    const unfinished = [...this.#running.values()];
    for (const lease of unfinished) this.#cancel(lease, "the worker is stopping");
    await this.#supervise(() => this.#busySlots === 0, UNWIND_TIMEOUT);
    for (const lease of unfinished) this.#report(lease, { back: true });
    await this.#supervise(() => !this.#isLeasing, LEASE_POLL + 1);
    await this.#supervise(() => this.#held.size === 0, this.#error ? 1 : FINAL_REPORT_TIMEOUT);
  }

  async #leaseLoop() {
    const { kind, concurrency, lease, name } = this.#config;
    const path = `/v1/work/${segment(kind)}`;
    while (this.#state === "working") {
      const jobs = Math.min(concurrency - this.#busySlots, MAX_LEASES);
      if (jobs === 0) {
        await new Promise((resolve) => (this.#wakeLeaseLoop = () => resolve(undefined)));
        await nextTurn(); // jobs that finish together share a request
        continue;
      }
      try {
        const query = { worker: name, lease, enforce_timeout: "true", jobs };
        const batch = await this.#json("POST", path, { query, wait: LEASE_POLL, retryFor: 5 });
        for (const leased of batch?.jobs ?? []) this.#accept(leased);
      } catch (error) {
        await this.#pauseAfter(error, "lease jobs");
      }
    }
  }

  /** @param {any} leased A job of a LeaseBatch. */
  #accept(leased) {
    const controller = new AbortController();
    /** @type {Attempt} */
    const job = {
      id: leased.id,
      name: leased.name ?? "",
      attempt: leased.attempt,
      args: (leased.action.args ?? []).map(decodeArg),
      timeout: leased.needs.timeout,
      input: Buffer.from(leased.input ?? "", "base64"),
      text: () => String(job.input),
      json: () => JSON.parse(job.text()),
      signal: controller.signal,
    };
    const deadline = now() + (job.timeout ?? Infinity);
    const lease = { ticket: leased.lease, job, inputBytes: leased.input_bytes, deadline, controller };
    this.#held.add(lease.ticket);
    if (this.#state !== "working") {
      this.#report(lease, { back: true });
      return;
    }
    this.#running.set(lease.ticket, lease);
    this.#watch(this.#occupySlot(lease));
  }

  /** @param {Lease} lease */
  async #occupySlot(lease) {
    this.#busySlots++;
    try {
      await this.#loadInput(lease);
      if (!lease.job.signal.aborted) await this.#execute(lease);
    } finally {
      this.#busySlots--;
      this.#wakeLeaseLoop();
    }
  }

  /**
   * Downloads an input that was too large to come with the lease.
   * @param {Lease} lease
   */
  async #loadInput(lease) {
    if (lease.job.input.length === lease.inputBytes) return;
    try {
      lease.job.input = await this.#request("GET", `/v1/leases/${lease.ticket}/input`);
    } catch (error) {
      if (this.#cancel(lease, `cannot download the input: ${error}`)) {
        this.#report(lease, { back: true, retry_after: "5s" });
      }
    }
  }

  /** @param {Lease} lease */
  async #execute(lease) {
    let body, type;
    try {
      ({ body, type } = await encode(await this.#config.handler(lease.job)));
    } catch (error) {
      if (this.#settle(lease)) this.#report(lease, failureOutcome(lease.job, error, this.#transport.warn));
      return;
    }
    if (!this.#settle(lease)) return;
    if (body.length <= MAX_INLINE_OUTPUT) {
      this.#report(lease, { output: body.toString("base64"), type });
      return;
    }
    try {
      await this.#upload(lease, body, type);
      this.#held.delete(lease.ticket);
    } catch (error) {
      if (!(error instanceof WorkmanagerError)) throw error;
      this.#transport.warn(`job ${lease.job.id}: the output was rejected: ${error.message}`);
      this.#report(lease, { error: `the output was rejected: ${error.message}` });
    }
  }

  /**
   * Sends a large output, and sends it again while the nodes have no room.
   * @param {Lease} lease
   * @param {Buffer} body
   * @param {string} type
   */
  async #upload(lease, body, type) {
    const headers = { "Content-Type": type };
    const deadline = now() + MAX_OUTPUT_WAIT;
    for (;;) {
      try {
        await this.#request("PUT", `/v1/leases/${lease.ticket}`, { body, headers, retryFor: Infinity });
        return;
      } catch (error) {
        const isFull = error instanceof WorkmanagerError && error.status === 507;
        if (!isFull || now() > deadline || this.#state === "closed") throw error;
        await this.#pauseAfter(error, "upload an output", RESEND_DELAY);
      }
    }
  }

  /**
   * Claims the right to decide the attempt's outcome. Only the first caller gets it.
   * @param {Lease} lease
   */
  #settle(lease) {
    return this.#running.delete(lease.ticket);
  }

  /**
   * Like settle, and tells the handler to return.
   * @param {Lease} lease
   * @param {string} reason
   */
  #cancel(lease, reason) {
    if (!this.#settle(lease)) return false;
    this.#transport.warn(`job ${lease.job.id}: cancelling attempt ${lease.job.attempt}: ${reason}`);
    lease.controller.abort(new Error(reason));
    return true;
  }

  /**
   * @param {Lease} lease
   * @param {Outcome} outcome
   */
  #report(lease, outcome) {
    this.#reports.push({ lease: lease.ticket, ...outcome });
    this.#wakeReportLoop();
  }

  async #reportLoop() {
    while (this.#state !== "closed") {
      if (this.#reports.length === 0) {
        await new Promise((resolve) => (this.#wakeReportLoop = () => resolve(undefined)));
        await nextTurn(); // jobs that finish together share a request
        continue;
      }
      try {
        await this.#sendReports(this.#reports.slice(0, MAX_REPORTS));
      } catch (error) {
        await this.#pauseAfter(error, "report results");
      }
    }
  }

  /** @param {Report[]} batch The oldest reports. */
  async #sendReports(batch) {
    const body = batch.map((report) => JSON.stringify(report)).join("\n");
    const headers = { "Content-Type": "application/x-ndjson" };
    const lines = String(await this.#request("POST", "/v1/leases", { body, headers }));
    const again = [];
    for (const text of lines.trim().split("\n")) {
      const { line, error } = JSON.parse(text);
      const report = batch[line - 1];
      if (error) this.#transport.warn(`a report was rejected: ${error.detail}`);
      const retry = error && nextReport(report, error);
      if (retry) again.push(retry);
      else this.#held.delete(report.lease);
    }
    this.#reports = [...this.#reports.slice(batch.length), ...again];
    if (again.length > 0) await this.#pause(0.5);
  }

  async #renewLoop() {
    while (this.#state !== "closed") {
      await this.#pause(Math.min(this.#config.lease / 3, MAX_RENEWAL_INTERVAL));
      const tickets = [...this.#held];
      try {
        while (tickets.length > 0) {
          const body = JSON.stringify({ leases: tickets.splice(0, MAX_RENEWALS) });
          const { refused } = await this.#renew("/v1/renewals", body);
          for (const ticket of refused) await this.#checkRefusal(ticket);
        }
      } catch (error) {
        await this.#pauseAfter(error, "renew leases", 0); // a pause could outlast a short lease
      }
    }
  }

  /** @param {string} path */
  #renew(path, body = "") {
    const { lease } = this.#config;
    const timeout = Math.min(lease / 4, RESPONSE_TIMEOUT); // a frozen node must leave time to renew at the other
    const headers = { "Content-Type": "application/json" };
    return this.#json("POST", path, { query: { lease }, body, headers, timeout, retryFor: 0 });
  }

  /**
   * Renews a refused lease on its own, which gives the reason or succeeds at the other node.
   * @param {string} ticket
   */
  async #checkRefusal(ticket) {
    const lease = this.#running.get(ticket);
    if (!lease) return;
    try {
      await this.#renew(`/v1/leases/${ticket}`);
    } catch (error) {
      if (!(error instanceof WorkmanagerError)) throw error;
      if (![403, 404, 410].includes(error.status)) {
        this.#transport.warn(`job ${lease.job.id}: cannot renew the lease: ${error.message}`);
      } else if (this.#cancel(lease, error.message)) {
        this.#held.delete(ticket);
      }
    }
  }
}

/**
 * Returns the outcome for an exception of a handler.
 * @param {Attempt} job
 * @param {unknown} error
 * @param {(message: string) => void} warn
 * @returns {Outcome}
 */
function failureOutcome(job, error, warn) {
  if (error instanceof Snooze) return { back: true, retry_after: duration(error.delay) };
  const isDeliberate = error instanceof Retry || error instanceof Permanent;
  const trace = inspect(error);
  const description = error instanceof Error ? String(error) : trace;
  const message = (isDeliberate && error.message) || description;
  warn(`job ${job.id}: attempt ${job.attempt} failed: ${isDeliberate ? message : trace}`);
  return {
    error: message.slice(0, 1000),
    final: error instanceof Permanent,
    retry_after: error instanceof Retry ? duration(error.after) : undefined,
    stderr: Buffer.from(trace).subarray(-MAX_INLINE_OUTPUT).toString("base64"),
  };
}

/**
 * Returns what to send after the node rejected a report, or undefined if the lease is finished.
 * @param {Report} report
 * @param {{status: number, detail: string}} problem
 * @returns {Report | undefined}
 */
function nextReport(report, { status, detail }) {
  if (TEMPORARY_STATUSES.includes(status) || status >= 500) return report;
  if ([413, 422].includes(status) && ("output" in report || report.retry_after)) {
    return { lease: report.lease, error: `the result was rejected: ${detail}` };
  }
  return undefined;
}

/**
 * Returns the CA certificate, or undefined for the system's.
 * @param {string | undefined} ca
 */
function readCA(ca) {
  const path = ca || process.env.WORKMANAGER_CA;
  const copy = ca ? undefined : process.env.WORKMANAGER_CA_DATA;
  try {
    if (path) return readFileSync(path, "utf8");
  } catch (error) {
    if (!copy) throw new TypeError(`cannot load the CA certificate: ${error}`, { cause: error });
  }
  return copy ? new X509Certificate(Buffer.from(copy, "base64")).toString() : undefined;
}

/**
 * Returns an input or output as bytes, with its media type.
 * @param {unknown} value
 * @returns {Promise<{body: Buffer, type: string}>}
 */
async function encode(value) {
  const type = "application/octet-stream";
  if (value === undefined || value === null) return { body: Buffer.alloc(0), type };
  if (typeof value === "string") return { body: Buffer.from(value), type: "text/plain; charset=utf-8" };
  if (value instanceof Blob) return { body: Buffer.from(await value.arrayBuffer()), type: value.type || type };
  if (value instanceof ArrayBuffer) return { body: Buffer.from(value), type };
  if (ArrayBuffer.isView(value)) return { body: Buffer.from(value.buffer, value.byteOffset, value.byteLength), type };
  // JSON would silently lose the contents of these.
  const isOpaque = value instanceof Promise || value instanceof Map || value instanceof Set;
  if (isOpaque || Symbol.asyncIterator in Object(value)) {
    throw new TypeError(`cannot encode a ${Object(value).constructor?.name}; give bytes, text or a JSON value`);
  }
  return { body: Buffer.from(JSON.stringify(value)), type: "application/json" };
}

/** @param {NonNullable<RequestOptions["query"]>} query */
function queryString(query) {
  const parameters = new URLSearchParams();
  for (const [name, values] of Object.entries(query)) {
    for (const value of [values ?? []].flat()) parameters.append(name, String(value));
  }
  const text = String(parameters);
  return text && `?${text}`;
}

/** @param {object} options The options that a function did not recognise. */
function rejectUnknown(options) {
  const [name] = Object.keys(options);
  if (name !== undefined) throw new TypeError(`unknown option "${name}"`);
}

/** @param {Duration | undefined} value */
function duration(value) {
  return typeof value === "number" ? `${value.toFixed(3)}s` : value;
}

/** @param {string | {base64: string}} arg */
function decodeArg(arg) {
  return typeof arg === "string" ? arg : String(Buffer.from(arg.base64, "base64"));
}

/** @param {string} value */
function segment(value) {
  if (!value || typeof value !== "string") throw new TypeError(`invalid kind or job ID: ${inspect(value)}`);
  return encodeURIComponent(value);
}

/** @param {Job | string} job */
function jobPath(job) {
  return `/v1/jobs/${segment(typeof job === "string" ? job : job.id)}`;
}

/** @param {string} message */
function warnOnStderr(message) {
  console.warn(`workmanager: ${message}`);
}

/** Returns the time on a monotonic clock. */
function now() {
  return performance.now() / 1000;
}

/**
 * @param {number} seconds
 * @param {AbortSignal} [signal]
 */
function sleep(seconds, signal) {
  return timer(seconds * 1000, undefined, { signal });
}
