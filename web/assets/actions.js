// Bulk actions and pausing: confirmation dialogs, progress and result notices.
import { html } from "./lib/preact-htm.js";
import { count, plain, plural } from "./format.js";
import { call, changed, isPrivate, state } from "./store.js";
import { query, refresh } from "./data.js";
import { describeFilter, summaryFilter } from "./filters.js";
import { Ask, stateWord } from "./parts.js";

let question = null, notice = null;

/** Returns run, which now refuses a blank field. */
const requireValue = (run) => async (typed) => {
  if (!typed.trim()) throw new Error("Enter a value.");
  await run(typed);
};

/** Shows the question q (see Ask), or none for null. Its text may be any node. With required, its field must not be blank. */
export function showDialog(q) {
  question = q?.required ? { ...q, run: requireValue(q.run) } : q;
  changed();
}

// A held Enter repeats, and would confirm the dialog that it has just opened.
document.addEventListener("keydown", (e) => {
  if (e.key !== "Enter" || !e.repeat || !e.target.closest("dialog")) return;
  e.preventDefault();
  e.stopPropagation();
}, { capture: true });

/** Shows a notice until it is closed or the page changes. One that describes a state also ends when isTrue returns false. */
export function notify(text, level = "good", isTrue = () => true) {
  notice = text && { text, level, isTrue };
  changed();
}

export const notifyError = (e) => notify(e.message, "bad");

let requests = 0;

/**
 * Begins something that the user has asked for, and removes the notice of the previous. The returned function reports
 * whether a response may still be shown: the user has neither asked for anything else, nor gone to another URL.
 */
export function beginRequest() {
  const own = ++requests, at = location.hash;
  notify("");
  return () => own === requests && at === location.hash;
}

/** Returns the click handler of a button that acts without a question. It ignores the second click of a double click. */
export const onFirstClick = (act) => (e) => {
  if (e.detail > 1) return;
  beginRequest();
  act().catch(notifyError);
};

export function Dialogs() {
  if (notice && !notice.isTrue()) notice = null;
  return html`<${Ask} ask=${question} close=${() => showDialog(null)} />
    <div id="notice" role="status">${notice && html`<p class=${"bulk " + notice.level}>${plain(notice.text)}
      <button class="small" onClick=${() => notify("")}>Close</button></p>`}</div>`;
}

const post = (body) => call("POST", "v1/jobs/actions", body);

/**
 * Starts an action on target, which is {ids, states} or {filter}. plan is the response to its dry run, if any. The node
 * then leaves out later submissions, and refuses if more jobs match.
 */
async function startAction(action, target, plan) {
  showProgress(await post({ do: action, ...target, expect: plan?.jobs, until: plan?.until }).finally(refresh)).catch(notifyError);
}

/** Describes an action that has ended. verb says what it does to a job. */
function describeResult(a, verb) {
  const repeated = a.already_cancelled ?? 0;
  const skipped = a.skipped - repeated;
  const sentences = [
    !a.jobs && !a.runs && "No job matches any more.",
    a.jobs > repeated && `${plural(a.changed, "job")} ${verb}.`,
    a.runs && `${plural(a.runs, "run")} stopped, with ${plural(a.unsubmitted ?? 0, "input")} not yet submitted.`,
    repeated && `${count(repeated)} already cancelled.`,
    skipped && `${count(skipped)} skipped: ${a.why}.`,
    a.error,
  ];
  return { text: sentences.filter(Boolean).join(" "), level: a.error ? "bad" : skipped ? "warn" : "good" };
}

async function showProgress(a) {
  const verb = { retry: "queued again", reschedule: "due now", cancel: "cancelled", purge: "purged" }[a.do];
  while (!a.ended) {
    notify(`${count(a.changed)} of ${plural(a.jobs, "job")} ${verb} so far.`, "soft");
    await new Promise((resolve) => setTimeout(resolve, 500));
    a = await call("GET", "v1/actions/" + a.id);
  }
  const { text, level } = describeResult(a, verb);
  notify(text, level);
  refresh();
}

/** Reports whether a worker could execute the failed jobs of a run, a group or a job after a retry. */
export const canRetry = (failed) => !failed.local_only && !isPrivate();

