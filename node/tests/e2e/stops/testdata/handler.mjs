// usage: node handler.mjs GRACE
// The handler is remote.py in JavaScript.

import { execFileSync } from "node:child_process";
import { connect } from "node:net";
import process from "node:process";
import { createInterface } from "node:readline";

import { Client } from "./workmanager.mjs";

/** @param {import("./workmanager.mjs").Attempt} job */
function handle(job) {
  return job.text().startsWith("step ") ? job.step("obey", () => obey(job)) : obey(job);
}

/** @param {import("./workmanager.mjs").Attempt} job */
async function obey(job) {
  const [name, ...path] = job.text().split(" ");
  const connection = connect(path.join(" "));
  connection.write(`${name}\n`);
  job.signal.addEventListener("abort", () => connection.write("told\n"));

  try {
    for await (const order of createInterface(connection)) {
      if (order === "fail") break;
      if (order) return order;
    }
    return execFileSync("sh", ["-c", "kill $$"]); // throws
  } finally {
    connection.destroy();
  }
}

await new Client().work("job", handle, { concurrency: 3, shutdownTimeout: process.argv[2] });
