// Runs handlers for `workmanager worker --handlers`, which sends jobs over a socket.

import { Buffer } from "node:buffer";
import { once } from "node:events";
import { fstatSync } from "node:fs";
import net from "node:net";
import process from "node:process";

import { now, parseDelay } from "./encoding.mjs";
import { property, Release, Snooze, snoozesKind, timeoutError, WorkmanagerError } from "./errors.mjs";
import { clampDelay, classify, Execution, newAttempt, TIMED_OUT } from "./execution.mjs";
import { stopSignals } from "./signals.mjs";

/** @import { Host, workerConfig } from "./execution.mjs" */

const PROGRESS_INTERVAL = 0.1; // between a job's progress frames

const HANDLER_FD = "WORKMANAGER_HANDLER_FD";
const SOCKET_TAKEN = Symbol.for("workmanager.socketTaken"); // marks the process, for every copy of this module

/** Reports whether a worker started this process. */
export function isHandlerProcess() {
  return SOCKET_TAKEN in process || Boolean(process.env[HANDLER_FD]);
}

/** Returns the socket to the worker that started this process, if any. Node.js has set close-on-exec at its start. */
export function takeHandlerSocket() {
  if (SOCKET_TAKEN in process) {
    throw new WorkmanagerError("a handler process calls work only once; for several kinds, use work({ mail: send, ... })");
  }
  const descriptor = process.env[HANDLER_FD];
  if (!descriptor) return undefined;
  delete process.env[HANDLER_FD];
  Object.defineProperty(process, SOCKET_TAKEN, { value: true });
  try {
    if (fstatSync(Number(descriptor)).isSocket()) return new net.Socket({ fd: Number(descriptor), allowHalfOpen: true });
  } catch {
    // The descriptor is closed.
  }
  throw new WorkmanagerError(`${HANDLER_FD}=${descriptor} is not an open socket; a wrapper such as "npm start" may have closed it`);
}

/** Splits a stream into frames: a line of JSON, and then as many bytes as its member "bytes" says. */
class FrameReader {
  /** @type {Buffer[]} */
  #chunks = [];
  #size = 0;
  /** @type {any} The frame whose body is incomplete. */
  #frame;

  /**
   * Yields the frames that a chunk completes.
   * @param {Buffer} chunk
   * @returns {Generator<{frame: any, body: Buffer}>}
   */
  *push(chunk) {
    for (;;) {
      const end = this.#frame ? (this.#frame.bytes ?? 0) - this.#size : chunk.indexOf("\n") + 1 || Infinity;
      this.#chunks.push(chunk.subarray(0, end));
      if (end > chunk.length) {
        this.#size += chunk.length;
        return;
      }
      chunk = chunk.subarray(end);
      const bytes = Buffer.concat(this.#chunks.splice(0));
      const frame = this.#frame;
      this.#size = 0;
      this.#frame = frame ? undefined : JSON.parse(String(bytes));
      if (frame) yield { frame, body: bytes };
    }
  }
}

/** @typedef {{execution: Execution, controller: AbortController, progress?: number, progressDue: number}} HandlerCall */

/** @typedef {{type: string, body?: Buffer, [member: string]: unknown}} Frame */

/** The state of Client.work under "workmanager worker --handlers". /docs/protocol describes the frames. */
export class HandlerProcess {
  #socket;
  #config;
  /** @type {Host} */
  #host;
  #isWorkerStopping = false;
  /** @type {Map<number, HandlerCall>} By seq, until the outcome is sent. */
  #calls = new Map();

  /**
   * @param {net.Socket} socket
   * @param {ReturnType<typeof workerConfig>} config
   * @param {Omit<Host, "isStopping">} host
   */
  constructor(socket, config, host) {
    this.#socket = socket;
    this.#config = config;
    this.#host = { ...host, isStopping: () => this.#isWorkerStopping || this.#isStopping() };
  }

