// The JavaScript program of the conformance suite. service_conformance_test.go describes its commands.

import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Permanent, Retry, Snooze } from "./workmanager.mjs";

const config = { headers: { Authorization: "Bearer hunter2" } };
const errors = {
  plain: () => new RangeError("bad input"),
  empty: () => new Error(""),
  long: () => new Error(`bad input\0\udcff\n${"ż".repeat(1_000_000)}`),
  request: () => Object.assign(new Error("bad input", { cause: { config } }), { config }),
  unprintable: () => Object.create(null),
  exit: () => undefined,
  permanent: () => new Permanent("no such user"),
  retry: () => new Retry("busy", 3600),
  snooze: () => new Snooze(3600),
  "snooze kind": () => new Snooze(3600, { scope: "kind" }),
  "snooze kind nonsense": () => new Snooze("soon", { scope: "kind" }),
  "snooze text": () => new Snooze("1h0.5m"),
  "snooze nonsense": () => new Snooze("soon"),
};

async function printLater(path) {
  while (!existsSync(path)) await sleep(20);
  console.log("between jobs");
}

const leaked = [];
const stop = new AbortController();

// The actions of service_handlers_test.go.
const actions = {
  crash: () => process.kill(process.pid, "SIGSEGV"),
  block: (_, seconds) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, seconds * 1000),
  shell: (_, script) => execFileSync("sh", ["-c", script]),
  describe: (job) => [job.name, job.attempt, job.timeout],
  submit: async (_, kind) => (await queue.submit(kind)).id,
  "print later": (_, path) => void printLater(path),
  flood(job) {
    for (let n = 0; n < 100_000; n++) job.progress(n / 100_000);
    process.stdout.write(`${"x".repeat(500_000)} the end`);
  },
  async emit(job, path) {
    job.emit(job.text());
    if (path === "crash") actions.crash();
    while (path && !existsSync(path)) await sleep(20);
  },
  leak: () => void leaked.push(Buffer.alloc(300 << 20, "x")),
  work: () => queue.work("c", handle),
  stop: () => stop.abort(),
};

async function handle(job) {
  console.log("started", job.id, job.kind);
  const [action, argument] = job.args;
  if (action in actions) return actions[action](job, argument);
  if (action === "raise") throw errors[argument]();
  if (action === "unencodable") return () => {};
  if (action === "hang") await new Promise(() => {});
  if (action === "await") {
    job.progress(0.4);
    while (!existsSync(argument) && !job.signal.aborted) await sleep(20);
  }
  return job.input;
}

async function submit(n) {
  try {
    return (await queue.submit("a", String(n).padStart(8, "0").repeat(1000), { key: `key${n}`, priority: n === 7 ? 99 : 0 })).id;
  } catch {
    return "refused";
  }
}

const queue = new Client();
const count = Number(process.argv[3]);
if (process.argv[2] === "work") {
  console.error("starting");
  await queue.work({ a: handle, b: handle }, { concurrency: count, signal: stop.signal });
} else {
  console.log(...(await Promise.all(Array.from({ length: count }, (_, n) => submit(n)))));
}
