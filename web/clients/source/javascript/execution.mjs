// Runs one attempt of a handler and classifies its outcome.

import { AsyncResource } from "node:async_hooks";
import { Buffer } from "node:buffer";
import { hostname } from "node:os";
import process from "node:process";
import { inspect } from "node:util";

import { decodeArg, optionSeconds, signedSeconds } from "./encoding.mjs";
import {
  describe,
  describeWithCause,
  duration,
  jobLabel,
  Permanent,
  removeMiddle,
  Retry,
  Snooze,
  stackTrace,
} from "./errors.mjs";
import { withFollowUps } from "./follow_ups.mjs";
import { checkCallback, checkKind, DAY, rejectUnknown } from "./options.mjs";
import { Steps } from "./steps.mjs";
import { newEmit } from "./texts.mjs";
import { encode, parseValue, resolveMembers, resultToJSON } from "./values.mjs";

/** @import { Attempt, Duration, Handler, WorkOptions } from "./models.mjs" */
/** @import { PlainWaits } from "./plain_waits.mjs" */
/** @import { StepStore } from "./node_steps.mjs" */

const MAX_KINDS = 64;
export const MAX_INLINE_OUTPUT = 64 << 10;

// A node's limits, which FakeClient enforces.
const MIN_RETRY_DELAY = 0.001; // a node takes 0 for the usual backoff
export const MAX_RETRY_DELAY = DAY; // of Retry and Snooze

export const TIMED_OUT = "timed out after"; // how the error of a timeout begins, also in a cancel frame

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

/** @typedef {{body: Buffer, type: string} | {error: unknown}} Result A handler's encoded result, or its exception. */

/**
 * What the attempts of one worker share.
 * @typedef {object} Host
 * @property {AsyncResource} context
 * @property {WorkOptions["onError"]} onError
 * @property {(message: string) => void} warn
 * @property {StepStore} store
 * @property {() => unknown} isStopping
 * @property {PlainWaits} [waits]
 */

/**
 * @param {any[]} args The arguments of work, in either form.
 */
export function workerConfig(args) {
  const isSingle = typeof args[0] !== "object" || args[0] === null;
  if (isSingle) checkKind(args[0]);
  const handlers = handlerMap(isSingle ? { [args[0]]: args[1] } : args[0]);
  if (handlers.size < 1 || handlers.size > MAX_KINDS) {
    throw new RangeError(`a worker serves 1 to ${MAX_KINDS} kinds, not ${handlers.size}`);
  }
  /** @type {WorkOptions} */
  const options = args[isSingle ? 2 : 1] ?? {};
  const { concurrency = 1, shutdownTimeout = 25, lease = 30, name, signal, signals = true, onError, ...unknown } = options;
  rejectUnknown(unknown);
  checkCallback("onError", onError);
  if (!Number.isInteger(concurrency) || concurrency < 1) {
    throw new RangeError(`concurrency must be an integer of at least 1, not ${inspect(concurrency)}`);
  }
  const defaultName = `${hostname().slice(0, 80)}-${process.pid}`.replace(/[^!-~]/g, "_");
  const leaseSeconds = optionSeconds("lease", lease);
  const settings = { concurrency, lease: leaseSeconds, name: name || defaultName };
  // In a handler, this has the worker's settings.
  for (const [kind, handler] of handlers) handlers.set(kind, handler.bind({ kind, handler, ...settings }));
  const shutdown = { shutdownTimeout: optionSeconds("shutdownTimeout", shutdownTimeout), signal, signals };
  return { handlers, ...settings, ...shutdown, onError, context: captureContext() };
}

/**
 * @param {object} handlers
 * @returns {Map<string, Handler>}
 */
export function handlerMap(handlers) {
  const byKind = new Map(Object.entries(handlers));
  for (const [kind, handler] of byKind) {
    checkKind(kind);
    if (typeof handler !== "function") throw new TypeError(`the handler must be a function, not ${inspect(handler)}`);
  }
  return byKind;
}