  async run() {
    const { handlers, concurrency, signals } = this.#config;
    const ignoreSignal = () => {}; // the worker gets it too
    if (signals) stopSignals.subscribe(ignoreSignal);
    const ticker = setInterval(() => {
      for (const [seq, call] of this.#calls) this.#sendProgress(seq, call);
      this.#closeIfDone();
    }, PROGRESS_INTERVAL * 1000);
    const frames = new FrameReader();
    this.#socket.on("data", (/** @type {Buffer} */ chunk) => {
      for (const { frame, body } of frames.push(chunk)) {
        if (frame.type === "job") this.#execute(frame, body).catch((error) => this.#socket.destroy(error));
        if (frame.type === "cancel") this.#cancel(frame);
        if (frame.type === "stopping") this.#isWorkerStopping = true;
      }
    });
    this.#socket.on("end", () => this.#closeIfDone());
    try {
      const hello = { type: "hello", protocol: 1, kinds: [...handlers.keys()], concurrency, reports_begin: this.#reportsBegin() };
      await Promise.all([once(this.#socket, "close"), flushOutput().then(() => this.#send(hello))]);
    } finally {
      clearInterval(ticker);
      stopSignals.unsubscribe(ignoreSignal);
    }
  }

  /** Reports whether one job may keep another waiting, so that the worker must know when a timeout starts. */
  #reportsBegin() {
    return this.#config.concurrency > 1;
  }

  #isStopping() {
    return this.#socket.readableEnded || this.#config.signal?.aborted;
  }

  #closeIfDone() {
    if (this.#isStopping() && this.#calls.size === 0 && this.#socket.writableLength === 0) this.#socket.destroy();
  }

  /**
   * @param {any} frame
   * @param {Buffer} input
   */
  async #execute(frame, input) {
    const { seq } = frame;
    const handler = this.#config.handlers.get(frame.kind);
    if (!handler || this.#isStopping()) {
      this.#send({ type: "snooze", seq, delay: 1 });
      this.#closeIfDone();
      return;
    }
    const controller = new AbortController();
    const job = newAttempt(frame, input, (fraction) => {
      call.progress = fraction;
      if (now() >= call.progressDue) this.#sendProgress(seq, call); // the handler may be blocking the ticker
    }, (text) => {
      if (this.#calls.has(seq)) this.#send({ type: "text", seq, body: Buffer.from(text) });
    }, this.#host.warn);
    const execution = new Execution(handler, job, controller, this.#host);
    /** @type {HandlerCall} */
    const call = { execution, controller, progressDue: 0 };
    this.#calls.set(seq, call);
    if (job.timeout && this.#reportsBegin()) this.#send({ type: "begin", seq });
    const deadline = now() + (job.timeout || Infinity);
    const result = await execution.run();
    // A handler that has blocked the event loop returns before the cancel frame is read.
    if (now() > deadline) this.#cancel({ seq, reason: `${TIMED_OUT} ${job.timeout} s` });
    const outcome = "body" in result ? { type: "done", media_type: result.type, body: result.body } : failureFrame(execution, result.error);
    await flushOutput();
    this.#calls.delete(seq);
    this.#send({ seq, ...outcome });
    this.#closeIfDone();
  }

  /** @param {{seq: number, reason?: string}} frame */
  #cancel({ seq, reason = "" }) {
    const call = this.#calls.get(seq);
    if (!call) return;
    const { execution, controller } = call;
    if (reason.startsWith(TIMED_OUT)) execution.notify(timeoutError(reason));
    execution.discard();
    controller.abort(new Error(reason));
  }

  /**
   * @param {number} seq
   * @param {HandlerCall} call
   */
  #sendProgress(seq, call) {
    if (call.progress === undefined || !this.#calls.has(seq)) return;
    this.#send({ type: "progress", seq, done: call.progress });
    call.progress = undefined;
    call.progressDue = now() + PROGRESS_INTERVAL;
  }

  /** @param {Frame} frame */
  #send({ body, ...members }) {
    this.#socket.cork();
    this.#socket.write(`${JSON.stringify({ ...members, bytes: body?.length })}\n`);
    if (body?.length) this.#socket.write(body);
    this.#socket.uncork();
  }
}

/** Waits until what has been printed is written, so that the worker can tell which job's log it belongs to. */
async function flushOutput() {
  for (const stream of [process.stdout, process.stderr]) {
    if (stream.writableLength > 0) await new Promise((resolve) => stream.write("", resolve));
  }
}

/**
 * Passes an exception of a handler to onError, and returns its frame. The worker logs it.
 * @param {Execution} execution
 * @param {unknown} error
 * @returns {Frame}
 */
function failureFrame(execution, error) {
  const warn = execution.warn.bind(execution);
  try {
    if (error instanceof Release) return { type: "snooze", delay: 0, error: classify(error.cause, warn).message };
    if (error instanceof Snooze) {
      const scope = snoozesKind(error) ? "kind" : undefined;
      return { type: "snooze", delay: parseDelay(String(clampDelay(error.delay, warn))), scope };
    }
    const { message, final, after, stderr } = classify(error, warn);
    execution.notify(error);
    return { type: "fail", error: message, final, retry_after: after ? parseDelay(after) : undefined, body: stderr };
  } catch (rejection) {
    const message = `the result was rejected: ${property(rejection, "message")}`;
    execution.notifyOutcome({ error: message });
    return { type: "fail", error: message };
  }
}
