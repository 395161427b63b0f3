// Calls the JavaScript client for foreign_test.go, which describes the lines on stdin and stdout.

import { Buffer } from "node:buffer";
import { createInterface } from "node:readline";
import { Client, FakeClient } from "../../../../web/clients/workmanager.mjs";

const calls = {
  async submit(queue, { kind, data, options }) {
    return (await queue.submit(kind, data, options)).id;
  },
  // The first call goes alone, and the two that follow it share a batch.
  async gather(queue, request) {
    const fillers = [queue.submit("filler"), queue.submit("filler")];
    const [id] = await Promise.all([calls.submit(queue, request), ...fillers]);
    return id;
  },
  async many(queue, { kind, data, options }) {
    return (await queue.submitMany([{ kind: "filler" }, { kind, data, ...options }, { kind: "filler" }]))[1].id;
  },
  async reschedule(queue, { kind, options }) {
    return (await queue.reschedule(await queue.submit(kind, "", { delay: "1h" }), options)).id;
  },
  async schedule(queue, { kind, data, options, schedule }) {
    return (await queue.setSchedule(schedule, { kind, data, ...options })).name;
  },
};

const types = {
  json: (value) => value,
  String,
  BigInt,
  Buffer: (value) => Buffer.from(String(value)),
  Date: (value) => new Date(value),
  object: (value) => ({ toString: () => String(value) }),
};

const camelCase = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());

for await (const line of createInterface({ input: process.stdin })) {
  const request = JSON.parse(line);
  const options = Object.fromEntries(Object.entries(request.options).map(([name, value]) => [camelCase(name), value]));
  let reply;
  try {
    for (const [name, type] of Object.entries(request.types ?? {})) {
      const value = request.options[name];
      options[camelCase(name)] = Array.isArray(value) ? value.map(types[type]) : types[type](value);
    }
    const queue = request.fake ? new FakeClient() : new Client();
    reply = { id: await calls[request.call](queue, { ...request, options }) };
    if (request.types) reply.job = await queue.get(reply.id);
  } catch (error) {
    reply = { error: error.message, type: error.name, status: error.status };
  }
  console.log(JSON.stringify(reply));
}
