// Tests of handlers that block the event loop or never return, against the node in WORKMANAGER_NODE.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { describe, test } from "node:test";
import { rootCertificates } from "node:tls";
import { promisify } from "node:util";
import { Client } from "../../../../../web/clients/workmanager.mjs";
import { startProxy, startWorker, until } from "./client_helpers.mjs";

const CLIENT = new URL("../../../../../web/clients/workmanager.mjs", import.meta.url);
const queue = new Client({ warn() {} });

/** The start of each script. The job named "block" blocks until stdin ends, and the others wait for it. */
const PRELUDE = `
  const { execFileSync } = await import("node:child_process");
  const [queue, kind] = [new Client(), process.argv[1]];
  const unblocked = Promise.withResolvers();
  const block = () => execFileSync("sh", ["-c", "echo blocked; cat"], { stdio: "inherit" });
  async function handle(job) {
    if (job.name !== "block") return unblocked.promise;
    block();
    unblocked.resolve();
  }
`;

function tempFile(t, name, content) {
  const dir = mkdtempSync(join(tmpdir(), "client-"));
  t.after(() => rmSync(dir, { recursive: true }));
  writeFileSync(join(dir, name), content);
  return join(dir, name);
}

/** Submits jobs, the last of which blocks, and runs a script until that one has started. */
async function startBlocked(t, script, { specs = [{}], flags = [], env, client = CLIENT, intercept, tls } = {}) {
  const kind = randomUUID();
  const jobs = await queue.submitMany(specs.map((spec, i) => ({ kind, name: i === specs.length - 1 ? "block" : "wait", ...spec })));
  const { url, requests } = await startProxy(t, { intercept, tls });
  const args = [...flags, "--input-type=module", "-e", `import { Client } from "${client}"; ${PRELUDE} ${script}`, kind];
  const child = spawn(process.execPath, args, { env: { ...process.env, WORKMANAGER_NODE: url, ...env } });
  t.after(() => {
    child.kill("SIGKILL");
    child.stdin.end();
  });

  let log = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (chunk) => (log += chunk));
  const awaitText = (text) => until(() => log.includes(text));
  await awaitText("blocked");

  const before = requests.length;
  const renewals = () => requests.slice(before).filter((request) => request.url.startsWith("/v1/renewals"));
  const awaitRenewals = (count) => until(() => renewals().length >= count);
  return { child, kind, jobs, renewals, awaitRenewals, awaitText, log: () => log };
}

/** Starts another worker, and checks that it gets each job. */
async function checkTakenOver(t, { kind, jobs }) {
  startWorker(t, queue, { [kind]: () => "other" });
  for (const job of jobs) assert.equal(String(await queue.output(job)), "other");
}

