// Bulk actions and pausing: confirmation dialogs, progress and result notices.
import { html } from "./lib/preact-htm.js";
import { count, plain, plural } from "./format.js";
import { call, changed, isPrivate, state } from "./store.js";
import { query, refresh } from "./data.js";
import { checkConfirmed, describeFilter, summaryFilter } from "./filters.js";
import { Ask } from "./parts.js";

let question = null, notice = null;

export function showDialog(q) {
  question = q;
  changed();
}

/** Shows a notice until it is closed or the page changes. */
export function notify(text, level = "good") {
  notice = text && { text, level };
  changed();
}

export const notifyError = (e) => notify(e.message, "bad");

export function Dialogs() {
  return html`<${Ask} ask=${question} close=${() => showDialog(null)} />
    <div id="notice" role="status">${notice && html`<p class=${"bulk " + notice.level}>${plain(notice.text)}
      <button class="small" onClick=${() => notify("")}>Close</button></p>`}</div>`;
}

const post = (body) => call("POST", "v1/jobs/actions", body);

/** Starts an action on target, which is {ids} or {filter}. The node refuses if more than expect jobs match. */
async function startAction(action, target, expect) {
  showProgress(await post({ do: action, ...target, expect }).finally(refresh)).catch(notifyError);
}

async function showProgress(a) {
  const verb = { retry: "queued again", reschedule: "due now", cancel: "cancelled", purge: "purged" }[a.do];
  while (!a.ended) {
    notify(`${count(a.changed)} of ${plural(a.jobs, "job")} ${verb} so far.`, "soft");
    await new Promise((resolve) => setTimeout(resolve, 500));
    a = await call("GET", "v1/actions/" + a.id);
  }
  notify(`${plural(a.changed, "job")} ${verb}.${a.runs ? ` ${plural(a.runs, "run")} stopped, with ${plural(a.unsubmitted ?? 0, "input")} not yet submitted.` : ""}${a.skipped ? ` ${count(a.skipped)} skipped: ${a.why}.` : ""} ${a.error ?? ""}`, a.error ? "bad" : a.skipped ? "warn" : "good");
  refresh();
}

/** Reports whether a worker could execute the failed jobs of a run, a group or a job after a retry. */
export const canRetry = (failed) => !failed.local_only && !isPrivate();

export const retryJob = (id) => startAction("retry", { ids: [id] }).catch(notifyError);

/** Returns a sentence that names the owners of the target's jobs, or "". known is a sample of the jobs. */
async function describeOwners(action, target, known) {
  const by = target.filter && summaryFilter(target.filter);
  const only = action === "retry" ? "failed" : target.filter?.state;
  const counted = by ? (await call("GET", "v1/runs" + query({ ...by, limit: 1 }))).owners : [];
  const affected = counted.filter(({ totals: t }) => only ? t[only] : t.queued + t.leased);
  const owners = new Set([...known, ...affected].map((j) => j.owner).filter(Boolean));
  if (!owners.size) return "";
  return `${target.ids ? "Submitted by" : "Includes jobs of"} ${plain([...owners].sort().join(", "))}.`;
}

/** Returns the question before an action, given the response to its dry run. */
function questionFor(action, plan) {
  const unchanged = plan.jobs - plan.would_change;
  const skipped = unchanged > 0 ? ` ${count(unchanged)} of the ${count(plan.jobs)} selected jobs will be skipped.` : "";
  const final = (plan.runs ? ` This ends ${plural(plan.runs, "active run")}.` : "") + " This cannot be undone.";
  switch (action) {
    case "retry":
      return { yes: "Retry " + plural(plan.would_change, "job"), text: "Each job is queued again with the same ID." + skipped, look: "primary" };
    case "reschedule":
      return { yes: `Run ${plural(plan.would_change, "job")} now`, text: "Each job becomes due at once." + skipped, look: "primary" };
    case "purge":
      return { yes: "Purge " + plural(plan.jobs, "job"), text: `Inputs and outputs are erased${state.status?.peer.session === "none" ? "" : " on both nodes"}.` + final };
  }
  return { yes: "Cancel " + plural(plan.jobs + (plan.unsubmitted ?? 0), "job"), text: "Running programs are stopped." + final };
}

/** Does a dry run, and asks before the action with the number of jobs and their owners. known is a sample of the jobs. */
export async function confirmAction(action, target, known = [], then) {
  try {
    const plan = await post({ do: action, ...target, dry_run: true });
    const refusal = checkConfirmed(target.filter ?? {}, plan);
    if (refusal) throw new Error(refusal);
    plan.would_change ??= plan.jobs; // an earlier release does not count the changes
    const requeues = action === "retry" || action === "reschedule";
    if (requeues && plan.would_change === 0) {
      notify(`Nothing to do: 0 of ${plural(plan.jobs, "job")} would change.`, "warn");
      refresh();
      return;
    }
    const ask = questionFor(action, plan);
    const lines = [describeFilter(target.filter ?? {}), await describeOwners(action, target, known), ask.text];
    const run = () => startAction(action, target, plan.jobs).then(then);
    showDialog({ ...ask, title: ask.yes + "?", text: lines.filter(Boolean).join("\n"), run });
  } catch (e) {
    notifyError(e);
  }
}

/** Asks before making some jobs due. It sends a request for each job, since the bulk action takes only a filter. */
export function confirmRunNow(ids, then) {
  const run = async () => {
    const progress = { do: "reschedule", changed: 0, skipped: 0, ended: true };
    for (const id of ids) {
      try {
        await call("POST", `v1/jobs/${id}/reschedule`);
        progress.changed++;
      } catch (e) {
        progress.skipped++;
        progress.why ??= e.message;
      }
    }
    await showProgress(progress);
    then();
  };
  const ask = questionFor("reschedule", { jobs: ids.length, would_change: ids.length });
  showDialog({ ...ask, title: ask.yes + "?", run });
}

export const pauseOf = (kind) => state.status?.pauses?.find((p) => p.kind === kind);

/** Names the pauses that remain after a resume. */
function notifyRemaining({ pauses }) {
  const names = (pauses ?? []).map((p) => p.kind ?? "the queue");
  notify(names.length ? `Still paused: ${names.join(", ")}.` : "", "warn");
}

/** The operator's pause or resume button, for a kind or for the whole queue. */
export function Pause({ kind, large }) {
  const paused = pauseOf(kind), verb = paused ? "Resume" : "Pause", label = verb + " " + (kind ?? "the queue");
  const run = (reason) => call("POST", "v1/queue", { pause: !paused, kind, reason }).finally(refresh);
  const onClick = () => paused ? run().then(notifyRemaining).catch(notifyError)
    : showDialog({ title: label + "?", text: "No job is started until you resume. Running jobs continue and new jobs are accepted.", field: isPrivate() ? "Reason" : "Reason (shown to clients)", yes: verb, run });
  return state.you.role === "operator" && html`<button class=${(kind && !large ? "small" : "") + (paused ? " primary" : "")} aria-label=${label} onClick=${onClick}>${kind ? verb : label}</button>`;
}
