// Helpers for the tests of the JavaScript client.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import { buffer } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "../../../../../web/clients/workmanager.mjs";

export const node = process.env.WORKMANAGER_NODE;
assert.ok(node, "WORKMANAGER_NODE is not set");

export const isBatch = (request) => request.url.startsWith("/v1/jobs/batch");
export const times = (count, action) => Promise.all(Array.from({ length: count }, (_, i) => action(i)));

export async function until(condition) {
  while (!(await condition())) await sleep(20);
}

/** Starts a proxy that records requests. It forwards those for which intercept returns a false value. tls has its cert and key. */
export async function startProxy(t, { intercept, tls } = {}) {
  const requests = [];
  const server = (tls ? https : http).createServer({ ...tls }, async (incoming, response) => {
    const { url, method, headers } = incoming;
    const request = { url, headers, body: await buffer(incoming) };
    requests.push(request);
    if (await intercept?.(request, response)) return;
    const [reply] = await once(http.request(node + url, { method, headers }).end(request.body), "response");
    reply.pipe(response.writeHead(reply.statusCode, reply.headers));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  const url = `${tls ? "https" : "http"}://127.0.0.1:${server.address().port}`;
  return { url, requests, queue: new Client({ nodes: url, warn() {} }) };
}

/** Starts waits for a job, which last until the end of the test. A client's further calls then share their requests. */
export function crowd(t, queue, job, count = 1) {
  const stop = new AbortController();
  const waits = times(count, () => assert.rejects(queue.wait(job, { signal: stop.signal }), { name: "AbortError" }));
  t.after(() => {
    stop.abort();
    return waits;
  });
}

export function startWorker(t, queue, handlers, options) {
  const stop = new AbortController();
  const working = queue.work(handlers, { signal: stop.signal, signals: false, shutdownTimeout: 0, ...options });
  const stopWorker = () => {
    stop.abort();
    return working;
  };
  t.after(stopWorker);
  return stopWorker;
}
