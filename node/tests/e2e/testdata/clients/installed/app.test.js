const { Client, JobFailed, Permanent } = require("workmanager");

test("a worker runs under Jest's defaults", async () => {
  const queue = new Client();
  const stop = new AbortController();
  const worker = queue.work("refuse", () => Promise.reject(new Permanent("no")), { signal: stop.signal });
  const job = await queue.submit("refuse", new Uint8Array([1]));
  await expect(queue.output(job)).rejects.toBeInstanceOf(JobFailed);
  stop.abort();
  await worker;
  expect(await queue.get(job)).toMatchObject({ attempts: 1, input_bytes: 1 });
}, 60_000);
