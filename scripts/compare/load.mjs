// The load for workmanager's JavaScript client, BullMQ and DBOS. sides.py starts it, and describes its protocol.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { setImmediate as endOfTurn, setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { openSteps } from "./steps.mjs";

/**
 * @typedef {object} Settings
 * @property {"workmanager" | "bullmq" | "dbos"} library
 * @property {string} path where the library is
 * @property {string} url
 * @property {string} [secret] a token or a password
 * @property {string} [ca]
 * @property {string} inputs
 * @property {"submit" | "single" | "batch" | "waiting" | "latency" | "drain" | "fan-out" | "steps" | "children" | "loop"} workload
 * @property {number} warm_up
 * @property {number} jobs
 * @property {number} nodes
 * @property {"library" | "caller"} keys
 */

/** @typedef {{ n: string, pad: string }} Input */

/**
 * @typedef {object} Library
 * @property {(input: Input, key?: string) => Promise<{ durability?: string }>} submit
 * @property {(inputs: Input[]) => Promise<any[]>} submitMany
 * @property {(handler: (job: any) => Promise<unknown>) => Promise<void>} work
 * @property {(job: any) => Input} input of a handler's job
 * @property {(job: any) => Promise<Input>} result waits for a submitted job
 */

const KIND = "small";
const SUBMITTERS = 32;
const BATCH_SUBMITTERS = 4;
const BATCH_SIZE = 500;
const CONCURRENCY = 50;
const STEPS_PER_JOB = 10;
const REPLICA_TIMEOUT_MS = 10_000;

/** @type {Settings} */
const settings = JSON.parse(readFileSync(process.argv[2], "utf8"));

/** @returns {Promise<Library>} */
async function openWorkmanager() {
  /** @type {typeof import("../../web/clients/workmanager.mjs")} */
  const { Client } = await import(pathToFileURL(`${settings.path}/workmanager.mjs`).href);
  const client = new Client({ nodes: settings.url, token: settings.secret, ca: settings.ca });
  return {
    submit: (input, key) => client.submit(KIND, input, key ? { key } : {}),
    submitMany(inputs) {
      if (!client.submitMany) return Promise.all(inputs.map((input) => client.submit(KIND, input))); // an earlier commit
      return client.submitMany(inputs.map((data) => ({ kind: KIND, data })));
    },
    work: (handler) => client.work(KIND, handler, { concurrency: CONCURRENCY }),
    input: (job) => job.json(),
    result: async (job) => JSON.parse(String(await client.output(job))),
  };
}

/**
 * Returns a submit that also waits for Redis's replica. WAIT blocks its connection, so the submits of
 * one turn of the event loop share one, which is sent right behind them.
 * @param {Library["submit"]} submit
 * @param {{ wait: (replicas: number, timeout: number) => Promise<number> }} redis the connection that submit uses
 * @returns {Library["submit"]}
 */
function withReplica(submit, redis) {
  /** @type {Promise<number> | undefined} */
  let nextWait;
  return async (input, key) => {
    nextWait ??= endOfTurn().then(() => {
      nextWait = undefined;
      return redis.wait(1, REPLICA_TIMEOUT_MS);
    });
    const [, replicas] = await Promise.all([submit(input, key), nextWait]);
    return { durability: replicas > 0 ? "both" : "local" };
  };
}

/** @returns {Promise<Library>} */
async function openBullMQ() {
  const loadModule = createRequire(`${settings.path}/`);
  const { Queue, QueueEvents, Worker } = loadModule("bullmq");
  const { Redis } = loadModule("ioredis");
  const { hostname, port } = new URL(settings.url);
  const tls = settings.ca ? { ca: readFileSync(settings.ca) } : undefined;
  const connection = { host: hostname, port: Number(port), password: settings.secret, tls };
  const redis = new Redis(connection);
  const queue = new Queue(KIND, { connection: redis });
  await queue.waitUntilReady();

  const events = settings.workload === "fan-out" ? new QueueEvents(KIND, { connection }) : undefined;
  await events?.waitUntilReady();
  queue.setMaxListeners(0); // each wait adds one

  /** @type {Library["submit"]} */
  const submit = (input, key) => queue.add(KIND, input, key ? { jobId: key } : {});
  return {
    submit: settings.nodes === 2 ? withReplica(submit, redis) : submit,
    submitMany: (inputs) => queue.addBulk(inputs.map((data) => ({ name: KIND, data }))),
    work: (handler) => new Worker(KIND, handler, { connection, concurrency: CONCURRENCY, autorun: false }).run(),
    input: (job) => job.data,
    result: (job) => job.waitUntilFinished(events),
  };
}

