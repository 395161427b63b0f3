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
 * @property {(job: string) => Promise<Job>} readJob
 * @property {(job: string, after?: string) => Promise<{steps: ListedStep[], more: boolean, ended: boolean}>} readSteps
 * @property {(job: string, step: string) => Promise<Buffer>} readValue
 * @property {(job: string, after: string | undefined, name: string, type: string, value: Buffer) => Promise<{id: string}>} storeStep
 * @property {(job: string, name: string) => Promise<Buffer>} readAnswer
 * @property {(job: Job | string, name: string, json: string) => Promise<unknown>} storeAnswer
 * @property {(job: Attempt, wait: JobWait) => Promise<unknown>} storeWait
 * @property {(parent: Attempt, kind: string, children: Child[]) => Promise<Job[]>} submitChildren
 * @property {(child: Job) => Promise<Job>} retryChild
 * @property {(child: Job) => Promise<Buffer>} readOutput
 */

/** @typedef {{id: string, name: string, type: string, bytes: number, value?: string}} ListedStep */
/** @typedef {{answers: string[], children: Record<string, number>, timeout?: number, sleep?: true}} JobWait */
/** @typedef {{data: unknown, input: {body: Buffer, type: string}, options: SubmitOptions}} Child */

/**
 * @param {Transport} transport
 * @param {JobReader} reader
 * @returns {StepStore}
 */
export function newNodeSteps(transport, reader) {
  const withID = { parse: objectWith("id") };
  const asJSON = { ...withID, headers: { "Content-Type": "application/json" } };

  return {
    time: () => Date.now() / 1000,
    readJob: (job) => transport.request("GET", jobPath(job), withID),
    readSteps: (job, after) => transport.request("GET", `${jobPath(job)}/steps`, { query: { after }, parse: objectWith("steps") }),
    readValue: (job, step) => transport.request("GET", `${jobPath(job)}/steps/${step}`),
    storeStep: (job, after, name, type, body) => {
      return transport.request("POST", `${jobPath(job)}/steps`, { ...withID, query: { after, name, type }, body });
    },

    readAnswer: (job, name) => transport.request("GET", `${jobPath(job)}/answer`, { query: { name } }),
    storeAnswer: (job, name, body) => transport.request("PUT", `${jobPath(job)}/answer`, { ...asJSON, query: { name }, body }),
    storeWait: (job, wait) => transport.request("PUT", `${jobPath(job.id)}/waits/${job.attempt}`, { ...asJSON, body: JSON.stringify(wait) }),

    retryChild: (child) => transport.request("POST", `${jobPath(child)}/retry`, withID),
    readOutput: (child) => reader.output(child, Infinity, undefined),
    submitChildren: ({ id, headers }, kind, children) => {
      const calls = children.map(({ data, input, options }, index) => {
        const query = { ...submitQuery(options), parent: id };
        const submission = { kind, key: options.key, query, headers, input, start: now(), isFollowUp: false, parent: "" };
        return { index, given: { data, options }, submission, line: bulkLine(submission) };
      });
      return new BulkSubmit(transport, calls).run(0);
    },
  };
}
