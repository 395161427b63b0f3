// Submits each order of the argument in a request of its own, waits, and prints the orders with their IDs.
import { flush, traceHeaders } from "./monitoring.mjs";
import { trace } from "@opentelemetry/api";
import { Client } from "workmanager";

const queue = new Client({ headers: traceHeaders });

function request({ customer, outcome }) {
  return trace.getTracer("web").startActiveSpan("request", async (span) => {
    const options = outcome === "timeout" ? { retries: 0, timeout: 3 } : { retries: 1 };
    const job = await queue.submit("charge", { customer, outcome }, options);
    span.end();
    const { traceId } = span.spanContext();
    return { customer, outcome, job: job.id, sentryTrace: traceId, otelTrace: traceId };
  });
}

const orders = await Promise.all(JSON.parse(process.argv[2]).map(request));
for (const { job } of orders) await queue.wait(job);
console.log(JSON.stringify(orders));
await flush();
