// The workloads of steps and children, for workmanager's JavaScript client and for DBOS. load.mjs measures them.
import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";

/** @import { Input, Settings } from "./load.mjs" */

/**
 * The durable calls of a running job.
 * @typedef {object} Calls
 * @property {(name: string, input: Input) => Promise<Input>} step saves its input
 * @property {(name: string, inputs: Input[]) => Promise<Input[]>} run has a child echo each input
 */

/** @typedef {(calls: Calls, number: number) => Promise<void>} Handler of a parent, whose input is its number */

const CONCURRENCY = 50;
const DBOS_POLL_MS = 5; // the default of a second would be all that the loop measures

/**
 * @param {Settings} settings
 * @param {Handler} handler
 */
async function openWorkmanager(settings, handler) {
  /** @type {typeof import("../../web/clients/workmanager.mjs")} */
  const { Client } = await import(pathToFileURL(`${settings.path}/workmanager.mjs`).href);
  const client = new Client({ nodes: settings.url });

  /** @type {(job: import("../../web/clients/workmanager.mjs").Attempt) => Calls} */
  const callsOf = (job) => ({
    step: (name, input) => job.step(name, () => input),
    run: (name, inputs) => job.run(name, "child", inputs),
  });

  void client.work({ parent: (job) => handler(callsOf(job), job.json()), child: (job) => job.json() }, { concurrency: CONCURRENCY });
  return async (/** @type {number} */ number) => client.output(await client.submit("parent", number));
}

/**
 * @param {Settings} settings
 * @param {Handler} handler
 */
async function openDBOS(settings, handler) {
  const { DBOS } = createRequire(`${settings.path}/`)("@dbos-inc/dbos-sdk");
  const child = DBOS.registerWorkflow(async (/** @type {Input} */ input) => input, { name: "child" });

  /** @type {Calls} */
  const calls = {
    step: (name, input) => DBOS.runStep(async () => input, { name }),
    async run(_, inputs) {
      const handles = await Promise.all(inputs.map((input) => DBOS.startWorkflow(child, { queueName: "children" })(input)));

      const outputs = [];
      for (const handle of handles) outputs.push(await handle.getResult({ pollingIntervalMs: DBOS_POLL_MS }));
      return outputs;
    },
  };
  const parent = DBOS.registerWorkflow((/** @type {number} */ number) => handler(calls, number), { name: "parent" });

  // DBOS logs to stdout, which carries the figures.
  const logger = { debug() {}, info() {}, warn: console.error, error: console.error };
  DBOS.setConfig({ name: "compare", systemDatabaseUrl: settings.url, logger });
  await DBOS.launch();
  await DBOS.registerQueue("children", { workerConcurrency: CONCURRENCY, minPollingIntervalMs: DBOS_POLL_MS });
  return parent;
}

/**
 * Makes a job's calls, and returns their values.
 * @param {Settings["workload"]} workload
 * @param {Calls} calls
 * @param {Input[]} inputs
 */
async function makeCalls(workload, calls, inputs) {
  if (workload === "children") return calls.run("all", inputs);

  const outputs = [];
  for (const input of inputs) {
    if (workload === "steps") outputs.push(await calls.step(input.n, input));
    else outputs.push(...(await calls.run(input.n, [input])));
  }
  return outputs;
}

/**
 * Starts a worker, and returns a function that runs one job with a step or child for each input.
 * @param {Settings} settings
 */
export async function openSteps(settings) {
  /** @type {Input[][]} the inputs of each job's calls, by the job's number */
  const shares = [];

  /** @type {Handler} */
  async function handler(calls, number) {
    const inputs = shares[number];
    const outputs = await makeCalls(settings.workload, calls, inputs);
    if (inputs.some((input, i) => input.n !== outputs[i].n)) throw new Error("a result differs from its input");
  }

  const execute = await (settings.library === "dbos" ? openDBOS : openWorkmanager)(settings, handler);
  return (/** @type {Input[]} */ inputs) => {
    shares.push(inputs);
    return execute(shares.length - 1);
  };
}