/**
 * Calls step for each item, with the given number of calls in flight.
 * @template T
 * @param {T[]} items
 * @param {number} concurrency
 * @param {(item: T) => Promise<unknown>} step
 */
async function forEach(items, concurrency, step) {
  const remaining = items.values();
  const loop = async () => {
    for (const item of remaining) await step(item);
  };
  await Promise.all(Array.from({ length: concurrency }, loop));
}

/**
 * @param {Library} library
 * @param {Input[]} inputs
 * @param {number} concurrency
 */
async function submitEach(library, inputs, concurrency) {
  let onBoth = 0;
  await forEach(inputs, concurrency, async (input) => {
    const job = await library.submit(input, settings.keys === "caller" ? input.pad.slice(0, 32) : undefined);
    if (job.durability === "both") onBoth++;
  });
  return settings.nodes === 2 ? { "% both": (100 * onBoth) / inputs.length } : {};
}

/**
 * Calls step for each batch of the given size, with the given number of calls in flight.
 * @param {Input[]} inputs
 * @param {number} size
 * @param {number} concurrency
 * @param {(batch: Input[]) => Promise<unknown>} step
 */
async function forEachBatch(inputs, size, concurrency, step) {
  const batches = [];
  for (let i = 0; i < inputs.length; i += size) batches.push(inputs.slice(i, i + size));
  await forEach(batches, concurrency, step);
  return {};
}

/**
 * Starts a worker, and returns a workload that times from submit to start, with the pauses of "bench small".
 * @param {Library} library
 */
async function prepareLatency(library) {
  let onStart = () => {};
  void library.work(async () => onStart());
  await sleep(500); // for the worker to connect
  return async (/** @type {Input[]} */ inputs) => {
    /** @type {number[]} */
    const took = [];
    for (const input of inputs) {
      await sleep(10 + 5 * Math.random());
      const begin = performance.now();
      const started = new Promise((resolve) => {
        onStart = () => resolve(took.push(performance.now() - begin));
      });
      await Promise.all([library.submit(input), started]);
    }
    took.sort((a, b) => a - b);
    return { ms: took[(took.length - 1) >> 1] };
  };
}

/**
 * Starts a worker, and returns a workload that submits all jobs and then awaits all results.
 * @param {Library} library
 */
function prepareFanOut(library) {
  void library.work(async (job) => library.input(job));
  return async (/** @type {Input[]} */ inputs) => {
    const jobs = [];
    for (let i = 0; i < inputs.length; i += BATCH_SIZE) jobs.push(...(await library.submitMany(inputs.slice(i, i + BATCH_SIZE))));

    const results = await Promise.all(jobs.map(library.result));
    if (results.some((result, i) => result.n !== inputs[i].n)) throw new Error("a result differs from its input");
    return {};
  };
}

function openLibrary() {
  return settings.library === "bullmq" ? openBullMQ() : openWorkmanager();
}

/** @returns {Promise<(inputs: Input[]) => Promise<object>>} */
async function prepareWorkload() {
  if (["steps", "children", "loop"].includes(settings.workload)) {
    const runJob = await openSteps(settings);
    const callsPerJob = settings.workload === "steps" ? STEPS_PER_JOB : Infinity;
    return (inputs) => forEachBatch(inputs, callsPerJob, CONCURRENCY, runJob);
  }

  const library = await openLibrary();
  switch (settings.workload) {
    case "submit":
      return (inputs) => submitEach(library, inputs, SUBMITTERS);
    case "single":
      return (inputs) => submitEach(library, inputs, 1);
    case "latency":
      return prepareLatency(library);
    case "fan-out":
      return prepareFanOut(library);
    default:
      return (inputs) => forEachBatch(inputs, BATCH_SIZE, BATCH_SUBMITTERS, library.submitMany);
  }
}

/** @param {object} figures */
async function report(figures) {
  console.log(JSON.stringify(figures));
  await once(process.stdin, "data");
}

async function measure() {
  const lines = readFileSync(settings.inputs, "latin1").split("\n", settings.warm_up + settings.jobs);
  const inputs = lines.map((line) => JSON.parse(line));
  const workload = await prepareWorkload();
  await workload(inputs.splice(0, settings.warm_up));
  await report({});
  await report(await workload(inputs));
}

if (settings.workload === "drain") {
  const library = await openLibrary();
  await library.work(async () => {});
} else {
  await measure();
}
