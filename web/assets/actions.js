// Bulk actions and pausing: confirmation dialogs, progress and result notices.
import { html } from "./lib/preact-htm.js";
import { count, plain, plural } from "./format.js";
import { call, changed, isPrivate, state } from "./store.js";
import { groupFilter, query, refresh } from "./data.js";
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
  const verb = { retry: "queued again", cancel: "cancelled", purge: "purged" }[a.do];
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

export const retry = (target, expect) => startAction("retry", target, expect).catch(notifyError);

/** Confirms a cancel or purge, showing the current job count and the owners. known is a sample of the jobs. */
export async function confirmAction(action, target, known, then) {
  try {
    const { jobs, runs, unsubmitted = 0 } = await post({ do: action, ...target, dry_run: true });
    const by = target.filter && groupFilter(target.filter), only = target.filter?.state;
    const more = by ? (await call("GET", "v1/runs" + query({ ...by, limit: 1 }))).owners.filter(({ totals: t }) => only ? t[only] : t.queued + t.leased) : [];
    const owners = [...new Set([...known, ...more].map((j) => j.owner).filter(Boolean))].sort().join(", ");
    const yes = (action === "purge" ? "Purge " : "Cancel ") + plural(jobs + (action === "cancel" ? unsubmitted : 0), "job");
    showDialog({
      title: yes + "?", yes,
      text: (owners && `${target.ids ? "Submitted by" : "Includes jobs of"} ${plain(owners)}. `) + (action === "purge" ? `Inputs and outputs are erased${state.status?.peer.session === "none" ? "" : " on both nodes"}.` : "Running programs are stopped.") + (runs ? ` This ends ${plural(runs, "active run")}.` : "") + " This cannot be undone.",
      run: () => startAction(action, target, jobs).then(then),
    });
  } catch (e) {
    notifyError(e);
  }
}

export const pauseOf = (kind) => state.status?.pauses?.find((p) => p.kind === kind);

/** The operator's pause or resume button, for a kind or for the whole queue. */
export function Pause({ kind, large }) {
  const paused = pauseOf(kind), verb = paused ? "Resume" : "Pause", label = verb + " " + (kind ?? "the queue");
  const run = (reason) => call("POST", "v1/queue", { pause: !paused, kind, reason }).then(refresh);
  const onClick = () => paused ? run().catch(notifyError)
    : showDialog({ title: label + "?", text: "No job is started until you resume. Running jobs continue and new jobs are accepted.", field: isPrivate() ? "Reason" : "Reason (shown to clients)", yes: verb, run });
  return state.you.role === "operator" && html`<button class=${(kind && !large ? "small" : "") + (paused ? " primary" : "")} aria-label=${label} onClick=${onClick}>${kind ? verb : label}</button>`;
}
