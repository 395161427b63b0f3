// The steps, answers, waits and children of a FakeClient's jobs.

import { Buffer } from "node:buffer";
import { randomUUID } from "node:crypto";

import { WorkmanagerError } from "./errors.mjs";
import { mayRunAgain, wakeIfDue } from "./fake_jobs.mjs";

/** @import { FakeJob } from "./fake_jobs.mjs" */
/** @import { Job, SubmitOptions } from "./models.mjs" */
/** @import { StepStore } from "./node_steps.mjs" */

/**
 * @param {Pick<StepStore, "time" | "retryChild" | "readOutput"> & {
 *   find: (job: Job | string) => FakeJob,
 *   add: (kind: string, data: unknown, options: SubmitOptions, headers?: Record<string, string>, body?: Buffer) => Promise<Job>,
 * }} fake
 * @returns {StepStore}
 */
export function fakeStepStore({ find, add, ...others }) {
  /**
   * Returns a job that still takes steps, answers and children.
   * @param {Job | string} job
   */
  function findOpen(job) {
    const entry = find(job);
    const { id, state, purged } = entry.job;
    if (mayRunAgain(entry.job)) return entry;
    throw new WorkmanagerError(`job ${id} is ${purged ? "purged" : state}, so it takes no more steps, answers or child jobs`, 410, "parent_ended");
  }

  return {
    ...others,
    readJob: async (job) => find(job).job,
    readSteps: async (job) => ({ steps: [...findOpen(job).steps], more: false, ended: false }), // no append conflicts
    readValue: async (job, step) => Buffer.from(findOpen(job).steps.find(({ id }) => id === step)?.value ?? "", "base64"),

    storeStep: async (job, _, name, type, value) => {
      const id = randomUUID();
      findOpen(job).steps.push({ id, name, type, bytes: value.length, value: value.toString("base64") });
      return { id };
    },

    readAnswer: async (job, name) => {
      const json = findOpen(job).answers.get(name);
      if (!json) throw new WorkmanagerError(`job ${job} has no such step or answer`, 404, "not_found");
      return Buffer.from(json);
    },

    storeAnswer: async (job, name, json) => {
      const entry = findOpen(job);
      if (entry.answers.getOrInsert(name, json) !== json) {
        throw new WorkmanagerError(`job ${entry.job.id} has another answer to ${JSON.stringify(name)}, or its wait has timed out`, 409, "conflict");
      }
      wakeIfDue(entry);
      return true;
    },

    storeWait: async ({ id }, wait) => {
      findOpen(id).wait = { ...wait, deadline: others.time() + (wait.timeout ?? Infinity) };
    },

    submitChildren: async ({ id, headers }, kind, children) => {
      const jobs = [];
      for (const { data, input, options } of children) {
        const parent = findOpen(id);
        const inherited = { label: parent.job.labels?.[0], priority: parent.job.priority };
        const child = find(await add(kind, data, { ...options, ...inherited }, headers, input.body));
        child.job.parent = id;
        parent.children.set(options.key, child);
        jobs.push({ ...child.job });
      }
      return jobs;
    },
  };
}