/**
 * @param {{id: string, kind: string, name?: string, attempt: number, args?: any[], timeout?: number,
 *   retries_left?: number, group?: string, label?: string, headers?: Record<string, string>}} info
 * @param {Buffer} input
 * @param {(fraction: number) => void} onProgress
 * @param {(text: string) => void} onText
 * @param {(message: string) => void} warn
 */
export function newAttempt(info, input, onProgress, onText, warn) {
  /** @type {Omit<Attempt, "signal" | "step" | "run" | "waitFor" | "sleep">} Execution adds these. */
  const job = {
    id: info.id,
    kind: info.kind,
    name: info.name ?? "",
    attempt: info.attempt,
    retriesLeft: info.retries_left,
    group: info.group,
    label: info.label,
    headers: { ...info.headers },
    args: (info.args ?? []).map(decodeArg),
    timeout: info.timeout,
    input,
    text: () => String(job.input),
    json: () => (job.input.length === 0 ? undefined : parseValue(job.text())),
    progress(fraction) {
      if (!Number.isFinite(fraction) || fraction < 0 || fraction > 1) {
        throw new RangeError(`progress must be a number from 0 to 1, not ${inspect(fraction)}`);
      }
      onProgress(fraction);
    },
    emit: newEmit(onText, (message) => warn(`${jobLabel(job)}: ${message}`)),
  };
  return job;
}

/** Returns a copy of the current async context, which holds the values of each AsyncLocalStorage. */
export function captureContext() {
  return new AsyncResource("workmanager");
}

const CONTROLLER = Symbol("controller");

/**
 * The property job.signal. All jobs share its accessors, since V8 keeps an object with its own in a slow form.
 * @type {PropertyDescriptor & ThisType<{[CONTROLLER]: AbortController}>}
 */
const SIGNAL_PROPERTY = {
  get() {
    return this[CONTROLLER].signal; // Node.js creates it on first use, at a cost that most handlers can spare
  },
  set(value) {
    // A wrapper may substitute a signal that adds its own timeout.
    Object.defineProperty(this, "signal", { value, writable: true, enumerable: true, configurable: true });
  },
  enumerable: true,
  configurable: true,
};

/** Runs one attempt in its own copy of an async context, and reports its failure in that copy. */
export class Execution {
  #handler;
  #context;
  /** @type {WorkOptions["onError"]} Unset once it has been called. */
  #onError;
  #controller;
  #host;
  /** @type {Steps | undefined} Created at the handler's first use. */
  #steps;
  #hasEnded = false;

  /**
   * @param {Handler} handler
   * @param {ReturnType<typeof newAttempt>} attempt
   * @param {AbortController} controller It aborts job.signal.
   * @param {Host} host
   */
  constructor(handler, attempt, controller, host) {
    this.job = /** @type {Attempt} */ (attempt);
    Object.defineProperty(this.job, CONTROLLER, { value: controller });
    Object.defineProperty(this.job, "signal", SIGNAL_PROPERTY);
    this.job.step = (name, action) => this.#useSteps().step(name, action);
    this.job.run = (name, kind, inputs, options) => this.#useSteps().run(name, kind, inputs, options);
    this.job.waitFor = (name, options) => this.#useSteps().waitFor(name, options);
    this.job.sleep = (name, delay) => this.#useSteps().sleep(name, delay);

    this.#handler = handler;
    this.#context = host.context.runInAsyncScope(captureContext);
    this.#onError = host.onError;
    this.#controller = controller;
    this.#host = host;
  }

  /** @returns {Promise<Result>} */
  async run() {
    let result;
    try {
      result = await this.#context.runInAsyncScope(withFollowUps, undefined, this.job.id, this.#host.waits, () => this.#start());
    } catch (error) {
      return this.#end({ error });
    }

    // From here on a failure is final, since a retry would repeat the handler's side effects.
    try {
      if (typeof result === "object") result = await resolveMembers(result);
    } catch (cause) {
      return this.#end({ error: new Permanent(`a promise in the handler's result failed: ${describeWithCause(cause)}`, { cause }) });
    }
    try {
      return this.#end(await encode(result, resultToJSON));
    } catch (error) {
      return this.#end({ error: new Permanent(`the handler succeeded, but its result cannot be encoded: ${describe(error)}`) });
    }
  }

