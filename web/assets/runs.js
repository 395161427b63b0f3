// The list of runs, and the header of a run's page.
import { html, useState } from "./lib/preact-htm.js";
import { about, count, lasted, plain, plural, seconds, when } from "./format.js";
import { isPrivate, state } from "./store.js";
import { jobsURL, kindURL, query, runURL, total, useData } from "./data.js";
import { canRetry, confirmAction, notifyError } from "./actions.js";
import { saveOutputs } from "./archive.js";
import { Card, Choice, Problem, templateLine, text, Track } from "./parts.js";

/** A stopped run has jobs only for the inputs that it had reached. */
const isStopped = (r) => isPrivate() && !r.active && !r.finished_at;

function remaining(r, kinds) {
  if (r.finished_at) return "took " + lasted(seconds(r.finished_at) - seconds(r.started_at));
  const k = kinds?.find((k) => r.kinds.includes(k.kind));
  if (k?.paused) return html`<span class="warn">▲ paused</span>`;
  if (r.overdue) return html`${r.left_seconds && r.overdue < r.totals.leased && about(r.left_seconds) + " left, "}<span class="warn">▲ ${plural(r.overdue, "job")} overdue</span>`;
  if (r.totals.leased || r.active?.slots) return r.left_seconds ? about(r.left_seconds) + " left" : "in progress";
  if (isStopped(r)) return html`<span class="warn">▲ stopped; the same command resumes</span>`;
  if (isPrivate()) return "waiting";
  return k?.unserved && !k.workers.length ? html`<a class="warn" href=${kindURL(k.kind)}>▲ no worker offers ${k.kind}</a>` : "waiting";
}

/** Returns a run's totals. An active run excludes the jobs of earlier invocations that it has replaced. */
function progress({ totals: t, active }) {
  if (!active || total(t) <= active.total) return t;
  const ended = Math.max(active.total - t.queued - t.leased, 0), failed = Math.min(t.failed, active.failed, ended), cancelled = Math.min(active.failed, ended) - failed;
  return { ...t, failed, cancelled, completed: ended - failed - cancelled };
}

/** isHeader selects the larger form for the run's own page. */
function Run({ r, kinds, isHeader }) {
  const filter = { run: r.run, owner: r.owner }, t = progress(r), all = total(t);
  const button = (word, onClick) => html`<button class=${isHeader ? "" : "small"} aria-label=${word + " of " + plain(r.name)} onClick=${onClick}>${word}</button>`;
  return html`<li><div>
      <div class="clamp">${isHeader ? html`<h2 class="title">${text(r.name)}</h2>` : html`<a class="name" href=${runURL(r.run)}>${text(r.name)}</a>`} <code class="soft">${templateLine(r.template ?? r.kinds)}</code></div>
      <p class="sub">Started ${when(r.started_at)}${r.owner && [" by ", text(r.owner)]} · ${count(t.completed)} of ${(t.growing || isStopped(r)) && "at least "}${count(all)} completed${t.failed > 0 && html`, <a class="bad nowrap" href=${jobsURL({ ...filter, state: "failed" })}>■ ${count(t.failed)} failed</a>`}
        ${[[t.leased, "running"], [t.queued, "queued"], [t.cancelled, "cancelled"]].map(([n, word]) => n > 0 && `, ${count(n)} ${word}`)} · ${remaining(r, kinds)}</p></div>
    <div class="acts">${t.failed > 0 && canRetry(r) && button(`Retry ${count(t.failed)}…`, () => confirmAction("retry", { filter }))}
      ${r.output_bytes > 0 && (isHeader || r.finished_at) && button("Download " + plural(t.completed, "file"), () => saveOutputs(r).catch(notifyError))}
      ${isHeader && !r.finished_at && button("Cancel the rest", () => confirmAction("cancel", { filter }))}</div>
    <${Track} of=${all} parts=${[["done", 0, t.completed], ["running", t.completed + t.failed, t.leased], ["failed", t.completed, t.failed]].filter((p) => p[2])} /></li>`;
}

/** Gives an open run that has all jobs of its kind the headline's counts and estimate. */
function withSnapshot(r) {
  const k = state.status?.kinds?.find(({ kind }) => kind === r.kinds[0]);
  const isWholeKind = k && r.kinds.length === 1 && total(k) === total(r.totals);
  return isWholeKind && !r.active && !r.finished_at ? { ...r, totals: k, left_seconds: k.left_seconds } : r;
}

const rows = (runs, props) => html`<ul class="rows runs live">${runs?.map((r) => html`<${Run} key=${r.owner + "/" + r.run} r=${withSnapshot(r)} ...${props} />`)}</ul>`;

export function Runs({ kinds }) {
  const [owner, setOwner] = useState("");
  const [limit, setLimit] = useState(5);
  const [list, error] = useData("v1/runs" + query({ owner, limit }));
  const { you } = state;
  return html`<${Card} id="runs" title="Runs" aside=${you.tokens && you.role === "operator" && html`<${Choice} label="Owner" value=${owner} set=${setOwner} of=${[["", "All"], [you.name, "Mine"]]} />`}>
    <${Problem} error=${error} />${rows(list?.runs, { kinds })}
    ${list?.runs.length === 0 && html`<p class="empty">None yet. A run applies one command to many inputs, as in <code>workmanager run *.txt -- wc -l</code>.</p>`}
    ${list?.more && (limit < 50 ? html`<button class="link hint" onClick=${() => setLimit(50)}>More runs</button>` : html`<a href="#/jobs">All jobs</a>`)}
  <//>`;
}

/** The header of a run's page. A name without the ~ID suffix may match several runs. */
export function RunHead({ run }) {
  const [list, error] = useData("v1/runs" + query({ run }));
  const [kinds] = useData("v1/kinds" + query({ run }), 5);
  return html`<section class="card" id="run" aria-label="The run"><${Problem} error=${error} />${rows(list?.runs, { kinds: kinds?.kinds, isHeader: true })}
    ${list?.runs.length === 0 && html`<p class="empty">Run ${text(run)} not found. It may belong to another client or have expired.</p>`}</section>`;
}
