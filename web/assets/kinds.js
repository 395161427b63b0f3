// The Kinds page: durations, workers, estimated finish and cost per kind.
import { html } from "./lib/preact-htm.js";
import { about, count, lasted, money, plural, when } from "./format.js";
import { isPrivate, state } from "./store.js";
import { jobsURL, useData } from "./data.js";
import { Pause, pauseOf } from "./actions.js";
import { Card, Line, nodeFlag, Problem, quote, Scroll, text } from "./parts.js";

/** Reports whether a kind has due program jobs that no worker may lease. */
export const hasNoWorker = (k) => !isPrivate() && k.unserved > 0 && !k.paused;

/** Describes a kind's delayed jobs, overdue jobs and limit. */
function notes(k) {
  const limit = [k.limit?.concurrency && count(k.limit.concurrency) + " at once", k.limit?.rate].filter(Boolean).join(" and ");
  return [k.delayed && count(k.delayed) + " delayed", k.overdue && count(k.overdue) + " overdue", limit && "limited to " + limit].filter(Boolean).join(", ");
}

/** Job durations, on the same logarithmic scale for all kinds. */
function Histogram({ durations }) {
  if (!durations.length) return html`<p class="sub dist">no durations yet</p>`;
  const bin = (s) => Math.min(Math.max(Math.log10(s / 0.01) * 5, 0), 29), bins = Array(30).fill(0);
  for (const s of durations) bins[Math.floor(bin(s))]++;
  const scale = 42 / Math.max(...bins), quantile = (p) => lasted(durations[Math.ceil(p * durations.length) - 1]);
  return html`<div class="dist"><svg class="hist" viewBox="0 0 300 60" aria-hidden="true"><path class="rule" d="M0 44H300" />
    ${bins.map((n, i) => n > 0 && html`<rect x=${i * 10} y=${44 - n * scale} width="9" height=${n * scale} />`)}
    ${[[0.1, "0.1 s"], [1, "1 s"], [10, "10 s"], [60, "1 min"], [600, "10 min"], [3600, "1 h"]].map(([s, word]) => html`<text x=${bin(s) * 10} y="57" text-anchor="middle">${word}</text>`)}
  </svg><p class="sub">half within ${quantile(0.5)}, 95 % within ${quantile(0.95)}</p></div>`;
}

function Kind({ k }) {
  const t = k.totals, pause = pauseOf(k.kind) ?? pauseOf(), workers = k.workers.length && !isPrivate() ? plural(k.workers.length, "worker") : "";
  const [headline, detail, level] = k.paused ? ["paused", text([pause?.by, pause?.reason].filter(Boolean).join(": ")), "warn"] : hasNoWorker(k) ? ["waiting", "for a worker", "warn"]
    : k.left_seconds && !(k.overdue >= t.leased) ? [when(Date.now() + k.left_seconds * 1000), `${about(k.left_seconds)} left${workers && ", " + workers}`] : k.overdue ? ["overdue", workers, "warn"]
    : [t.queued + t.leased === (k.delayed ?? 0) ? "idle" : isPrivate() && !k.workers.length ? "waiting" : "active", workers];
  return html`<li><div><h3>${k.program ?? k.kind}</h3><${Pause} kind=${k.kind} /></div>
    <div class="counts">${["queued", "leased", "failed", "completed"].map((state) => html`<a href=${jobsURL({ kind: k.kind, state })}><b>${count(t[state])}</b> <span class=${state === "failed" && t.failed ? "sub warn" : "sub"}>${state}</span></a>`)}</div>
    <${Histogram} durations=${k.run_seconds} />
    <div><b class=${level}>${headline}</b><p class="sub">${detail}</p>${notes(k) && html`<p class="sub">${notes(k)}</p>`}${k.cost && html`<p class="sub">${money(k.cost * 1000)} for 1,000 jobs</p>`}</div>
    ${hasNoWorker(k) && k.workers.length > 0 && html`<div class="alone"><p><strong>No present worker may lease ${plural(k.unserved, k.kind + " job")}.</strong> The page of a <a href=${jobsURL({ kind: k.kind, state: "queued" })}>queued job</a> says why.</p></div>`}
    ${hasNoWorker(k) && !k.workers.length && html`<div class="alone"><p><strong>No worker offers ${k.kind}.</strong> Start a worker on any machine with the program installed${!state.you.tokens && " (without tokens, only for jobs without arguments)"}:</p><${Line} text=${"workmanager worker --kind " + quote(k.kind) + (state.you.tokens ? "" : "=" + quote(k.kind)) + nodeFlag()} what=${"the worker command for " + k.kind} /></div>`}</li>`;
}

export function Offers({ kinds }) {
  const workers = [...new Set(kinds.flatMap((k) => k.workers))].sort();
  const unlisted = (state.status?.all_kinds?.workers ?? 0) - workers.length;
  return (workers.length > 0 || unlisted > 0) && !isPrivate() && html`<${Card} id="offers" title="Program workers">${workers.length > 0 && html`<${Scroll} label="Table of workers and kinds" tall>
    <table class="wrap"><caption class="hidden">Workers and their kinds</caption><thead><tr><th scope="col">Worker</th><th scope="col">Kinds</th></tr></thead>
      <tbody>${workers.map((w) => html`<tr><th scope="row"><code>${text(w)}</code></th><td>${kinds.filter((k) => k.workers.includes(w)).map((k) => k.kind).join(", ")}</td></tr>`)}</tbody></table><//>`}
    ${unlisted > 0 && html`<p class="hint">Not listed: ${plural(unlisted, "worker")} for kinds of which you have no jobs.</p>`}<//>`;
}

export function Kinds() {
  const [list, error] = useData("v1/kinds?limit=200");
  return html`<${Card} id="kinds" title="Kinds" aside=${html`<span class="soft">durations of the latest 50 jobs</span>`}><${Problem} error=${error} />
    <ul class="rows kinds live">${list?.kinds.map((k) => html`<${Kind} key=${k.kind} k=${k} />`)}</ul>
    ${list?.kinds.length === 0 && html`<p class="empty">None yet. A kind is the name of the program that a job runs.</p>`}
    ${list?.more && html`<p class="hint">These are the 200 largest.</p>`}
  <//><${Offers} kinds=${list?.kinds ?? []} />`;
}
