// The handler that the worker of monitoring.md imports. A job's data says how it ends.
import { setTimeout } from "node:timers/promises";
import * as Sentry from "@sentry/node";
import { Permanent, Snooze } from "workmanager";

export async function charge(job) {
  const { customer, outcome } = job.json();
  if (customer) {
    Sentry.setUser({ id: customer });
    Sentry.setTag(customer, "isolation scope");
    Sentry.getCurrentScope().setTag(`${customer}-current`, "current scope");
    Sentry.addBreadcrumb({ category: "customer", message: customer });
  }
  await setTimeout(outcome === "timeout" ? 60_000 : 50, null, { signal: job.signal }); // so that attempts overlap
  if (outcome === "permanent") throw new Permanent("card declined");
  if (outcome === "error" || (outcome === "recover" && job.attempt === 1)) throw new Error("card declined");
  if (outcome === "snooze" && job.attempt === 1) throw new Snooze(-1);
}