describe("a blocked worker", { concurrency: true, timeout: 120_000 }, () => {
  test("keeps its jobs for longer than a lease, and exits when work returns", async (t) => {
    const script = "await queue.work(kind, handle, { concurrency: 2, lease: 9 });";
    const { child, kind, jobs, awaitRenewals } = await startBlocked(t, script, { specs: [{ timeout: "1h" }, {}] });
    startWorker(t, queue, { [kind]: () => "other" });
    await awaitRenewals(5); // 3 s apart
    child.stdin.end();

    for (const job of jobs) {
      const { state, attempts } = await queue.wait(job);
      assert.deepEqual([state, attempts], ["completed", 1]);
    }
    child.kill();
    assert.deepEqual(await once(child, "exit"), [0, null]);
  });

  test("renews each open lease of all its calls of work, and no finished one", async (t) => {
    const script = `
      await queue.submit(kind + "-short", "", { timeout: 1, retries: 0 }); // its deadline must not outlive it
      const short = await queue.submit(kind + "-short", "", { name: "wait" });
      const started = Promise.withResolvers();
      queue.work(kind + "-short", (job) => job.id === short.id && (started.resolve(), handle(job)));
      await started.promise;
      while ((await queue.count({ kind: kind + "-short" })).leased > 1);
      await queue.work(kind, handle, { concurrency: 150 });`;
    const { renewals, awaitRenewals } = await startBlocked(t, script, { specs: Array(150).fill({}) });
    await awaitRenewals(8);
    assert.equal(new Set(renewals().flatMap((request) => JSON.parse(request.body).leases)).size, 151);
  });

  for (const isLost of [true, false]) {
    test(`${isLost ? "drops" : "runs"} a job that came during the block, if its lease has ${isLost ? "ended" : "not ended"}`, async (t) => {
      // The long poll leaves before the block. After one that follows a timer, Node.js reads the response before it times out.
      const script = `
        const polled = Promise.withResolvers();
        process.once("SIGUSR2", polled.resolve);
        await queue.work(kind, async (job) => {
          console.log("started " + job.name);
          if (job.name !== "block") return;
          console.log("to be blocked");
          await polled.promise;
          await new Promise((resolve) => setTimeout(resolve));
          execFileSync("sh", ["-c", "echo blocking; cat"], { stdio: "inherit" });
        }, { concurrency: 2, lease: 6 });`;
      const [polled, submitted] = [Promise.withResolvers(), Promise.withResolvers()];
      let polls = 0;
      const intercept = async ({ url }) => {
        if (!url.startsWith("/v1/work/") || ++polls !== 2) return;
        polled.resolve();
        await submitted.promise;
      };
      const { child, kind, awaitRenewals, renewals, awaitText, log } = await startBlocked(t, script, { intercept });
      await polled.promise;
      child.kill("SIGUSR2");
      await awaitText("blocking");

      const job = await queue.submit(kind, "", { name: "late" });
      submitted.resolve();
      await until(async () => (await queue.get(job)).attempts > 0);
      if (isLost) {
        const stopOther = startWorker(t, queue, { [kind]: () => "other" });
        await queue.wait(job);
        await stopOther();
      } else {
        await awaitRenewals(renewals().length + 1);
      }

      child.stdin.end();
      await queue.submit(kind, "", { name: "next" });
      await awaitText("started next");
      assert.equal((await queue.wait(job)).state, "completed");
      assert.equal(log().match(/started late/g)?.length ?? 0, isLost ? 0 : 1);
    });
  }

  test("reads a rotated token", async (t) => {
    const file = tempFile(t, "token", "old\n");
    const seen = new Set();
    const intercept = ({ headers }) => {
      seen.add(headers.authorization);
      delete headers.authorization;
    };
    const { awaitRenewals } = await startBlocked(t, "await queue.work(kind, handle);", { env: { WORKMANAGER_TOKEN: `@${file}` }, intercept });
    await awaitRenewals(1);

    writeFileSync(file, '\ufeff"new"\r\n', "utf16le");
    await until(() => seen.has("Bearer new"));
  });

  test("renews at the node that responds", async (t) => {
    const frozen = await startProxy(t, { intercept: () => true });
    const script = `await new Client({ nodes: [process.env.WORKMANAGER_NODE, "${frozen.url}"] }).work(kind, handle);`;
    const { child, jobs, awaitRenewals, log } = await startBlocked(t, script);
    await awaitRenewals(4); // by then the first request to the frozen node has timed out

    child.stdin.end();
    await queue.wait(jobs[0]);
    assert.doesNotMatch(log(), /cannot renew leases while/);
  });

  for (const [trust, flags, variables, setUp = ""] of [
    ["--use-system-ca", ["--use-system-ca"], (ca) => ({ SSL_CERT_FILE: ca })],
    ["--use-openssl-ca", ["--use-openssl-ca"], (ca, other) => ({ SSL_CERT_FILE: ca, NODE_EXTRA_CA_CERTS: other })],
    ["NODE_EXTRA_CA_CERTS", [], (ca) => ({ NODE_EXTRA_CA_CERTS: ca })],
    ["setDefaultCACertificates", [], (ca) => ({ CA: ca }), "tls.setDefaultCACertificates([fs.readFileSync(process.env.CA)]);"],
  ]) {
    test(`renews at a node that it trusts through ${trust}`, async (t) => {
      const other = tempFile(t, "other.crt", rootCertificates[0]);
      const keys = join(dirname(other), "keys");
      await promisify(execFile)(process.env.WORKMANAGER_BINARY, ["init", "--node", "a=127.0.0.1", "--out", keys]);
      const [cert, key] = ["node.crt", "node.key"].map((name) => readFileSync(join(keys, "a", name)));

      const script = `const [fs, tls] = ["fs", "tls"].map(process.getBuiltinModule); ${setUp} await queue.work(kind, handle, { lease: 3 });`;
      const { awaitRenewals } = await startBlocked(t, script, { flags, env: variables(join(keys, "ca.crt"), other), tls: { cert, key } });
      await awaitRenewals(2);
    });
  }

  test("says why a renewal has failed", async (t) => {
    const intercept = (request, response) => request.url.startsWith("/v1/renewals") && response.writeHead(502).end();
    const { child, awaitRenewals, awaitText } = await startBlocked(t, "await queue.work(kind, handle);", { intercept });
    await awaitRenewals(2);

    child.stdin.end();
    await awaitText("while the event loop is blocked, so jobs may run twice: Error: HTTP 502");
  });

  for (const signal of ["SIGKILL", "SIGSTOP"]) {
    test(`loses its jobs after ${signal}`, async (t) => {
      const worker = await startBlocked(t, "await queue.work(kind, handle, { lease: 2 });");
      await worker.awaitRenewals(1);
      worker.child.kill(signal);
      await checkTakenOver(t, worker);
    });
  }

  // On a busy machine a shorter lease would expire even while the thread renews it.
  test("loses its jobs once one has timed out", async (t) => {
    const script = "await queue.work(kind, handle, { concurrency: 2, lease: 9 });";
    await checkTakenOver(t, await startBlocked(t, script, { specs: [{}, { timeout: 2 }] }));
  });

  test("loses its jobs after an hour", async (t) => {
    const source = readFileSync(CLIENT, "utf8"); // no test can advance a thread's clock
    assert.match(source, /MAX_BLOCK = 3600;/);
    const client = tempFile(t, "workmanager.mjs", source.replace("MAX_BLOCK = 3600;", "MAX_BLOCK = 2;"));
    await checkTakenOver(t, await startBlocked(t, "await queue.work(kind, handle, { lease: 9 });", { client }));
  });

  const permissions = ["--permission", "--allow-net", "--allow-fs-read=*", "--allow-child-process"];

  test("renews under --permission with --allow-worker, and its thread loads no --import", async (t) => {
    const preload = tempFile(t, "preload.cjs", 'if (!require("node:worker_threads").isMainThread) throw new Error("preloaded");');
    const options = { flags: [...permissions, "--allow-worker", "--import", preload], env: { NODE_OPTIONS: `--require ${preload}` } };
    const { awaitRenewals } = await startBlocked(t, "await queue.work(kind, handle);", options);
    await awaitRenewals(2);
  });

  test("works without --allow-worker, and warns after a block", async (t) => {
    const { child, kind, jobs, awaitText } = await startBlocked(t, "await queue.work(kind, handle, { lease: 2 });", { flags: permissions });
    await until(async () => (await queue.get(jobs[0])).state === "queued");

    child.stdin.end();
    await awaitText("jobs may run twice: Error");
    await awaitText("--allow-worker");
    assert.equal((await queue.wait(await queue.submit(kind))).state, "completed");
  });
});

