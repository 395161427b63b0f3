// The JavaScript side of the tests of the clients. driver.py has the same commands.

import { existsSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Permanent, Retry, Snooze } from "./workmanager.mjs";

async function handle(job) {
  console.log("started", job.id);
  const [action, ...rest] = job.args;
  if (action === "args") return rest;
  if (action === "crash") throw new RangeError("bad input");
  if (action === "permanent") throw new Permanent("no such user");
  if (action === "retry") throw new Retry("busy", 3600);
  if (action === "snooze" && job.attempt <= 2) throw new Snooze(rest[0]);
  while (action === "await" && !existsSync(rest[0])) {
    if (job.signal.aborted) {
      console.log("cancelled", job.id);
      return "partial";
    }
    await sleep(20);
  }
  if (action === "hang") await new Promise(() => {});
  return job.input;
}

const queue = new Client();
const commands = {
  work: (kind, timeout) => queue.work(kind, handle, { concurrency: 4, lease: 9, shutdownTimeout: Number(timeout) }),
  async submit(kind, file, options) {
    const camelCase = options.replace("run_at", "runAt").replace("max_backoff", "maxBackoff");
    console.log((await queue.submit(kind, readFileSync(file), JSON.parse(camelCase))).id);
  },
  async values(kind) {
    for (const value of ["żółć", { data: "x", n: [1] }, undefined]) {
      console.log(String(await queue.output(await queue.submit(kind, value))));
    }
  },
  output: async (id, timeout) => process.stdout.write(await queue.output(id, { timeout: Number(timeout) })),
  get: async (id) => console.log((await queue.get(id)).state),
  async burst(id, count) {
    await Promise.all(Array.from({ length: Number(count) }, () => queue.get(id)));
    await sleep(0); // the last connection becomes idle
    console.log((await queue.get(id)).state);
  },
  async poll(id) {
    for (let job = await queue.get(id); job.state !== "completed"; job = await queue.get(id)) {
      console.log(job.state);
      await sleep(200);
    }
    console.log("completed");
  },
  async follow(kind) {
    for await (const { job } of queue.ended(kind)) console.log(job.id, job.state);
  },
  cancel: async (id) => console.log((await queue.cancel(id)).state),
  async ended(kind, after) {
    for await (const { job, cursor } of queue.ended(kind, { after, follow: false })) console.log(job.id, job.state, cursor);
  },
};

try {
  await commands[process.argv[2]](...process.argv.slice(3));
} catch (error) {
  console.error(String(error));
  process.exitCode = 1;
}
