// Kinds: how long their jobs take, who offers them, when they clear and what they cost.
import { html } from "./lib/preact-htm.js";
import { about, count, lasted, money, plural, when } from "./format.js";
import { state } from "./store.js";
import { jobsAt, useData } from "./data.js";
import { Pause, pauseOf } from "./actions.js";
import { Card, Line, nodeFlag, Problem, quote, Scroll, text } from "./parts.js";

/** Whether jobs of a kind wait for a worker that is not there. */
export const unoffered = (k) => k.kind !== "sha512" && k.totals.queued > 0 && !k.totals.leased && !k.workers.length && !k.paused;

/** Run times on a logarithmic scale that all kinds share. */
function Histogram({ took }) {
  if (!took.length) return html`<p class="sub dist">no run times</p>`;
  const place = (s) => Math.min(Math.max(Math.log10(s / 0.01) * 5, 0), 29), bins = Array(30).fill(0);
  for (const s of took) bins[Math.floor(place(s))]++;
  const scale = 42 / Math.max(...bins), under = (p) => lasted(took[Math.ceil(p * took.length) - 1]);
  return html`<div class="dist"><svg class="hist" viewBox="0 0 300 60" aria-hidden="true"><path class="rule" d="M0 44H300" />
    ${bins.map((n, i) => n > 0 && html`<rect class="running" x=${i * 10} y=${44 - n * scale} width="9" height=${n * scale} />`)}
    ${[[0.1, "0.1 s"], [1, "1 s"], [10, "10 s"], [60, "1 min"], [600, "10 min"], [3600, "1 h"]].map(([s, word]) => html`<text x=${place(s) * 10} y="57" text-anchor="middle">${word}</text>`)}
  </svg><p class="sub">half within ${under(0.5)}, 95 % within ${under(0.95)}</p></div>`;
}

function Kind({ k }) {
  const t = k.totals, pause = pauseOf(k.kind) ?? pauseOf(), workers = k.workers.length ? plural(k.workers.length, "worker") : "";
  const [big, small, level] = k.paused ? ["paused", text([pause?.by, pause?.reason].filter(Boolean).join(": ")), "warn"] : unoffered(k) ? ["waits", "for a worker", "warn"]
    : k.left_seconds ? [when(Date.now() + k.left_seconds * 1000), `clear in ${about(k.left_seconds)}${workers && ", " + workers}`] : [t.queued + t.leased ? "at work" : "clear", workers];
  return html`<li><div><h3>${k.program ?? k.kind}</h3><${Pause} kind=${k.kind} /></div>
    <div class="counts">${[["queued"], ["leased", "running"], ["failed"], ["completed", "done"]].map(([state, word = state]) => html`<a href=${jobsAt({ kind: k.kind, state })}><b>${count(t[state])}</b> <span class=${state === "failed" && t.failed ? "sub warn" : "sub"}>${word}</span></a>`)}</div>
    <${Histogram} took=${k.run_seconds} />
    <div><b class=${level}>${big}</b><p class="sub">${small}</p>${k.cost && html`<p class="sub">${money(k.cost * 1000)} for 1,000 jobs</p>`}</div>
    ${unoffered(k) && html`<div class="alone"><p><strong>No worker offers ${k.kind}.</strong> On any machine that has the program${!state.you.tokens && " (without tokens, only for jobs that have no arguments)"}:</p><${Line} text=${"workmanager worker --kind " + quote(k.kind) + (state.you.tokens ? "" : "=" + quote(k.kind)) + nodeFlag()} what=${"how to offer " + k.kind} /></div>`}</li>`;
}

export function Offers({ kinds }) {
  const workers = [...new Set(kinds.flatMap((k) => k.workers))].sort();
  return workers.length > 0 && html`<${Card} id="offers" title="Who offers what"><${Scroll} label="Table of workers and kinds" tall>
    <table class="wrap"><caption class="hidden">Workers and their kinds</caption><thead><tr><th scope="col">Worker</th><th scope="col">Kinds</th></tr></thead>
      <tbody>${workers.map((w) => html`<tr><th scope="row"><code>${text(w)}</code></th><td>${kinds.filter((k) => k.workers.includes(w)).map((k) => k.kind).join(", ")}</td></tr>`)}</tbody></table><//><//>`;
}

export function Kinds() {
  const [list, error] = useData("v1/kinds?limit=200");
  return html`<${Card} id="kinds" title="Kinds" aside=${html`<span class="soft">run times of the latest 50 jobs</span>`}><${Problem} error=${error} />
    <ul class="rows kinds live">${list?.kinds.map((k) => html`<${Kind} key=${k.kind} k=${k} />`)}</ul>
    ${list?.kinds.length === 0 && html`<p class="empty">None yet. A kind is the program that a job needs.</p>`}
    ${list?.more && html`<p class="hint">These are the 200 largest.</p>`}
  <//><${Offers} kinds=${list?.kinds ?? []} />`;
}
