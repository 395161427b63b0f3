// The requests for steps, answers, waits and children.

import { BulkSubmit, bulkLine } from "./bulk.mjs";
import { jobPath, now } from "./encoding.mjs";
import { submitQuery } from "./options.mjs";
import { objectWith } from "./transport.mjs";

/** @import { Buffer } from "node:buffer" */
/** @import { Attempt, Job, SubmitOptions } from "./models.mjs" */
/** @import { Transport } from "./transport.mjs" */
/** @import { JobReader } from "./waiting.mjs" */

/**
 * Where the steps, answers, waits and children of jobs are kept. A method throws the errors of the API.
 * @typedef {object} StepStore
 * @property {() => number} time Returns the Unix time.
 * @property {(job: string, after?: string) => Promise<{steps: ListedStep[], more: boolean, ended: boolean}>} readSteps
 * @property {(job: string, step: string) => Promise<Buffer>} readValue
 * @property {(job: string, after: string | undefined, name: string, type: string, value: Buffer) => Promise<string>} storeStep
 * @property {(job: string, name: string) => Promise<Buffer>} readAnswer
 * @property {(job: Job | string, name: string, json: string) => Promise<unknown>} storeAnswer
 * @property {(job: Attempt, wait: JobWait) => Promise<unknown>} storeWait
 * @property {(parent: Attempt, kind: string, children: Child[]) => Promise<Job[]>} submitChildren
 * @property {(child: Job) => Promise<Job>} retryChild
 * @property {(child: Job) => Promise<Buffer>} readOutput
 */

/** @typedef {{id: string, name: string, type: string, bytes: number, value?: string}} ListedStep */

/** @typedef {{answers: string[], children: Record<string, number>, timeout?: number}} JobWait */

/** @typedef {{data: unknown, input: {body: Buffer, type: string}, options: SubmitOptions}} Child */

/**
 * Keeps steps at the nodes.
 * @implements {StepStore}
 */
export class NodeSteps {
  #transport;
  #reader;

  /**
   * @param {Transport} transport
   * @param {JobReader} reader
   */
  constructor(transport, reader) {
    this.#transport = transport;
    this.#reader = reader;
  }

  time() {
    return Date.now() / 1000;
  }

  /** @type {StepStore["readSteps"]} */
  readSteps(job, after) {
    return this.#transport.request("GET", `${jobPath(job)}/steps`, { query: { after }, parse: objectWith("steps") });
  }

  /** @type {StepStore["readValue"]} */
  readValue(job, step) {
    return this.#transport.request("GET", `${jobPath(job)}/steps/${step}`);
  }

  /** @type {StepStore["storeStep"]} */
  async storeStep(job, after, name, type, body) {
    const saved = await this.#transport.request("POST", `${jobPath(job)}/steps`, { query: { after, name, type }, body, parse: objectWith("id") });
    return saved.id;
  }

  /** @type {StepStore["readAnswer"]} */
  readAnswer(job, name) {
    return this.#transport.request("GET", `${jobPath(job)}/answer`, { query: { name } });
  }

  /** @type {StepStore["storeAnswer"]} */
  storeAnswer(job, name, json) {
    return this.#put(`${jobPath(job)}/answer`, json, { name });
  }

  /** @type {StepStore["storeWait"]} */
  storeWait({ id, attempt }, wait) {
    return this.#put(`${jobPath(id)}/waits/${attempt}`, JSON.stringify(wait));
  }

  /** @type {StepStore["submitChildren"]} */
  submitChildren({ id, headers }, kind, children) {
    const calls = children.map(({ data, input, options }, index) => {
      const query = { ...submitQuery(options), parent: id };
      const submission = { kind, key: options.key, query, headers, input, start: now(), isFollowUp: false, parent: "" };
      return { index, given: { data, options }, submission, line: bulkLine(submission) };
    });
    return new BulkSubmit(this.#transport, calls).run(0);
  }

  /** @type {StepStore["retryChild"]} */
  retryChild(child) {
    return this.#transport.json("POST", `${jobPath(child)}/retry`);
  }

  /** @type {StepStore["readOutput"]} */
  readOutput(child) {
    return this.#reader.output(child, Infinity, undefined);
  }

  /**
   * @param {string} path
   * @param {string} body
   * @param {Record<string, string>} [query]
   */
  #put(path, body, query) {
    return this.#transport.request("PUT", path, { query, body, headers: { "Content-Type": "application/json" }, parse: objectWith("id") });
  }
}
