// Runs one attempt of a job of the kind relay. Its last step fails with the outputs of its children.

import { Client } from "./workmanager.mjs";

const stop = new AbortController();

async function relay(job) {
  try {
    const parts = await job.run("parts", "part", ["text", "json", "bytes", "empty"]);
    await job.step("report", () => {
      throw new Error(JSON.stringify(parts));
    });
  } finally {
    stop.abort();
  }
}

await new Client().work({ relay }, { signal: stop.signal });
