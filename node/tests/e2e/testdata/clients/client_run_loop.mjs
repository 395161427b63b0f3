// A worker whose jobs of the kind loop run as many children as their input says, one after another.

import { Client } from "./workmanager.mjs";

async function loop(job) {
  let text = "";
  for (let i = 0; i < Number(job.text()); i++) {
    [text] = await job.run(`turn ${i}`, "tool", [String(i)]);
  }
  return text;
}

await new Client().work({ loop, tool: (job) => job.text() });
