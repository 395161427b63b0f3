// Uses a client that openapi-typescript generates from openapi.json. The argument is a node's URL.
import assert from "node:assert/strict";
import createClient from "openapi-fetch";
import type { paths } from "./schema.js";

const api = createClient<paths>({ baseUrl: process.argv[2] });

function ok<T>(result: { data?: T; error?: unknown; response: Response }): T {
  assert.equal(result.error, undefined);
  assert.equal(result.response.headers.get("Workmanager-Warning"), null);
  return result.data as T;
}

const hash = ok(await api.POST("/v1/jobs", { body: { data: btoa("hello"), iterations: 1 } }));
assert.equal(hash.state, "completed");
const later = ok(await api.POST("/v1/jobs", { body: { kind: "later", data: btoa("hello"), delay: 600, max_backoff: "1h" } }));
assert.equal(later.delayed, "scheduled");

const path = { kind: "mail" };
const payload = { to: "ann@example.com", data: "test" };
assert.deepEqual(ok(await api.PUT("/v1/kinds/{kind}/limit", { params: { path }, body: { concurrency: 4 } })), { concurrency: 4 });
const job = ok(await api.POST("/v1/kinds/{kind}/jobs", { params: { path, query: { name: "ann", arg: ["a", "b"] } }, body: payload }));

async function lease(): Promise<{ ticket: string }> {
  const work = await api.POST("/v1/work/{kind}", { params: { path, query: { wait: "20s" } }, parseAs: "text" });
  assert.deepEqual(JSON.parse(String(ok(work))), payload);
  return { ticket: work.response.headers.get("Workmanager-Lease") ?? "" };
}

ok(await api.DELETE("/v1/leases/{ticket}", { params: { path: await lease(), query: { back: "true", retry_after: "0" } } }));
ok(await api.PUT("/v1/leases/{ticket}", { params: { path: await lease() }, body: "sent" }));
const page = ok(await api.GET("/v1/ended", { params: { query: { kind: "mail", wait: "20s" } } }));
assert.deepEqual(page.jobs.map((j) => [j.id, j.name, j.state]), [[job.id, "ann", "completed"]]);

const running = api.POST("/v1/kinds/{kind}/run", { params: { path }, body: payload, parseAs: "text" });
ok(await api.PUT("/v1/leases/{ticket}", { params: { path: await lease() }, body: 7 }));
assert.equal(ok(await running), "7");
ok(await api.DELETE("/v1/kinds/{kind}/limit", { params: { path } }));
