// A worker with two slots, which appends a line to the file $RUNS for each attempt. It returns the input.

import { appendFileSync } from "node:fs";

import { Client } from "./workmanager.mjs";

/** @param {{input: Buffer}} job */
function handle(job) {
  appendFileSync(process.env.RUNS ?? "", `${String(job.input).trim()}\n`);
  return job.input;
}

await new Client().work("x", handle, { concurrency: 2 });
