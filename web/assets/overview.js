// The overview page: forecast, problems, job counts, kinds and recent runs.
import { html, useEffect, useState } from "./lib/preact-htm.js";
import { about, abridgeList, age, clock, count, money, plain, plural, seconds, when } from "./format.js";
import { isPrivate, state } from "./store.js";
import { jobsURL, kindURL, useData } from "./data.js";
import { Pause } from "./actions.js";
import { Chart } from "./chart.js";
import { Failures } from "./failures.js";
import { MyJobs } from "./jobs.js";
import { describeRetrying, hasNoWorker, KindList, UnansweredLink, useKinds } from "./kinds.js";
import { describeWorkers, instanceCount, perHour, session } from "./machines.js";
import { Card, message, Problem, text, Tile, workerURL } from "./parts.js";
import { Runs } from "./runs.js";
import { Schedules } from "./schedules.js";
import { Submit } from "./submit.js";

/** The symbol and colour of each forecast state. */
const styles = {
  idle: ["●", "good"], draining: ["●", "good"], measuring: ["○", "soft"], starting: ["○", "soft"],
  holding: ["▲", "warn"], growing: ["▲", "warn"], stalled: ["■", "bad"], split: ["■", "bad"],
};

/** Returns the forecast's text, plus the finish time in the browser's time zone. */
function forecastText(f) {
  const at = f.state === "draining" && f.done_at && f.left_seconds >= 60 && f.left_seconds < 20 * 3600 ? ` (${clock(new Date(f.done_at))})` : "";
  return plain(f.text) + at;
}

/** Counts the open jobs of all kinds: "3 jobs running, 40 due, 17 retrying". */
function describeOpenJobs(s, retrying) {
  const { jobs, delayed = 0 } = s.all_kinds;
  const running = s.leased + jobs.leased;
  const due = s.queued + jobs.queued - delayed;
  const counts = [[running, "running"], [due, "due"], [retrying, "retrying"]].filter(([n]) => n > 0);
  const parts = counts.map(([n, word], i) => `${i ? count(n) : plural(n, "job")} ${word}`);
  return (running + due > 0 ? parts : ["Nothing due", ...parts]).join(", ");
}

/**
 * Returns the headline and the line below it. The node's forecast is about one kind. It is the headline only if it
 * reports a problem, or if no other job is running, due or retrying.
 */
function summarize(s, retrying) {
  const f = s.forecast;
  const isRoutine = ["idle", "draining", "measuring"].includes(f.state) && !isPaused(s);
  const busyKinds = [s, ...s.kinds ?? []].filter((k) => k.queued + k.leased > (k.delayed ?? 0));
  if (!isRoutine || !retrying && busyKinds.length < 2) return [forecastText(f), plain(f.reason)];
  const reason = f.state === "idle" ? plural(s.all_kinds.delayed ?? 0, "job") + " delayed." : `${forecastText(f)}. ${plain(f.reason)}`;
  return [describeOpenJobs(s, retrying), reason];
}

/**
 * Is summarize for the user. A node's forecast is about the jobs of all clients, and a client's page shows only its own.
 * isUnaffected is set if the forecast is about none of its jobs. list is from useKinds.
 */
function summarizeForUser(s, list) {
  const [summary, reason] = summarize(s, list?.retrying ?? 0);
  const { jobs = { queued: 0, leased: 0 } } = s.all_kinds ?? {};
  const allOpen = s.queued + s.leased + jobs.queued + jobs.leased;
  if (state.you.role !== "client" || allOpen === 0 || isPaused(s)) return { summary, reason };

  const isShared = s.clients.with_open_jobs > 1 || allOpen > s.clients.own_open_jobs; // an operator's jobs have no owner
  if (s.forecast.state === "split") return { summary, reason: isShared ? "All clients: " + reason : reason };

  const listsNone = list && !list.more && list.kinds.every((k) => k.totals.queued + k.totals.leased === 0);
  const hasNone = s.clients.own_open_jobs === 0 || isShared && listsNone; // own_open_jobs counts schedules too
  if (hasNone) return { summary: "You have no open jobs", reason: `All clients: ${summary}.`, isUnaffected: true };

  const mayBeStalled = (k) => k.kind === "sha512" ? k.totals.queued + k.totals.leased > 0 : k.unserved > 0;
  const isOthersStall = s.forecast.state === "stalled" && isShared && list && !list.more && !list.kinds.some(mayBeStalled);
  if (isOthersStall) {
    const open = list.kinds.reduce((n, k) => n + k.totals.queued + k.totals.leased, 0);
    return { summary: "You have " + plural(open, "open job"), reason: `All clients: ${summary}.`, isUnaffected: true };
  }
  return { summary: isShared ? "All clients: " + summary : summary, reason };
}