  /**
   * Returns the attempt's result, given the handler's.
   * @param {Result} result
   */
  #end(result) {
    this.#hasEnded = true;
    return this.#steps?.close(result) ?? result;
  }

  #useSteps() {
    this.#steps ??= new Steps(this.job, this.#controller, this.#host);
    if (this.#hasEnded) this.#steps.refuseCalls();
    return this.#steps;
  }

  #start() {
    try {
      return this.#handler.call(undefined, this.job);
    } finally {
      this.#context = captureContext(); // with what the handler has entered before its first await
    }
  }

  /** @param {string} message It is prefixed with the job's kind and ID. */
  warn(message) {
    this.#context.runInAsyncScope(this.#host.warn, undefined, `${jobLabel(this.job)}: ${message}`);
  }

  /**
   * Passes the attempt's first failure to onError, without waiting for it.
   * @param {unknown} error
   */
  async notify(error) {
    const onError = this.#onError;
    if (!onError) return;
    this.#onError = undefined;
    try {
      await this.#context.runInAsyncScope(onError, undefined, error, this.job);
    } catch (thrown) {
      this.warn(`onError failed: ${stackTrace(thrown)}`);
    }
  }

  /**
   * Like notify, for a failure that may have no exception, such as a rejected output.
   * @param {{error?: string, final?: boolean, back?: boolean}} outcome
   */
  notifyOutcome({ error, final, back }) {
    if (error !== undefined && !back) this.notify(final ? new Permanent(error) : new Error(error));
  }

  /** Keeps any later failure from onError, because the attempt's result no longer counts. */
  discard() {
    this.#onError = undefined;
  }
}

/**
 * Logs an exception of a handler, passes it to onError, and returns the outcome.
 * @param {Execution} execution
 * @param {unknown} error
 * @returns {Outcome}
 */
export function failureOutcome(execution, error) {
  const { job } = execution;
  const warn = execution.warn.bind(execution);
  if (error instanceof Snooze) return { back: true, retry_after: String(clampDelay(error.delay, warn)) };
  const { message, final, after, trace, stderr } = classify(error, warn);
  warn(`attempt ${job.attempt} failed: ${trace ?? message}`);
  execution.notify(error);
  return { error: message, final, retry_after: after?.toString(), stderr: stderr.toString("base64") };
}

/**
 * Returns the delay of a Retry or a Snooze as text, within the node's limits. An invalid delay is not changed.
 * @param {Duration} delay
 * @param {(message: string) => void} warn
 */
export function clampDelay(delay, warn) {
  const seconds = signedSeconds(delay);
  if (seconds < MIN_RETRY_DELAY) return duration(MIN_RETRY_DELAY);
  if (seconds > MAX_RETRY_DELAY) {
    warn(`the delay ${inspect(delay)} of Retry or Snooze is capped at 24h; numbers are seconds; example: "5m"`);
    return duration(MAX_RETRY_DELAY);
  }
  return duration(delay);
}

/**
 * Returns what is reported of an exception other than Snooze. trace is set if the exception is unexpected.
 * @param {unknown} error
 * @param {(message: string) => void} warn
 */
export function classify(error, warn) {
  const isDeliberate = error instanceof Retry || error instanceof Permanent;
  const trace = stackTrace(error);
  return {
    message: isDeliberate ? removeMiddle(String(error.message) || describe(error)) : describeWithCause(error),
    final: error instanceof Permanent,
    after: error instanceof Retry ? clampDelay(error.after, warn) : undefined,
    trace: isDeliberate ? undefined : trace,
    stderr: Buffer.from(trace).subarray(-MAX_INLINE_OUTPUT),
  };
}
