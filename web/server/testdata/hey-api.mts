// Uses a client that hey-api generates from openapi.json. The argument is a node's URL.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { client } from "./api/client.gen.js";
import * as api from "./api/sdk.gen.js";

client.setConfig({ baseUrl: process.argv[2], throwOnError: true });

const bytes = Uint8Array.from({ length: 256 }, (_, i) => i);
const blob = new Blob([bytes]);
const sum = createHash("sha512").update(bytes).digest("hex");

await api.enqueue({ query: { iterations: 1 }, body: blob });
assert.equal((await api.pullCompleted({ query: { top: 1 } })).data?.[0].Value, sum);

const path = { kind: "mail" };
const json = new Blob([JSON.stringify({ to: "zoë@example.com" })]);
await api.submitToKind({ path, body: blob });
await api.submitToKind({ path, body: json });
await api.submitJob({ body: { kind: "mail", data: btoa(String.fromCharCode(...bytes)), timeout: "1h" } });

for (const input of [blob, json, blob]) {
  const work = await api.leaseWork({ path, query: { wait: "20s", lease: "10m" } });
  assert.deepEqual(await (work.data as Blob).arrayBuffer(), await input.arrayBuffer());
  const ticket = work.response?.headers.get("Workmanager-Lease") ?? "";
  assert.equal((await api.renewWork({ path: { ticket }, body: { done: 0.5 } })).data?.progress, 0.5);
  const job = await api.completeWork({ path: { ticket }, body: blob });
  const output = await api.getOutput({ path: { id: job.data?.id ?? "" } });
  assert.deepEqual(await output.data?.arrayBuffer(), bytes.buffer);
}

const feed = await api.followEnded({ query: { kind: "mail", wait: "20s" } });
assert.deepEqual(feed.data?.jobs.map((job) => job.value), [sum, sum, sum]);
