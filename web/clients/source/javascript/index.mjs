/**
 * A client and a worker for workmanager. It needs Node.js 26 or later and no packages.
 *
 *     const queue = new Client();
 *     const job = await queue.submit("greet", { name: "Ann" });
 *     console.log(String(await queue.output(job)));
 *
 *     // in another process
 *     await queue.work("greet", (job) => `Hello, ${job.json().name}`, { concurrency: 4 });
 *
 * Every node serves this file at /clients/workmanager.mjs, and its manual at /docs/clients.
 * All times are in seconds.
 * @module
 */

export { Client } from "./client.mjs";
export { JobFailed, Permanent, Retry, Snooze, StepFailed, SubmitFailed, Unavailable, WorkmanagerError } from "./errors.mjs";
export { FakeClient } from "./fake.mjs";

/**
 * The number of the release that this client belongs to.
 * @type {string}
 */
export const VERSION = "0.21.0";

// Without this check, an older Node.js would fail only at the first error of a handler.
if (typeof Error.isError !== "function") throw new Error(`workmanager needs Node.js 26 or later, and this is ${process.version}`);