export const retryJob = (id) => startAction("retry", { ids: [id] });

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
function questionFor(action, target, plan) {
  const jobs = plural(plan.would_change + (plan.unsubmitted ?? 0), "job");
  const final = (plan.runs ? ` This ends ${plural(plan.runs, "active run")}.` : "") + " This cannot be undone.";
  switch (action) {
    case "retry":
      return { yes: "Retry " + jobs, text: "Each job is queued again with the same ID.", look: "primary" };
    case "reschedule":
      return { yes: `Run ${jobs} now`, text: "Each job becomes due at once.", look: "primary" };
    case "purge":
      return { yes: "Purge " + jobs, text: `Inputs and outputs are erased${state.status?.peer.session === "none" ? "" : " on both nodes"}.` + final };
  }
  const states = target.states ?? [target.filter?.state ?? "leased"];
  const effects = [
    states.includes("leased") && "Running programs are stopped.",
    states.some((s) => s !== "leased") && "Queued jobs that have started are skipped.",
  ];
  return { yes: "Cancel " + jobs, text: effects.filter(Boolean).join(" ") + final };
}

/** Says what a cancel or a purge does beyond the jobs that it counts, unless none of them can have a child or a parent. */
function describeFamily(action, target, known) {
  const verb = { cancel: "cancelled", purge: "purged" }[action];
  if (!verb || isPrivate() || target.filter?.kind === "sha512") return "";

  const mayHaveChildren = target.filter || known.some((j) => j.kind && j.attempts > 0);
  const mayFailParent = action === "cancel" && (target.filter || known.some((j) => j.parent));
  return [mayHaveChildren && `Any child jobs are ${verb} too.`, mayFailParent && "Cancelling a child fails its parent."].filter(Boolean).join(" ");
}

/** Lists all conditions by which a target selects its jobs. */
function describeTarget(target) {
  if (target.ids) return describeFilter({ state: [...new Set(target.states)].map(stateWord).join(" or ") });
  return describeFilter(target.filter) || "No filter is set.";
}

/** Does a dry run, and asks before the action with the number of jobs and their owners. known is a sample of the jobs. */
export async function confirmAction(action, target, known = [], then) {
  const isLatest = beginRequest();
  try {
    const plan = await post({ do: action, ...target, dry_run: true });
    const owners = await describeOwners(action, target, known);
    if (!isLatest()) return;

    const why = plan.why ? `: ${plan.why}.` : ".";
    if (plan.would_change === 0 && !plan.runs) {
      notify(`Nothing to do: 0 of ${plural(plan.jobs, "job")} would change${why}`, "warn");
      then?.();
      refresh();
      return;
    }

    const ask = questionFor(action, target, plan);
    const unchanged = plan.jobs - plan.would_change;
    const skipped = unchanged > 0 && `${count(unchanged)} of the ${count(plan.jobs)} selected jobs will be skipped${plain(why)}`;
    const run = () => startAction(action, target, plan).then(then);
    const lines = [describeTarget(target), owners, describeFamily(action, target, known), ask.text, skipped];
    showDialog({ ...ask, title: ask.yes + "?", text: lines.filter(Boolean).join("\n"), run });
  } catch (e) {
    if (isLatest()) notifyError(e);
  }
}

/** The button that ends the snooze of a kind, which any number of its snoozed jobs may hold. */
export function EndSnooze({ kind, owner }) {
  const onClick = () => confirmAction("reschedule", { filter: { state: "snoozed", kind, owner } });
  return html`<p><button class="small primary" onClick=${onClick}>Resume ${kind}…</button></p>`;
}

export const pauseOf = (kind) => state.status?.pauses?.find((p) => p.kind === kind);

/** Names the pauses that remain after a resume. */
function notifyRemaining({ pauses }) {
  const names = (pauses ?? []).map((p) => p.kind ?? "the queue");
  notify(names.length ? `Still paused: ${names.join(", ")}.` : "", "warn", () => (pauses ?? []).every((p) => pauseOf(p.kind)));
}

/** The operator's pause or resume button, for a kind or for the whole queue. */
export function Pause({ kind, large }) {
  const paused = pauseOf(kind), verb = paused ? "Resume" : "Pause", label = verb + " " + (kind ?? "the queue");
  const run = (reason) => call("POST", "v1/queue", { pause: !paused, kind, reason }).finally(refresh);
  const onClick = () => paused ? run().then(notifyRemaining).catch(notifyError)
    : showDialog({ title: label + "?", text: `No ${kind ? kind + " job" : "job"} is started until you resume. Running jobs continue and new jobs are accepted.`, field: isPrivate() ? "Reason" : "Reason (shown to clients)", yes: verb, run });
  return state.you.role === "operator" && html`<button class=${(kind && !large ? "small" : "") + (paused ? " primary" : "")} aria-label=${label} onClick=${onClick}>${kind ? verb : label}</button>`;
}
