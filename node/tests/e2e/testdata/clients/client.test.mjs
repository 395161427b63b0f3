// Tests of the JavaScript client against the node in WORKMANAGER_NODE.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { getEventListeners, once } from "node:events";
import { readFile } from "node:fs/promises";
import http from "node:http";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import { runInNewContext } from "node:vm";
import { Client, FakeClient, JobFailed, Permanent, Retry, Snooze, WorkmanagerError } from "../../../../../web/clients/workmanager.mjs";
import { isBatch, node, startProxy, startWorker, times } from "./client_helpers.mjs";

const direct = new Client({ warn() {} });

/** Returns the API's filters, except error_text, which the clients do not offer. */
async function apiFilters() {
  const { components } = await (await fetch(`${node}/openapi.json`)).json();
  return Object.keys(components.schemas.JobFilter.properties).filter((param) => param !== "error_text");
}

/** Returns the client's name for a filter of the API. */
const filterName = (param) => (param === "q" ? "search" : param.replace(/_(.)/g, (_, letter) => letter.toUpperCase()));

// It counts requests, so it runs alone: the other tests could stall the event loop until a request is repeated.
test("lone calls and large inputs go alone, and concurrent calls of equal ack share a request", async (t) => {
  const { queue, requests } = await startProxy(t);
  await queue.submit("a");
  await queue.submit("a");
  await times(3, () => queue.submit("a", Buffer.alloc(33 << 10)));
  assert.ok(!requests.some(isBatch));
  const jobs = await times(20, (i) => queue.submit("a", i, { name: `${i}`, ack: i % 2 ? "local" : undefined }));
  jobs.forEach((job, i) => assert.equal(job.name, `${i}`));
  const targets = new Set(requests.filter(isBatch).map((request) => request.url));
  assert.deepEqual(targets, new Set(["/v1/jobs/batch?jobs=true", "/v1/jobs/batch?jobs=true&ack=local"]));
  assert.equal(requests.filter((request) => !isBatch(request)).length, 7);
});

// It runs alone too, since it blocks the event loop.
test("one slot runs jobs in order, although waiting jobs are released during a lease request", async (t) => {
  const jobs = [];
  for (let i = 0; i < 90; i++) jobs.push(await direct.submit("ordered", i));
  const started = [];
  let stallAt = 20;
  const { queue } = await startProxy(t, {
    intercept({ url }) {
      if (!url.startsWith("/v1/work") || started.length < stallAt) return;
      stallAt += 25;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 210); // longer than a job waits for a slot
    },
  });
  const stopWorker = startWorker(t, queue, { ordered: (job) => sleep(3, started.push(job.id)) });
  await direct.wait(jobs.at(-1));
  await stopWorker(); // before the proxy
  assert.deepEqual(started, jobs.map((job) => job.id));
});

// It runs alone too, since it patches node:http.
test("on Deno, a request on a reused connection ends", async (parent) => {
  // Deno 2.8 resends such a request instead of failing it. At a frozen node, no event follows.
  const { destroy } = http.ClientRequest.prototype;
  parent.mock.method(http.ClientRequest.prototype, "destroy", function (error) {
    return this.reusedSocket && !this.res ? this : destroy.call(this, error);
  });
  globalThis.Deno = {};
  parent.after(() => delete globalThis.Deno);

  /** Returns a client with an idle connection to a proxy, which passes the next request to fault. */
  async function connect(t, fault, ...otherNodes) {
    const faults = [];
    const { url } = await startProxy(t, { intercept: (_, response) => faults.pop()?.(response) });
    const queue = new Client({ nodes: [url, ...otherNodes], retryFor: 0, warn() {} });
    const job = await queue.submit("a");
    faults.push(fault);
    return { queue, job };
  }

  await parent.test("at the other node, if the first is frozen", { timeout: 60_000 }, async (t) => {
    const { queue } = await connect(t, () => true, node);
    assert.equal((await queue.submit("a")).state, "queued");
  });

  await parent.test("when it is aborted", { timeout: 60_000 }, async (t) => {
    const stop = new AbortController();
    const { queue, job } = await connect(t, () => {
      stop.abort();
      return true;
    });
    await assert.rejects(queue.wait(job, { signal: stop.signal }), { name: "AbortError" });
  });

  await parent.test("on a new connection, if the node has closed the old one", { timeout: 60_000 }, async (t) => {
    const { queue, job } = await connect(t, (response) => response.destroy());
    assert.equal((await queue.get(job)).id, job.id);
  });
});