/** Announces the headline to screen readers, but only when its topic changes. */
function Announcement({ headline, topic }) {
  const [text, setText] = useState("");
  useEffect(() => { setText(headline); }, [topic]);
  return html`<p class="hidden" id="forecast-live" aria-live="polite">${text}</p>`;
}

/** Reports whether the forecast is about a pause. */
export const isPaused = (s) => s?.pauses && s.forecast.paused;

/** A line below the headline. */
const Warning = ({ children }) => html`<p class="say"><span class="warn" aria-hidden="true">▲</span> ${children}</p>`;

/** Describes a pause. That of a kind has its own button. */
function PauseLine({ p }) {
  const subject = p.kind ? html`<a href=${kindURL(p.kind)}>${p.kind}</a>` : "The queue";
  return html`<${Warning}>${subject} has been paused since ${when(p.at)}${p.by && [" by ", text(p.by)]}${p.reason && [": ", text(p.reason)]}. ${p.kind && html`<${Pause} kind=${p.kind} />`}<//>`;
}

/** Names the kinds with the most retrying jobs, and counts the other such jobs. */
function Retrying({ kinds, total }) {
  const named = kinds.filter((k) => k.retrying).sort((a, b) => b.retrying - a.retrying).slice(0, 2);
  const others = named.reduce((n, k) => n - k.retrying, total);
  return html`${named.map((k) => html`<${Warning}>${k.kind}: <a href=${jobsURL({ kind: k.kind, state: "retrying" })}>${describeRetrying(k)}</a>.<//>`)}
    ${others > 0 && html`<${Warning}>${named.length ? "Other" : "Smaller"} kinds: <a href=${jobsURL({ state: "retrying" })}>${plural(others, "job")} retrying</a>.<//>`}`;
}

/** Links to the page that says how to get a missing worker, if one is missing. */
function WorkerHelp({ s, unserved }) {
  const link = (url, word) => location.hash !== url && html`<a class="button primary" href=${url}>${word}</a>`;
  if (s?.forecast.launches_paused) return link("#/machines", "See the fleet");
  if (unserved.length) return link("#/kinds", "Start a worker");
  const needsHashWorker = s?.forecast.state === "stalled" && s.queued > 0 && !s.Workers && !isPaused(s);
  return needsHashWorker && link("#/machines", "Start a worker");
}

/** list is from useKinds. */
function Forecast({ s, list }) {
  const { kinds = [], retrying = 0 } = list ?? {};
  const f = s?.forecast;
  const unserved = kinds.filter(hasNoWorker);
  const names = abridgeList(unserved.map((k) => k.kind), 6);
  const schedules = (s?.failing_schedules ?? []).map((schedule) => schedule.name).filter(Boolean); // other clients' schedules have no name
  const failing = schedules.length > 0 && plural(schedules.length, "schedule") + " failing";
  const { summary, reason, isUnaffected } = s ? summarizeForUser(s, list) : { summary: "Connecting" };
  const headline = [summary, failing].filter(Boolean).join("; ") + ".";
  const own = isUnaffected ? styles.idle : styles[isPaused(s) ? "holding" : f?.state] ?? styles.measuring;
  const hasWarning = retrying > 0 || failing || unserved.length > 0 || s?.pauses?.length > 0;
  const [mark, level] = hasWarning && own[1] !== "bad" ? styles.holding : own;
  return html`<section class=${"card forecast split live " + level} id="forecast" data-state=${f?.state ?? "none"} aria-labelledby="forecast-text">
    <div><p class="sentence"><span aria-hidden="true">${mark}</span> <strong id="forecast-text">${message(headline)}</strong></p>
    <p class="reason" id="forecast-reason">${message(reason)}</p>
    ${s?.pauses?.map((p) => (p.kind || !isPaused(s)) && html`<${PauseLine} p=${p} />`)}
    ${names && html`<${Warning}>${unserved.some((k) => k.workers.length) ? "No present worker may take some jobs of" : "No worker offers"} <strong>${names}</strong>.<//>`}
    <${Retrying} kinds=${kinds} total=${retrying} />
    <${UnansweredLink} delayed=${s?.all_kinds?.delayed} />
    ${failing && html`<${Warning}><a href="#/kinds">${failing}</a>: ${text(abridgeList(schedules, 3))}.<//>`}
    <${Announcement} headline=${s ? headline : ""} topic=${f?.state + level} /></div>
    <div class="group">${!isUnaffected && html`<${WorkerHelp} s=${s} unserved=${unserved} />`}<${Pause} /></div>
  </section>`;
}

/** The forecast of a page that does not load the kinds itself. */
export function PolledForecast({ s }) {
  const [list] = useKinds(4);
  return html`<${Forecast} s=${s} list=${list} />`;
}

/** Lists the problems that need an operator's attention. */
export function Trouble({ s }) {
  if (!s?.problems?.length) return null;
  const workersOf = (p) => p.code === "set_aside" && s.all_kinds.set_aside_names || [];
  const link = (name) => html` <a href=${workerURL(name)}>See ${text(name)}</a>`;
  return html`<section class="card bad" id="trouble" aria-label="Problems">${s.problems.map((p) => html`<p><span aria-hidden="true">■</span> ${plain(p.text)} ${message(p.advice)}${workersOf(p).map(link)}</p>`)}</section>`;
}

/** How long ended jobs are kept: a range, if they may be deleted early. */
function describeRetention(s) {
  const least = s.min_retention_seconds < s.retention_seconds ? about(s.min_retention_seconds) + " to " : "";
  return "kept " + least + about(s.retention_seconds);
}

/** Sums hash jobs and program jobs. Operators get tiles from the same snapshot as the forecast; clients count their own jobs. */
const totalsOf = (s) => Object.fromEntries(["queued", "leased", "completed", "failed", "cancelled"].map((key) => [key, (s.kinds ?? []).reduce((n, k) => n + k[key], s[key])]));

/** Describes the queued jobs. With delayed jobs among them, the first submission says nothing about the longest wait. */
function describeQueued(s, oldest, delayed) {
  const dueSince = (j) => j.run_at && seconds(j.run_at) > seconds(j.created_at) ? j.run_at : j.created_at;
  const isListed = !delayed && oldest && !oldest.delayed;
  const since = isListed ? dueSince(oldest) : state.you.role === "operator" && s.oldest_queued_at;
  return [since && "oldest " + age(seconds(s.now) - seconds(since)), delayed && count(delayed) + " delayed"].filter(Boolean).join(", ");
}

/** list is from useKinds. */
function Tiles({ s, t, oldest, list }) {
  const { kinds = [], retrying = 0 } = list ?? {};
  const delayed = kinds.reduce((n, k) => n + (k.delayed ?? 0), 0); // read at another moment than t, so it may exceed t.queued
  const hasPrograms = kinds.some((k) => k.kind !== "sha512");
  const tile = (name, href, value, sub, warn) => html`<${Tile} name=${name} href=${href} value=${value} note=${sub} warn=${warn} />`;
  const jobs = (name, state, sub, warn) => tile(name, jobsURL({ state }), t ? count(t[state]) + (t.at_least ? "+" : "") : "–", s && t && sub(), warn);
  const f = s?.fleet;
  return html`<nav class="card tiles live" aria-label="Jobs by state">
    ${jobs("Queued", "queued", () => t.queued ? describeQueued(s, oldest, Math.min(delayed, t.queued)) : "none")}
    ${jobs("Running", "leased", () => s.private ? t.leased ? "" : "none" : describeWorkers(s))}
    ${hasPrograms && tile("Retrying", jobsURL({ state: "retrying" }), count(retrying), retrying ? "▲ see why" : "none", retrying)}
    ${jobs("Failed", "failed", () => t.failed ? "▲ see why" : "none", t?.failed)}
    ${jobs("Completed", "completed", () => t.cancelled ? count(t.cancelled) + " cancelled" : describeRetention(s))}
    ${f?.kind === "ec2" && (!instanceCount(f) || f.price_per_hour != null) && tile("Cost now", "#/machines", instanceCount(f) ? perHour(f.price_per_hour) : "$0", `today ${f.spent_unknown ? "over " : ""}${money(f.spent_today ?? 0)}, list price`)}
  </nav>`;
}

function Summary({ s }) {
  const [mark, level, word] = session(s.peer), f = s.fleet;
  return html`<${Card} id="machines" title="Machines" aside=${html`<a href="#/machines">All machines</a>`}><p class="live">
    ${s.private ? "Runs use this machine and their ssh or Slurm hosts." : s.peer.session === "none" ? `Node ${s.node} has no peer.` : html`<span class=${level}>${mark} ${s.peer.session === "sync" ? `Nodes ${s.node} and ${s.peer.node} are` : `Peer ${s.peer.node ?? ""}`.trim() + ":"} ${word}.</span>`} ${!s.private && `${s.all_kinds?.program_workers ? "Seen in the last minute" : "Connected"}: ${describeWorkers(s)}.`}${f.kind !== "none" && ` The fleet may run ${plural(f.max, "worker")}.`}</p><//>`;
}

