// Tests of purge, count and a handler's submits, for Client and FakeClient. They need a node at WORKMANAGER_NODE.

import assert from "node:assert/strict";
import { AsyncResource } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { Client, FakeClient } from "../../../../../web/clients/workmanager.mjs";
import { isBatch, startProxy, startWorker, times } from "./client_helpers.mjs";

const REFUSED = "410 parent_ended";

/** @param {Promise<unknown>} call */
const outcome = (call) => call.then(() => "ok", (error) => `${error.status} ${error.code}`);

/**
 * Runs one attempt. The lease is so long that no renewal reports a cancellation.
 * @param {Client} queue
 * @param {string} kind
 * @param {(job: {id: string, name: string, group: string}) => unknown} handler
 */
function runAttempt(queue, kind, handler) {
  const stop = new AbortController();
  return queue.work(kind, (job) => {
    stop.abort();
    return handler(job);
  }, { signal: stop.signal, signals: false, lease: 600 });
}

for (const queue of [new Client({ warn() {} }), new FakeClient()]) {
  test(`${queue.constructor.name}: count and purge take the filters of cancel`, async () => {
    const [kind, idle, label] = [randomUUID(), randomUUID(), randomUUID()];
    const failed = await queue.submit(kind, "", { label, name: "ann.jpg", key: label, retries: 0 });
    await runAttempt(queue, kind, (job) => assert.fail(`no file ${job.name}`));
    await queue.cancel(await queue.submit(idle, "", { label }));
    await queue.submit(idle, "", { label });
    await queue.submit(idle, "", { label, delay: "1h" });
    const other = await queue.submit(idle);

    const none = { queued: 0, leased: 0, completed: 0, failed: 0, cancelled: 0 };
    assert.deepEqual(await queue.count({ label }), { ...none, queued: 2, failed: 1, cancelled: 1 });
    assert.deepEqual(await queue.count({ label, state: "failed" }), { ...none, failed: 1 });
    assert.deepEqual(await queue.count({ label, state: "scheduled" }), { ...none, queued: 1 });
    assert.ok((await queue.count()).queued >= 3);

    await assert.rejects(queue.purge({}), TypeError);
    await assert.rejects(queue.purge({ label: undefined }));
    assert.equal((await queue.purge({ label, dryRun: true })).would_change, 4);
    assert.equal((await queue.purge({ label })).changed, 4);
    assert.equal((await queue.purge({ label })).changed, 0);
    assert.deepEqual(await queue.count({ label }), none);

    const shown = [await queue.get(failed)];
    for await (const { job } of queue.ended(kind, { follow: false })) shown.push(job);
    assert.deepEqual(shown.map((job) => [job.state, job.purged, job.name, job.error]), Array(2).fill(["failed", true, undefined, undefined]));
    assert.equal(await outcome(queue.submit(kind, "", { key: label })), "409 conflict");
    assert.equal(await outcome(queue.retry(failed)), "409 not_failed");
    await assert.rejects(queue.output(failed), { message: `job ${failed.id} failed: its error was purged` });

    assert.equal((await queue.get(other)).state, "queued");
    assert.equal((await queue.purge([other])).changed, 1);
    assert.ok((await queue.purge(await queue.submit(idle))).purged);
  });

  test(`${queue.constructor.name}: the submits of a handler depend on its job`, async () => {
    for (const [action, inGroup, outside] of [["get", "ok", "ok"], ["cancel", REFUSED, "ok"], ["purge", REFUSED, REFUSED]]) {
      const kind = randomUUID();
      const member = { group: kind, parallel: true };
      await queue.submit(kind, "", member);
      let got, submitLater;
      await runAttempt(queue, kind, async (job) => {
        await queue[action](job.id);
        got = await times(24, (i) => outcome(queue.submit("next", "", i % 2 ? {} : member)));
        got.push(await outcome(queue.submitMany(Array(2).fill({ kind: "next", ...member }))));
        submitLater = AsyncResource.bind(() => queue.submit("next", "", member));
      });

      assert.deepEqual(got, await times(25, (i) => (i % 2 ? outside : inGroup)));
      await submitLater(); // the handler has returned
    }
  });
}

test("handlers share batches, in which a refusal hits no other job", async (t) => {
  const { queue, requests } = await startProxy(t);
  const kind = randomUUID();
  const parents = await queue.submitMany(Array(300).fill({ kind }));
  let started = 0;
  let open, done;
  const gate = new Promise((resolve) => (open = resolve));
  const finished = new Promise((resolve) => (done = resolve));
  const got = new Map();
  const stopWorker = startWorker(t, queue, {
    async [kind](job) {
      if (++started === parents.length) open(queue.purge(parents[7]));
      await gate;
      got.set(job.id, await outcome(queue.submit("next")));
      if (got.size === parents.length) done();
    },
  }, { concurrency: parents.length, lease: 600 });
  await finished;
  await stopWorker(); // before the proxy closes

  assert.deepEqual([...got].filter(([, result]) => result !== "ok"), [[parents[7].id, REFUSED]]);
  const lengths = requests.filter(isBatch).map(({ headers }) => headers["workmanager-parent"]?.length ?? 0);
  assert.ok(Math.max(...lengths) > 1000 && Math.max(...lengths) < 8000, `the headers have ${lengths} bytes`);
});
