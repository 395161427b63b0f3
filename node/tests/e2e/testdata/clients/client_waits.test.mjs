// Tests of the JavaScript client's concurrent waits, against the node in WORKMANAGER_NODE.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import http from "node:http";
import { performance } from "node:perf_hooks";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, JobFailed, Permanent, Unavailable } from "../../../../../web/clients/workmanager.mjs";
import { node, startProxy, startWorker, times } from "./client_helpers.mjs";

// No request times out, so that a busy machine decides no test.
const { request: send } = http;
http.request = (options, ...rest) => send(typeof options === "string" ? options : { ...options, timeout: undefined }, ...rest);

const PLACES = 32;
const limit = { timeout: 120_000 };
const direct = new Client({ warn() {} });
const idle = await direct.submit("idle");

const isSweep = (request) => request.url === "/v1/runs/ended";
const refuse = (response, status, code) => response.writeHead(status).end(JSON.stringify({ detail: "no", code }));

async function until(condition) {
  while (!condition()) await sleep(5);
}

/** Starts waits that last until the end of the test. */
function crowd(t, queue, count) {
  const stop = new AbortController();
  const waits = times(count, () => assert.rejects(queue.wait(idle, { signal: stop.signal }), { name: "AbortError" }));
  t.after(() => {
    stop.abort();
    return waits;
  });
}

/** Returns a client whose places are all held by polls without a response, so that further waits stay queued. */
async function blockedClient(t, count) {
  const { url, requests } = await startProxy(t, { intercept: (request) => request.url.includes(idle.id) });
  const queue = new Client({ nodes: url, retryFor: "1h", warn() {} });
  crowd(t, queue, count);
  return { queue, requests };
}

test("32 waits each have a long poll, and need no sweep", limit, async (t) => {
  t.mock.method(performance, "now", () => 0);
  const { queue, requests } = await blockedClient(t, PLACES);
  await until(() => requests.length >= PLACES);
  await queue.get(await queue.submit("other"));
  assert.deepEqual(new Set(requests.slice(0, PLACES).map((request) => request.url)), new Set([`/v1/jobs/${idle.id}?wait=5.000s`]));
  assert.ok(!requests.some(isSweep));
});

test("a sweep reports every end behind 1,500 other waits", limit, async (t) => {
  const { queue, requests } = await blockedClient(t, 1500);
  const kind = randomUUID();
  const large = "x".repeat(33 << 10);
  const [small, big, empty, failed] = await direct.submitMany(["small", large, "", "bad"].map((data) => ({ kind, data })));
  const [cancelled, purged] = await times(2, () => direct.submit("idle"));
  const { "Work ID": hash } = await (await fetch(`${node}/enqueue?iterations=1`, { method: "PUT", body: kind })).json();

  const jobs = [small, small, failed, cancelled, purged, hash];
  const waits = Promise.all(jobs.map((job) => queue.wait(job)));
  const outputs = Promise.all([small, big, empty].map((job) => queue.output(job)));
  const failures = Promise.all([failed, cancelled, purged].map((job) => assert.rejects(queue.output(job), JobFailed)));
  await direct.cancel(cancelled);
  await direct.purge(purged);
  startWorker(t, direct, { [kind]: (job) => (job.text() === "bad" ? Promise.reject(new Permanent("no")) : job.input) });

  const ended = await waits;
  assert.deepEqual(ended, await Promise.all(jobs.map((job) => direct.get(job))));
  assert.notEqual(ended[0], ended[1]);
  assert.deepEqual((await outputs).map(String), ["small", large, ""]);
  await failures;

  const others = requests.filter((request) => !isSweep(request) && !request.url.includes(idle.id));
  assert.deepEqual(others.map((request) => request.url), [`/v1/jobs/${big.id}/output`]);
});

test("a timeout and an abort apply in the queue", limit, async (t) => {
  const { queue } = await blockedClient(t, PLACES);
  const job = await direct.submit("idle");
  await times(40, () => assert.rejects(queue.output(job, { timeout: 0.2 }), { name: "TimeoutError" }));

  const stop = new AbortController();
  const reason = new Error("enough");
  const aborted = times(40, () => assert.rejects(queue.wait(job, { signal: stop.signal, timeout: "100d" }), reason));
  stop.abort(reason);
  await aborted;

  await direct.cancel(job);
  assert.equal((await queue.wait(job, { timeout: 0 })).state, "cancelled");
});

test("an unknown or invalid ID fails in its turn, and spoils no sweep", limit, async (t) => {
  const { queue, requests } = await startProxy(t);
  crowd(t, queue, 40);
  await Promise.all([assert.rejects(queue.wait(randomUUID()), { code: "not_found" }), assert.rejects(queue.output("nonsense"), { code: "not_found" })]);
  assert.ok(requests.some(isSweep));
  assert.ok(!requests.some((request) => request.body.includes("nonsense")));
});

test("a node without sweeps is asked once, and serves every wait", limit, async (t) => {
  t.mock.method(performance, "now", () => 0);
  const { queue, requests } = await startProxy(t, { intercept: (request, response) => isSweep(request) && refuse(response, 422, "invalid") });
  const job = await direct.submit("idle");
  const waits = times(100, () => queue.wait(job));
  await until(() => requests.length > 3 * PLACES);
  await direct.cancel(job);
  await waits;
  assert.equal(requests.filter(isSweep).length, 1);
});

test("an outage fails the queued calls together, and only after retryFor", limit, async (t) => {
  let clock = 0;
  t.mock.method(performance, "now", () => clock * 1000);
  const { queue, requests } = await startProxy(t, { intercept: (_, response) => refuse(response, 502, "") });
  const ids = Array.from({ length: 500 }, () => randomUUID());
  const polled = () => new Set(requests.filter((request) => !isSweep(request)).map((request) => request.url.split("?")[0]));

  let failures = 0;
  const fail = (call) => assert.rejects(call, Unavailable).then(() => failures++);
  const hasty = fail(queue.wait(randomUUID(), { timeout: 10 }));
  const calls = ids.map((id, index) => fail(index % 2 ? queue.wait(id) : queue.get(id)));
  await until(() => polled().size === 2 * PLACES);
  clock = 20;
  await hasty;
  await until(() => polled().size === 2 * PLACES + 1);
  assert.equal(failures, 1);

  clock = 31;
  await Promise.all(calls);
  assert.equal(polled().size, 2 * PLACES + 1);
});

test("a sweep joins no caller's async context", limit, async (t) => {
  const storage = new AsyncLocalStorage();
  const contexts = [];
  const { request } = http;
  t.mock.method(http, "request", (options, ...rest) => {
    if (options.path === "/v1/runs/ended") contexts.push(storage.getStore());
    return request(options, ...rest);
  });

  storage.run("caller", () => crowd(t, new Client(), 40));
  await until(() => contexts.length > 0);
  assert.equal(contexts[0], undefined);
});