// With all tests at once, a busy machine delays responses until the client takes the node for frozen.
describe("the JavaScript client", { concurrency: 4, timeout: 480_000 }, () => {
  test("errors and warnings omit the password of a URL", async (t) => {
    const isClean = (error) => !inspect(error).includes("s3cret");
    for (const nodes of ["ftp://ann:s3cret@localhost", "http://ann:s3cret@", "ann:s3cret/x@localhost"]) {
      assert.throws(() => new Client({ nodes }), (error) => error instanceof TypeError && isClean(error));
    }
    const { url } = await startProxy(t, { intercept: (_, response) => response.writeHead(503).end() });
    const warnings = [];
    const queue = new Client({ nodes: url.replace("//", "//ann:s3cret@"), retryFor: 0.2, warn: (text) => warnings.push(text) });
    await assert.rejects(queue.get("a"), isClean);
    assert.ok(warnings.every(isClean));
  });

  test("a password may contain a separator, and settings may be quoted", async (t) => {
    const { url, requests } = await startProxy(t, { intercept: (_, response) => response.end("{}") });
    for (const nodes of [url.replace("//", "//ann:s3,cret@"), [url.replace("//", "//ann:s3 cret@")], `'${url},${url}'\r`]) {
      await new Client({ nodes, token: '"wm_a"\r', retryFor: 0 }).submit("a", "");
      assert.equal(requests.at(-1).headers.authorization, "Bearer wm_a");
    }
  });

  test("a request keeps the path of the node's URL, and names its host and port", async (t) => {
    const { url, requests } = await startProxy(t, { intercept: (_, response) => response.end("{}") });
    await new Client({ nodes: `${url}/queue/` }).submit("a", "", { args: ["x y", "ż"] });
    assert.equal(`http://${requests[0].headers.host}${requests[0].url}`, `${url}/queue/v1/kinds/a/jobs?arg=x+y&arg=%C5%BC`);
  });

  test("an upload is repeated after a proxy's 204", async (t) => {
    let uploads = 0;
    const intercept = (request, response) => request.body.length === 100_000 && ++uploads === 1 && response.writeHead(204).end();
    const { queue } = await startProxy(t, { intercept });
    const stopWorker = startWorker(t, queue, { upload204: () => Buffer.alloc(100_000) });
    const job = await direct.wait(await direct.submit("upload204"));
    await stopWorker(); // before the proxy, which may still have the response to the upload
    assert.deepEqual([job.output_bytes, job.attempts, uploads], [100_000, 1, 2]);
  });

  test("a new client's first jobs share a batch", async (t) => {
    const { queue, requests } = await startProxy(t);
    await queue.submitMany([{ kind: "a" }, { kind: "a" }]);
    assert.deepEqual(requests.map(isBatch), [true]);
  });

  test("a gathered call has the result or the error of a lone call", async () => {
    const queue = new Client();
    const values = [null, "", "2", "10m", "a b", "\ud800", "ż\n", 0, -1, 1.001, 3, NaN, true, 2n, ["x", 1]];
    const names = ["key", "name", "label", "args", "priority", "retries", "timeout", "delay", "runAt", "maxBackoff", "group", "unique", "parallel"];
    const cases = names.flatMap((name) => values.map((value) => ({ [name]: value })));
    const outcome = (options) =>
      queue.submit("b", "", options).then(
        (job) => [job.name, job.labels, job.args, job.priority, job.retries, job.needs, job.group, job.state],
        (error) => [error.name, error.status, error.code, error.message.split("example")[0]],
      );
    const gathered = await Promise.all(cases.map(outcome));
    for (const [i, options] of cases.entries()) assert.deepEqual([options, gathered[i]], [options, await outcome(options)]);
  });

  test("a partial reply gives the same job as a full reply", async (t) => {
    const cases = [
      {},
      { name: "żółć", label: "a" },
      { args: ["a b", ""] },
      { priority: 9, retries: 0 },
      { priority: 0, retries: 7 },
      { timeout: "10m", maxBackoff: 5 },
      { ack: "local" },
      { key: "new" },
      { delay: "1h" },
      { runAt: new Date(0) },
      { group: "plain" },
      { group: "unique", unique: true },
      { group: "parallel", parallel: true },
    ];
    const submitAll = async (prefix, keepsPreference) => {
      let replies = "";
      const { queue } = await startProxy(t, {
        async intercept(request, response) {
          if (!isBatch(request)) return false;
          const headers = keepsPreference ? { Prefer: request.headers.prefer } : {};
          const text = await (await fetch(node + request.url, { method: "POST", headers, body: request.body })).text();
          replies += text;
          return response.end(text);
        },
      });
      const submitEachInput = (options) =>
        [undefined, "żółć", { n: 1 }].map((data, i) => {
          const key = options.key && `${prefix}-${i}`;
          const group = options.group && `${prefix}-${options.group}-${i}`;
          return queue.submit("partial", data, { ...options, key, group });
        });
      const jobs = await Promise.all(cases.flatMap(submitEachInput));
      const varying = (name, value) => (["id", "created_at", "run_at", "group"].includes(name) ? typeof value : value);
      return { jobs: JSON.parse(JSON.stringify(jobs, varying)), hasPartial: replies.includes('"partial":true') };
    };
    const minimal = await submitAll("minimal", true);
    const full = await submitAll("full", false);
    assert.deepEqual(minimal.jobs, full.jobs);
    assert.deepEqual([minimal.hasPartial, full.hasPartial], [true, false]);
  });

  test("a batch whose response is lost creates each job once", async (t) => {
    let stored = "";
    const { queue } = await startProxy(t, {
      async intercept(request, response) {
        if (!isBatch(request)) return false;
        const text = await (await fetch(node + request.url, { method: "POST", body: request.body })).text();
        stored += text;
        return response.writeHead(502).end();
      },
    });
    const [, ...jobs] = await times(5, (i) => queue.submit("a", i));
    for (const job of jobs) assert.ok(stored.includes(job.id));
  });

  test("413 makes later batches smaller", async (t) => {
    const isLarge = (request) => request.body.length > 1000;
    const { queue, requests } = await startProxy(t, { intercept: (request, response) => isLarge(request) && response.writeHead(413).end() });
    for (let round = 0; round < 4; round++) {
      requests.length = 0;
      await times(40, (i) => queue.submit("a", i));
    }
    assert.ok(requests.some(isBatch) && !requests.some(isLarge));
  });

  test("calls wait only once for a frozen node", async (t) => {
    let isFrozen = false;
    const { url, requests } = await startProxy(t, {
      intercept: (_, response) => isFrozen && sleep(1100).then(() => response.writeHead(504).end()),
    });
    const queue = new Client({ nodes: [url, node], retryFor: 0, warn() {} });
    await queue.submit("a");
    isFrozen = true;
    await times(10, () => queue.submit("a"));
    assert.equal(requests.length, 3);

    const unpaired = new Client({ nodes: url, retryFor: 0 });
    await times(10, () => assert.rejects(unpaired.submit("a"), { status: 504 }));
    assert.equal(requests.length, 5); // again the first call, and one batch of the others
  });

  test("a call that is retried delays no other", async (t) => {
    let isBusy = true;
    const { queue } = await startProxy(t, {
      intercept: (request, response) => isBusy && request.url.includes("busy") && response.writeHead(503).end(),
    });
    const retried = queue.submit("busy");
    await times(5, () => queue.submit("a"));
    isBusy = false;
    await retried;
  });

  test("jobs that were leased ahead of a long job go to another worker", async (t) => {
    await times(40, () => direct.submit("ahead", "short", { priority: 2 }));
    await direct.submit("ahead", "long", { priority: 1 });
    const behind = await times(20, () => direct.submit("ahead", "short", { retries: 0 }));
    await new Promise((resolve) => {
      startWorker(t, direct, {
        async ahead(job) {
          if (job.text() !== "long") return;
          resolve();
          await once(job.signal, "abort");
        },
      });
    });
    startWorker(t, direct, { ahead: (job) => job.attempt });
    for (const job of behind) assert.equal(String(await direct.output(job)), "1");
  });

  test("a handler knows its retries, group and label", async (t) => {
    for (const queue of [direct, new FakeClient()]) {
      const seen = [];
      const job = await queue.submit("informed", "", { retries: 1, group: "informed", label: "gold" });
      startWorker(t, queue, {
        informed({ attempt, retriesLeft, group, label }) {
          seen.push(`${attempt} ${retriesLeft} ${group} ${label}`);
          throw new Retry("busy", 0);
        },
      });
      await queue.wait(job);
      assert.deepEqual(seen, ["1 1 informed gold", "2 0 informed gold"]);
    }
  });

  test("a text option refuses an object or an array", async () => {
    const refusal = { name: "TypeError", message: /must be a string.*example/s };
    for (const queue of [direct, new FakeClient()]) {
      for (const value of [{ id: "A" }, ["a", "b"], Object.create(null), runInNewContext("({})"), Promise.resolve("a")]) {
        for (const name of ["key", "name", "label", "group"]) await assert.rejects(queue.submit("text", "", { [name]: value }), refusal);
        await assert.rejects(queue.submit("text", "", { args: [value] }), refusal);
        await assert.rejects(queue.setSchedule("text", { cron: "@daily", kind: "text", label: value }), refusal);
        await assert.rejects(queue.cancel({ group: value }), TypeError);
      }
      for (const group of [7, 8n, { toString: () => "own" }]) assert.equal((await queue.submit("text", "", { group })).group, String(group));
    }
  });

  test("the delay of Retry and Snooze is capped at 24 hours, with a warning", async (t) => {
    const warnings = [];
    const queue = new Client({ warn: (text) => warnings.push(text) });
    const errors = [new Retry("busy", 300000), new Snooze("2d"), new Snooze(Infinity), new Snooze("24h")];
    const jobs = await times(errors.length, (i) => queue.submit("capped", i));
    startWorker(t, queue, { capped: (job) => Promise.reject(errors[job.json()]) });
    for (const [i, delayed] of ["retry", "snoozed", "snoozed", "snoozed"].entries()) {
      let job = jobs[i];
      while (!job.delayed && job.state !== "failed") job = await queue.wait(job, { timeout: 0.05 }).catch(() => queue.get(job));
      assert.equal(job.delayed, delayed);
      assert.equal(Math.round((Date.parse(job.run_at) - Date.now()) / 3600e3), 24);
      if (delayed === "retry") assert.equal(job.tries[0].error, "busy");
    }
    assert.equal(warnings.filter((text) => text.includes("numbers are seconds")).length, 3);
  });

  test("FakeClient fails an attempt whose delay is invalid", async () => {
    for (const error of [new Snooze("soon"), new Retry("busy", "-soon")]) {
      const queue = new FakeClient({ invalid: () => Promise.reject(error) });
      await assert.rejects(queue.output(await queue.submit("invalid", "", { retries: 0 })), /the result was rejected/);
    }
  });

  test("a node and FakeClient list and change the same jobs", async (t) => {
    const kind = "filtered";
    const group = "filtered ü";
    for (const queue of [direct, new FakeClient()]) {
      const names = async (filter) => {
        const found = [];
        for await (const job of queue.jobs({ kind, ...filter })) found.push(job.name);
        return found.join(" ");
      };
      const counts = async (method, filter) => {
        const { matched, changed, skipped, would_change } = await queue[method]({ kind, ...filter });
        return [matched, changed, skipped, would_change];
      };
      await queue.submit(kind, "", { name: "snoozed", group });
      const failed = await queue.submit(kind, "", { name: "failed", label: "gold" });
      const stop = startWorker(t, queue, { filtered: (job) => Promise.reject(job.name === "snoozed" ? new Snooze("1h") : new Permanent("no such user")) });
      await queue.wait(failed);
      await stop();
      await queue.submit(kind, "", { name: "held", group });
      await queue.submit(kind, "", { name: "scheduled", delay: "1h" });
      const ready = await queue.submit(kind, "", { name: "ready", runAt: new Date(0) });

      for (const state of ["snoozed", "failed", "held", "scheduled"]) assert.equal(await names({ state }), state);
      assert.equal(await names({ state: "queued", limit: 3 }), "snoozed held scheduled");
      assert.equal(await names({ group }), "snoozed held");
      assert.equal(await names({ label: "gold", error: "SUCH", since: "1h" }), "failed");
      assert.equal(await names({ search: "s", since: new Date(1e12) }), "snoozed scheduled");
      assert.equal(await names({ name: "ready", since: "2020-01-01" }), "ready");
      assert.equal(await names({ owner: "nobody" }), "");

      assert.deepEqual(await counts("retry", { state: "queued", dryRun: true }), [4, 0, 0, 0]);
      assert.deepEqual(await counts("retry", { dryRun: true }), [1, 0, 0, 1]);
      assert.deepEqual(await counts("retry"), [1, 1, 0, undefined]);
      assert.equal((await queue.retry(failed)).state, "queued");
      await assert.rejects(queue.retry(ready), { status: 409, code: "not_failed" });
      await assert.rejects(counts("reschedule"), { status: 422 });
      assert.deepEqual(await counts("reschedule", { state: "scheduled", delay: "2h" }), [1, 1, 0, undefined]);
      assert.deepEqual(await counts("reschedule", { state: "scheduled" }), [1, 1, 0, undefined]);
      assert.equal(await names({ state: "scheduled" }), "");
      assert.deepEqual(await counts("cancel", { group }), [2, 2, 0, undefined]);
      assert.equal(await names({ state: "queued" }), "failed scheduled ready");
    }
  });

  test("a node and the fake agree on texts and limits", async (t) => {
    const kind = "texts";
    for (const queue of [direct, new FakeClient()]) {
      const count = async (filter) => (await queue.retry({ kind, ...filter, dryRun: true })).matched;
      const snoozed = await queue.submit(kind, "", { name: "snoozed" });
      const failed = await queue.submit(kind, "", { name: "Übel" });
      const error = new Permanent("No user 'ann' in Übel, pid 12345");
      const stop = startWorker(t, queue, { texts: (job) => Promise.reject(job.name === "snoozed" ? new Snooze("1h") : error) });
      await queue.wait(failed);
      await stop();

      for (const filter of [{ name: "Übel" }, { search: "ÜB" }, { error: "no user 'ann' in Übel" }, { error: "'ann'" }]) {
        assert.equal(await count(filter), 1, inspect(filter));
      }
      for (const filter of [{ name: "ÜBEL" }, { name: "übel" }, { search: "üb" }, { error: "12399" }]) assert.equal(await count(filter), 0, inspect(filter));
      const tooLate = { kind, state: "snoozed", delay: "2d" };
      assert.equal((await queue.reschedule({ ...tooLate, dryRun: true })).would_change, 0);
      assert.equal((await queue.reschedule(tooLate)).skipped, 1);
      await assert.rejects(queue.reschedule(snoozed, { delay: "2d" }), /at most 24h/);
      await Promise.all([".", ".", "..", ".."].map((dots) => assert.rejects(queue.submit(dots, 1), /path of a URL/)));
    }
  });

  test("a node and the fake select the same errors", async (t) => {
    const kind = "errors";
    const { errors, texts } = JSON.parse(await readFile(new URL("error_filters.json", import.meta.url)));
    const fake = new FakeClient();
    for (const queue of [direct, fake]) {
      const jobs = await times(errors.length, (i) => queue.submit(kind, i, { name: "Übel", label: `${i}` }));
      startWorker(t, queue, { errors: (job) => Promise.reject(new Permanent(errors[job.json()])) });
      for (const job of jobs) await queue.wait(job);
    }
    const select = async (queue, error) => {
      const labels = [];
      for await (const job of queue.jobs({ kind, error })) labels.push(job.labels[0]);
      return labels.sort();
    };
    assert.deepEqual(await select(fake, "100234"), ["0"]);
    for (const text of texts) {
      assert.deepEqual(await select(fake, text), await select(direct, text), text);
    }
  });

  test("the fake's cancel releases none of its targets", async () => {
    const started = [];
    const queue = new FakeClient({
      first: (job) => job.signal.addEventListener("abort", () => queue.drain()),
      held: (job) => void started.push(job.id),
    });
    await queue.submit("first", "", { group: "g" });
    await queue.submit("held", "", { group: "g" });
    const draining = queue.drain();
    assert.equal((await queue.cancel({ group: "g" })).changed, 2);
    await draining;
    assert.deepEqual(started, []);
  });

  test("an empty or misplaced time is refused", async () => {
    const kind = "reminder";
    for (const queue of [direct, new FakeClient()]) {
      const job = await queue.submit(kind, "", { delay: "7d" });
      for (const empty of [{ runAt: "" }, { delay: "" }, { delay: "", runAt: new Date(0) }]) {
        await assert.rejects(queue.reschedule({ kind, state: "scheduled", ...empty }), { code: "invalid" });
        await assert.rejects(queue.reschedule(job, empty), { code: "invalid" });
      }
      await assert.rejects(queue.reschedule({ id: job.id, delay: "1h" }), TypeError);
      for (const name of ["runAt", "delay", "timeout", "maxBackoff"]) {
        await times(4, () => assert.rejects(queue.submit(kind, "", { [name]: "" }), { code: "invalid" })); // also in a batch
      }
      assert.equal((await queue.cancel({ kind, state: "scheduled" })).changed, 1);
    }
    assert.throws(() => new Snooze(""), /delay: is empty/);
    assert.throws(() => new Retry("busy", ""), /after: is empty/);
  });

  test("an unset value or a misplaced dryRun changes no job", async () => {
    const kind = "unset";
    const job = await direct.submit(kind);
    const calls = [[], [{}], [{ dryRun: false }], [{ kind, gruop: "a" }], [{ kind, id: undefined }], [{ kind }, { dryRun: true }], [job, { dryRun: true }]];
    for (const group of [undefined, null, "", []]) calls.push([{ kind, group }]);
    for (const args of calls) await assert.rejects(direct.cancel(...args), TypeError, inspect(args));
    assert.equal((await direct.get(job)).state, "queued");
  });

  test("no method ignores a guard, in any spelling", async () => {
    const kind = "guarded";
    const spec = { kind, cron: "@yearly" };
    const guards = [{ dry_run: true }, { "dry-run": 1 }, { dryrun: true }, { DryRun: true }, { expect: 1 }, { expect: 0 }];
    for (const queue of [direct, new FakeClient()]) {
      const { id } = await queue.submit(kind, "", { delay: "1h" });
      await queue.setSchedule(kind, spec);

      for (const guard of [...guards, { dryRun: true }]) {
        const calls = [
          ["submit", kind, "", guard],
          ["submitMany", [{ kind }], guard],
          ["submitMany", [{ kind, ...guard }]],
          ["setSchedule", kind, { ...spec, ...guard }],
          ["runSchedule", kind, guard],
          ["removeSchedule", kind, guard],
          ["reschedule", [id], { delay: 0 }, guard],
        ];
        for (const method of ["cancel", "retry", "reschedule"]) {
          calls.push([method, id, guard], [method, { id, ...guard }], [method, { kind }, guard]);
          if (!guard.dryRun) calls.push([method, [id], guard], [method, { kind, ...guard }]);
        }
        for (const [method, ...args] of calls) await assert.rejects(queue[method](...args), TypeError, `${method} ${inspect(args)}`);
      }
      assert.equal((await queue.cancel({ kind, state: "scheduled", dryRun: true })).matched, 1);
      await queue.removeSchedule(kind);

      for (const harmless of [{ dry_run: false }, { dryRun: undefined, expect: undefined }, { colour: "red" }, null, 0]) {
        assert.equal((await queue.cancel(await queue.submit(kind), harmless)).state, "cancelled");
      }
    }
  });

  test("a filter's field beside given jobs is refused", async () => {
    const names = (await apiFilters()).map(filterName);

    for (const queue of [direct, new FakeClient()]) {
      const job = await queue.submit("conditional", "", { delay: "1h" });
      for (const name of names) {
        const refusal = { name: "TypeError", message: new RegExp(name) };
        for (const filter of [{ [name]: "retrying" }, { [name]: undefined }]) {
          for (const target of [job, job.id, [job]]) {
            for (const method of ["cancel", "retry", "reschedule"]) await assert.rejects(queue[method](target, filter), refusal, `${method} ${name}`);
            await assert.rejects(queue.reschedule(target, { delay: 0 }, filter), refusal, name);
          }
        }
      }
      assert.equal((await queue.cancel({ kind: job.kind, state: "scheduled" })).changed, 1);
    }
  });

  test("every filter of the API is sent", async (t) => {
    const { queue, requests } = await startProxy(t, { intercept: (_, response) => response.writeHead(422).end() });
    for (const param of await apiFilters()) {
      await assert.rejects(queue.jobs({ [filterName(param)]: "a" }).next(), { status: 422 });
      assert.equal(requests.at(-1).url, `/v1/jobs?${param}=a&order=oldest`);
    }
  });

  test("ended follows an empty page with more", async (t) => {
    const pages = [];
    const { queue, requests } = await startProxy(t, { intercept: (_, response) => response.end(JSON.stringify(pages.shift())) });
    for (const follow of [true, false]) {
      pages.push({ jobs: [], more: true, cursor: "1" }, { jobs: ["match"], more: false, cursor: "2" });
      assert.deepEqual((await queue.ended("rare", { follow }).next()).value, { job: "match", cursor: "2" });
      assert.match(requests.at(-1).url, /after=1/);
    }
  });

  test("a node and the fake change the same jobs of a list", async (t) => {
    const kind = "listed";
    for (const queue of [direct, new FakeClient()]) {
      const failed = await queue.submit(kind);
      const stop = startWorker(t, queue, { listed: () => Promise.reject(new Permanent("no such user")) });
      await queue.wait(failed);
      await stop();
      const [scheduled] = await times(2, () => queue.submit(kind, "", { delay: "1h" }));
      const counts = async (method, options) => {
        const { matched, changed, skipped, why, would_change } = await queue[method]([failed, scheduled, scheduled.id, randomUUID()], options);
        if (!options?.dryRun) assert.equal(Boolean(why), skipped > 0); // a dry run may explain what it would skip
        return [matched, changed, skipped, would_change];
      };
      const countIn = async (state) => (await queue.cancel({ kind, state, dryRun: true })).matched;

      for (const method of ["cancel", "retry", "reschedule"]) assert.deepEqual(await counts(method, { dryRun: true }), [3, 0, 0, 1]);
      assert.deepEqual(await counts("reschedule", { delay: "2h" }), [3, 1, 2, undefined]);
      assert.equal(await countIn("scheduled"), 2);
      assert.deepEqual(await counts("reschedule"), [3, 1, 2, undefined]);
      assert.equal(await countIn("scheduled"), 1);
      for (const [method, changed] of [["retry", 1], ["retry", 1], ["cancel", 2], ["cancel", 2]]) {
        assert.deepEqual(await counts(method), [3, changed, 3 - changed, undefined]);
      }
      assert.equal(await countIn("cancelled"), 2);
    }
  });

  test("cancelling a list with a fan-out does not run its last step", async (t) => {
    const group = "cancelled fan-out";
    const member = await direct.submit("member", "", { group, parallel: true });
    const last = await direct.submit("lastStep", "", { group });
    startWorker(t, direct, { lastStep() {} });
    const { queue, requests } = await startProxy(t, {
      async intercept() {
        if (requests.length > 1) await direct.wait(last); // it runs if the first request has released it
      },
    });

    await queue.cancel([member, last]);
    const { state, attempts } = await direct.get(last);
    assert.deepEqual([state, attempts], ["cancelled", 0]);
  });

  test("a list that is empty or invalid sends nothing", async (t) => {
    const proxy = await startProxy(t);
    const ids = Array.from({ length: 10_001 }, (_, i) => `${i}`);
    for (const queue of [proxy.queue, new FakeClient()]) {
      for (const method of ["cancel", "retry", "reschedule"]) {
        assert.equal((await queue[method]([])).matched, 0);
        assert.equal((await queue[method]([], { dryRun: true })).would_change, 0);
        for (const options of [60, new Date(), { kind: "a" }]) await assert.rejects(queue[method](["a"], options), TypeError);
      }
      await assert.rejects(queue.cancel(ids), /at most 10000/);
      await assert.rejects(queue.cancel([undefined]), /each element/);
      await assert.rejects(queue.retry(["a"], { delay: 60 }), TypeError);
    }
    assert.deepEqual(proxy.requests, []);
    assert.equal((await new FakeClient().cancel(ids.slice(1))).skipped, 10_000);
  });

  test("many calls share one listener for each signal", async () => {
    const job = await direct.submit("unserved");
    const stop = new AbortController();
    const { signal } = stop;
    const counts = () => [process.listenerCount("SIGINT"), process.listenerCount("SIGTERM"), getEventListeners(signal, "abort").length];
    const before = counts();
    const working = times(11, (i) => direct.work(`listener${i}`, () => {}, { signal }));
    const waiting = times(11, () => assert.rejects(direct.wait(job, { signal }), { message: "stopped" }));
    const during = counts();
    stop.abort(new Error("stopped"));
    await Promise.all([working, waiting]);
    assert.deepEqual([during, counts()], [before.map((count) => count + 1), before]);
  });

  test("a job that was leased ahead does not inherit the async context of another", async (t) => {
    const tenant = new AsyncLocalStorage();
    const jobs = await times(20, () => direct.submit("context"));
    startWorker(t, direct, {
      context(job) {
        const inherited = tenant.getStore();
        tenant.enterWith(job.id);
        return inherited;
      },
    });
    for (const job of jobs) assert.equal(String(await direct.output(job)), "");
  });

  test("no job starts after the worker was told to stop", async () => {
    await times(40, () => direct.submit("stop"));
    const stop = new AbortController();
    let count = 0;
    await direct.work("stop", () => ++count === 10 && stop.abort(), { signal: stop.signal, signals: false });
    assert.equal(count, 10);
  });

  test("a handler may replace job.signal", async (t) => {
    const wrapped = (job) => {
      const aborted = AbortSignal.abort();
      job.signal = aborted;
      return job.signal === aborted;
    };
    for (const queue of [direct, new FakeClient()]) {
      const job = await queue.submit("wrapped", "", { retries: 0 });
      startWorker(t, queue, { wrapped });
      assert.equal(String(await queue.output(job)), "true");
    }
  });

  test("this in a handler has the worker's settings", async () => {
    for (const queue of [direct, new FakeClient()]) {
      const stop = new AbortController();
      const job = await queue.submit("bound", "", { retries: 0 });
      const handler = function () {
        stop.abort();
        return { ...this, handler: this.handler === handler };
      };
      await queue.work("bound", handler, { concurrency: 2, name: "w1", signal: stop.signal, signals: false });
      assert.deepEqual(JSON.parse(await queue.output(job)), { kind: "bound", handler: true, concurrency: 2, lease: 30, name: "w1" });
    }
  });

  test("errors and values work across copies of the module and across realms", async () => {
    const copy = await import("../../../../../web/clients/workmanager.mjs?copy");
    class Bounced extends copy.Permanent {}
    assert.ok(new Bounced() instanceof Permanent && new Bounced() instanceof Bounced);
    assert.ok(new copy.Unavailable("") instanceof WorkmanagerError);
    for (const value of [new Permanent(), null, "text"]) assert.ok(!(value instanceof Bounced || value instanceof Retry));

    const job = await direct.submit("a", runInNewContext("new ArrayBuffer(5)"), { runAt: runInNewContext("new Date(0)") });
    assert.equal(job.input_bytes, 5);
    await assert.rejects(direct.submit("a", runInNewContext("new Map([[1, 2]])")), TypeError);
  });

  test("FakeClient ends jobs as a node does", async (t) => {
    const handlers = {
      echo: (job) => [job.kind, job.json(), job.args, job.timeout],
      retried: (job) => (job.attempt === 1 ? Promise.reject(new Retry("busy", 0)) : "ok"),
      exhausted: () => Promise.reject(new Retry("busy", 0)),
      permanent: () => Promise.reject(new Permanent("no such user")),
      unencodable: () => () => {},
    };
    startWorker(t, direct, handlers);
    const fake = new FakeClient(handlers);
    for (const queue of [fake, direct]) await assert.rejects(queue.submit("k".repeat(64)), { code: "invalid" });
    for (const kind of Object.keys(handlers)) {
      const run = async (queue) => {
        const options = { key: kind, args: ["x"], timeout: "1m" };
        const job = await queue.submit(kind, { at: new Date(0) }, options);
        await assert.rejects(queue.submit(kind, "other", options), { status: 409, code: "conflict" });
        const output = await queue.output(job).then(String, (error) => error.job.error);
        const again = await queue.submit(kind, { at: new Date(0) }, options);
        return [output, again.id === job.id, again.state, again.attempts];
      };
      assert.deepEqual(await run(fake), await run(direct));
    }
  });

  test("FakeClient runs groups as a node does", async (t) => {
    for (const queue of [direct, new FakeClient()]) {
      const submit = (data, group, options) => queue.submit("grouped", data, { group, ...options });
      const jobs = [];
      for (const i of [0, 1, 2]) jobs.push(await submit(`order ${i}`, "order", { priority: i }));
      for (const i of [0, 1, 2, 3]) jobs.push(await submit(`unique ${i}`, "unique", { unique: true }));
      for (const i of [0, 1, 2]) jobs.push(await submit(`debounce ${i}`, "debounce", { unique: true, delay: "1h" }));
      await queue.reschedule(jobs.at(-1));
      jobs.push(...(await times(3, () => submit("step member", "step", { parallel: true }))));
      jobs.push(await submit("step last", "step", { priority: 9 }));
      await assert.rejects(submit("", "invalid", { unique: true, key: "k" }), { status: 422 });

      const runs = { debounce: [], order: [], step: [], unique: [] };
      const grouped = (job) => {
        const [group, value] = job.text().split(" ");
        runs[group].push(value);
      };
      const stop = startWorker(t, queue, { grouped });
      for (const job of jobs) await queue.wait(job);
      await stop();
      assert.deepEqual(runs, { debounce: ["2"], order: ["0", "1", "2"], step: ["member", "member", "member", "last"], unique: ["0", "3"] });
    }
  });

  test("reschedule refuses a time in place of its options", async () => {
    const job = await direct.submit("postponed", "", { delay: "1h" });
    for (const time of [60, new Date()]) await assert.rejects(direct.reschedule(job, time), TypeError);
  });

  test("a schedule is set, listed, run and removed", async () => {
    for (const queue of [direct, new FakeClient()]) {
      const options = { cron: "30 2 1 1 *", zone: "Europe/Berlin", kind: "report", data: { a: 1 }, timeout: "1m" };
      const stored = await queue.setSchedule("yearly", options);
      assert.deepEqual([stored.zone, stored.data, stored.timeout], ["Europe/Berlin", "eyJhIjoxfQ==", 60]);
      assert.deepEqual((await queue.schedules()).filter(({ name }) => name === "yearly"), [stored]);
      const job = await queue.runSchedule("yearly");
      assert.deepEqual([job.name, job.kind, job.group], ["schedule run yearly", "report", "cron:yearly"]);
      await queue.cancel(job);
      await queue.removeSchedule("yearly");
      await assert.rejects(queue.runSchedule("yearly"), { status: 404 });
      await assert.rejects(queue.removeSchedule("yearly"), { status: 404 });
    }
  });

  test("FakeClient drains by priority and never hangs", async () => {
    const queue = new FakeClient();
    const order = [];
    const handlers = {
      async step(job) {
        order.push(job.text());
        if (job.text() === "parent") await queue.submit("step", "child", { delay: "1h" });
        if (job.text() === "snooze" && job.attempt === 1) throw new Snooze();
      },
    };
    const snoozed = await queue.submit("step", "snooze", { retries: 0 });
    await queue.submit("step", "parent", { priority: 1 });
    const unserved = await queue.submit("other");
    await queue.drain(handlers);
    assert.deepEqual(order, ["parent", "snooze", "child"]);
    assert.deepEqual(queue.submitted.at(-1), { kind: "step", data: "child", options: { delay: "1h" } });
    await assert.rejects(queue.wait(snoozed), { name: "TimeoutError" });
    await queue.work(handlers);
    await assert.rejects(queue.output(await queue.cancel(unserved)), JobFailed);
    const states = [];
    for await (const { job } of queue.ended()) states.push(job.state);
    assert.deepEqual(states, ["completed", "completed", "completed", "cancelled"]);
  });
});

// This test changes the clock, so it runs after the others.
test("a job that was leased for a free slot starts however slow the event loop is", { timeout: 120_000 }, async (t) => {
  const job = await direct.submit("slowloop");
  let time = performance.now();
  const clock = t.mock.method(performance, "now", () => (time += 250));
  const stop = new AbortController();
  const slowloop = () => {
    clock.mock.restore();
    stop.abort();
  };
  t.after(() => stop.abort());
  await direct.work({ slowloop }, { concurrency: 1, signal: stop.signal, signals: false });
  const { state, attempts } = await direct.get(job);
  assert.deepEqual([state, attempts], ["completed", 1]);
});