/** Reports whether the node serves an application: it has no hash jobs, and a kind that is used outside runs.
 * runList has only the latest runs. If there are more, a kind also needs a worker to count. */
function servesApplication(kinds, runList) {
  if (kinds.some((k) => k.kind === "sha512")) return false;
  const inRuns = new Set(runList.runs.flatMap((r) => r.kinds));
  const outside = kinds.filter((k) => !inRuns.has(k.kind));
  return outside.some((k) => !runList.more || k.workers.length > 0);
}

/** Returns the first page of the queued jobs, the oldest of them, and any error. */
function useQueued() {
  const path = "v1/jobs?state=queued&order=oldest&limit=";
  const [first, error] = useData(path + 1);
  // Running jobs are dropped from a page, and they are usually the oldest. An operator's status has the age too.
  const needsMore = first?.more && !first.jobs.length && state.you.role !== "operator";
  const [longer] = useData(needsMore && path + 500, 5);
  return [first, first?.jobs[0] ?? longer?.jobs[0], error];
}

export function Overview({ s }) {
  const [queued, oldest, error] = useQueued();
  const [kindList] = useKinds(4), kinds = kindList?.kinds ?? [];
  const [runList] = useData("v1/runs?limit=5");
  const failed = queued?.totals.failed;
  const runs = (isPrivate() || runList?.runs.length > 0) && html`<${Runs} kinds=${kinds} />`;
  const failures = failed > 0 && html`<${Failures} jobs=${failed} brief />`;
  const machines = s && html`<${Summary} s=${s} />`;
  const head = html`<${Forecast} s=${s} list=${kindList} /><${Trouble} s=${s} /><${Problem} error=${error} />
    <${Tiles} s=${s} t=${s && state.you.role === "operator" ? totalsOf(s) : queued?.totals} oldest=${oldest} list=${kindList} />`;
  if (isPrivate()) return html`${head}${runs}${failures}${machines}`;

  // The layout depends on both lists. The form has the same position in the tree in every layout, so it keeps its state.
  const isLoaded = Boolean(kindList && runList);
  const isApplication = isLoaded && servesApplication(kinds, runList);
  const kindsCard = isLoaded && html`<${KindList} list=${kindList} most=${6} />`;
  const submit = isLoaded && html`<${Submit} s=${s} offered=${kinds.find((k) => k.workers.length)?.kind} isFolded=${isApplication} />`;
  const retrying = kindList?.retrying > 0 && html`<${Failures} state="retrying" jobs=${kindList.retrying} brief />`;
  const schedules = html`<${Schedules} />`;
  let page;
  if (isApplication) {
    page = { top: html`${kindsCard}<div class="pairs even">${failures}${retrying}</div>${schedules}`, left: runs, bottom: machines };
  } else if (runs) {
    page = { left: runs, right: failures, belowForm: machines, bottom: html`${kindsCard}${schedules}` };
  } else {
    page = { top: kindsCard, left: failures, belowForm: failures && machines, bottom: html`${schedules}${!failures && machines}` };
  }
  return html`${head}${page.top}
    <div class=${isApplication ? "column" : "grid fill"}>
      <div class="column">${page.left}<${Chart} s=${s} /></div>
      <div class="column">${page.right}${submit}${page.belowForm}</div>
    </div>
    <${MyJobs} />${page.bottom}`;
}