/** Starts a worker with one slot, and cancels its job. It returns once the worker has called the handler stuck. */
async function cancelRunningJob(t) {
  const realNow = performance.now.bind(performance);
  let skipped = 0;
  let reads = 0;
  t.mock.method(performance, "now", () => {
    reads++;
    return realNow() + skipped;
  });

  const kind = randomUUID();
  const [started, stuck, returned] = [Promise.withResolvers(), Promise.withResolvers(), Promise.withResolvers()];
  const observed = new Client({ warn: (message) => message.includes("is stuck") && stuck.resolve() });
  const handler = () => {
    started.resolve();
    return returned.promise;
  };
  const stop = new AbortController();
  t.after(() => stop.abort());
  const working = observed.work(kind, handler, { signal: stop.signal, signals: false });

  const job = await queue.submit(kind);
  await started.promise;
  await queue.cancel(job);
  await stuck.promise;

  /** Advances the clock, and waits until the worker has looked at it several times. */
  async function skip(minutes) {
    skipped += minutes * 60_000;
    const target = reads + 30;
    await until(() => reads > target);
  }
  return { kind, working, skip, finish: returned.resolve, skipAnHour: () => (skipped += 3600_000) };
}

// These advance the clock, so they run alone.
test("work gives up when all slots are an hour past a cancel", { timeout: 60_000 }, async (t) => {
  const { working, skipAnHour } = await cancelRunningJob(t);
  skipAnHour();
  await assert.rejects(working, /all 1 slots have been stuck .* for an hour in cancelled ones/);
});

test("a cancelled handler may take most of an hour to return", { timeout: 60_000 }, async (t) => {
  const { kind, working, skip, finish } = await cancelRunningJob(t);
  await skip(55);
  finish("next");
  assert.equal(String(await Promise.race([working, queue.output(await queue.submit(kind))])), "next");
});

test("work gives up a minute after a timeout", { timeout: 60_000 }, async (t) => {
  const kind = randomUUID();
  const job = await queue.submit(kind, "", { timeout: 0.1, retries: 0 });
  const working = queue.work(kind, () => new Promise(() => {}), { signal: t.signal, signals: false });
  await queue.wait(job);

  const realNow = performance.now.bind(performance);
  t.mock.method(performance, "now", () => realNow() + 60_000);
  await assert.rejects(working, /all 1 slots have been stuck for 60 s in handlers that timed out/);
});
