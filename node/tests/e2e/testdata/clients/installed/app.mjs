// The test compiles this as TypeScript, once to ESM and once to CommonJS.
import { Client } from "workmanager";

async function main() {
  const queue = new Client();
  const stop = new AbortController();
  const worker = queue.work({ upper: (job) => job.text().toUpperCase() }, { signal: stop.signal });
  console.log(String(await queue.output(await queue.submit("upper", "hello"), { timeout: 60 })));
  stop.abort();
  await worker;
}

main();
