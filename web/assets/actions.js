// What changes many jobs or the queue: the question before it, and what came of it.
import { html } from "./lib/preact-htm.js";
import { count, plain, plural } from "./format.js";
import { call, changed, state } from "./store.js";
import { grouping, query, refresh } from "./data.js";
import { Ask } from "./parts.js";

let question = null, notice = null;

export function ask(q) {
  question = q;
  changed();
}

/** Says something until it is closed or the page is left. */
export function tell(text, level = "good") {
  notice = text && { text, level };
  changed();
}

export const complain = (e) => tell(e.message, "bad");

export function Dialogs() {
  return html`<${Ask} ask=${question} close=${() => ask(null)} />
    <div id="notice" role="status">${notice && html`<p class=${"bulk " + notice.level}>${plain(notice.text)}
      <button class="small" onClick=${() => tell("")}>Close</button></p>`}</div>`;
}

const post = (body) => call("POST", "v1/jobs/actions", body);

/** Begins an action on {ids} or {filter}, unless there are more jobs than expected. */
async function act(what, which, expect) {
  follow(await post({ do: what, ...which, expect }).finally(refresh)).catch(complain);
}

async function follow(a) {
  const did = { retry: "queued again", cancel: "cancelled", purge: "erased" }[a.do];
  while (!a.ended) {
    tell(`${count(a.changed)} of ${plural(a.jobs, "job")} ${did} so far.`, "soft");
    await new Promise((go) => setTimeout(go, 500));
    a = await call("GET", "v1/actions/" + a.id);
  }
  tell(`${plural(a.changed, "job")} ${did}.${a.runs ? ` ${plural(a.runs, "run")} stopped, with ${plural(a.unsubmitted ?? 0, "input")} not yet submitted.` : ""}${a.skipped ? ` ${count(a.skipped)} skipped: ${a.why}.` : ""} ${a.error ?? ""}`, a.error ? "bad" : a.skipped ? "warn" : "good");
  refresh();
}

export const retry = (which, expect) => act("retry", which, expect).catch(complain);

/** Asks before a cancel or a purge, with how many jobs they are now and whose. known are some of them. */
export async function withdraw(what, which, known, then) {
  try {
    const { jobs, runs, unsubmitted = 0 } = await post({ do: what, ...which, dry_run: true });
    const by = which.filter && grouping(which.filter), only = which.filter?.state;
    const more = by ? (await call("GET", "v1/runs" + query({ ...by, limit: 1 }))).owners.filter(({ totals: t }) => only ? t[only] : t.queued + t.leased) : [];
    const owners = [...new Set([...known, ...more].map((j) => j.owner).filter(Boolean))].sort().join(", ");
    const yes = (what === "purge" ? "Erase " : "Cancel ") + plural(jobs + (what === "cancel" ? unsubmitted : 0), "job");
    ask({
      title: yes + "?", yes,
      text: (owners && `${which.ids ? "Submitted by" : "Among them are jobs of"} ${plain(owners)}. `) + (what === "purge" ? "Inputs and outputs are erased on both nodes." : "What runs is stopped.") + (runs ? ` This ends ${plural(runs, "active run")}.` : "") + " There is no way back.",
      run: () => act(what, which, jobs).then(then),
    });
  } catch (e) {
    complain(e);
  }
}

export const pauseOf = (kind) => state.status?.pauses?.find((p) => p.kind === kind);

/** An operator's button for a kind, or for the whole queue. */
export function Pause({ kind }) {
  const paused = pauseOf(kind), verb = paused ? "Resume" : "Pause", label = verb + " " + (kind ?? "the queue");
  const run = (reason) => call("POST", "v1/queue", { pause: !paused, kind, reason }).then(refresh);
  const press = () => paused ? run().catch(complain)
    : ask({ title: label + "?", text: "No job is started until you resume. What runs goes on, and new jobs are accepted.", field: "Reason, shown to those who wait", yes: verb, run });
  return state.you.role === "operator" && html`<button class=${(kind ? "small" : "") + (paused ? " primary" : "")} aria-label=${label} onClick=${press}>${kind ? verb : label}</button>`;
}
