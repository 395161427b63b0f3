// The list of kinds, and the parts of it that a kind's own page repeats.
import { html } from "./lib/preact-htm.js";
import { about, abridgeList, count, lasted, money, plural, shortID, when } from "./format.js";
import { isPrivate, state } from "./store.js";
import { jobsURL, kindURL, query, useData } from "./data.js";
import { EndSnooze, Pause, pauseOf } from "./actions.js";
import { Schedules } from "./schedules.js";
import { Badge, base, Card, curl, Line, Problem, quote, Scroll, stateWord, text, WorkerRow } from "./parts.js";

/** Reports whether no worker could help: a private node has none, and a node that waits for its peer refuses them. */
const takesNoWorkers = () => isPrivate() || state.status?.peer.awaited;

/** Reports whether the fleet is bringing a worker for a kind. A client's status has no kinds, but its forecast covers them all. */
function isStarting(k) {
  const s = state.status;
  return s?.kinds ? s.kinds.some(({ kind, starting }) => starting && kind === k.kind) : s?.forecast.state === "starting";
}

/** Reports whether the status has unserved jobs of a kind, or for a client of any kind. */
function isUnserved(k) {
  const s = state.status;
  const counts = s?.kinds ? s.kinds.find(({ kind }) => kind === k.kind) : s?.all_kinds;
  return counts?.unserved > 0;
}

/**
 * Reports whether a kind has due program jobs that no worker may lease, and none is coming. k is polled, so the status
 * must agree: it stops saying that a worker is coming as soon as one has come.
 */
export const hasNoWorker = (k) => !takesNoWorkers() && k.unserved > 0 && !k.paused && isUnserved(k) && !isStarting(k);

/** The measures of a kind's need for attention, most urgent first. Activity has only three levels, so that rows seldom move. */
const measures = [
  (k) => Number(hasNoWorker(k)),
  (k) => k.totals.failed + (k.retrying ?? 0) + (k.overdue ?? 0),
  (k) => k.totals.leased ? 2 : Number(k.totals.queued > (k.delayed ?? 0)),
];

const byAttention = (a, b) => measures.reduce((order, measure) => order || measure(b) - measure(a), 0);

/** Returns n of the sorted kinds. The measures take turns to choose, so that many old failures cannot hide a running kind. */
function selectKinds(kinds, n) {
  const rankings = measures.map((measure) => kinds.filter(measure).sort((a, b) => measure(b) - measure(a)));
  const turns = kinds.slice(0, n).flatMap((_, i) => rankings.flatMap((ranking) => ranking[i] ?? []));
  return [...new Set([...turns, ...kinds])].slice(0, n).sort((a, b) => kinds.indexOf(a) - kinds.indexOf(b));
}

/** Is useData for GET /v1/kinds, sorted by attention. The route omits small kinds, so an operator's status fills in those that need it. */
export function useKinds(interval) {
  const limit = 200;
  const [list, error] = useData("v1/kinds" + query({ limit }), interval);
  if (!list) return [list, error];
  const listed = new Set(list.kinds.map((k) => k.kind));
  const omitted = (list.more && state.status?.kinds || []).filter((k) => !listed.has(k.kind))
    .map((k) => ({ ...k, totals: k, workers: k.worker_names ?? [], run_seconds: [], paused: pauseOf(k.kind) ?? pauseOf() }))
    .filter((k) => measures.some((measure) => measure(k)));
  // The counts come from the same snapshot as the headline and the tiles, if it has them.
  const snapshot = new Map(state.status?.kinds?.map((k) => [k.kind, { totals: k, delayed: k.delayed }]));
  if (state.status && state.you.role === "operator") snapshot.set("sha512", { totals: state.status }); // of all clients
  const kinds = [...list.kinds.map((k) => ({ ...k, ...snapshot.get(k.kind) })), ...selectKinds(omitted, limit)];
  return [{ ...list, kinds: kinds.sort(byAttention) }, error];
}

export function describeLimit(limit) {
  const parts = [limit?.concurrency && count(limit.concurrency) + " at once", limit?.per_label && count(limit.per_label) + " per label", limit?.rate];
  return parts.filter(Boolean).join(" and ");
}

/** Describes the jobs of a kind that wait for a retry. */
export const describeRetrying = (k) => `${plural(k.retrying, "job")} retrying after ${plural(k.failed_attempts ?? 0, "failed attempt")}`;

/** Returns the look and the word of a kind's badge, and the reason. */
function statusOf(k) {
  const t = k.totals, pause = pauseOf(k.kind) ?? pauseOf();
  if (k.paused || pause) return [["▲", "warn"], "paused", [pause?.by, pause?.reason].filter(Boolean).join(": ")];
  if (hasNoWorker(k)) return [["▲", "warn"], "no worker"];
  if (k.unserved && isStarting(k)) return [["○", "soft"], "starting"];
  if (k.snooze) return [["▲", "warn"], "snoozed"];
  if (k.overdue && k.overdue >= t.leased) return [["▲", "warn"], "overdue"];
  if (t.queued + t.leased === (k.delayed ?? 0)) return k.retrying ? [["▲", "warn"], "retrying"] : [["○", "soft"], "idle"];
  if (takesNoWorkers() && !k.workers.length) return [["○", "soft"], "waiting"];
  const left = (state.status?.kinds?.find(({ kind }) => kind === k.kind) ?? k).left_seconds; // the headline's figure; a client's status has no kinds
  return [["▶", "busy"], "active", left >= 5 && about(left) + " left"];
}

export function KindStatus({ k }) {
  const [look, word, reason] = statusOf(k), limit = describeLimit(k.limit);
  const notes = [
    reason,
    k.workers.length && !isPrivate() && plural(k.workers.length, "worker"),
    k.delayed && count(k.delayed) + " delayed" + (k.retrying ? ` (${describeRetrying(k)})` : ""),
    k.blocked && count(k.blocked) + " blocked",
    k.overdue && count(k.overdue) + " overdue",
    limit && "limited to " + limit,
    k.cost && money(k.cost * 1000) + " for 1,000 jobs",
  ];
  return html`<p class="sub status"><${Badge} look=${look} word=${word} /> ${text(notes.filter(Boolean).join(", "))}</p>`;
}

/** Says what to do about a kind whose jobs no worker may lease. It offers no command, since only the user knows the program. */
export function NoWorker({ k }) {
  if (!hasNoWorker(k)) return null;
  const fleet = state.status?.fleet;
  if (fleet?.paused && (k.program || fleet.programs?.kinds.some(({ kind }) => kind === k.kind))) {
    return html`<div class="alone"><p><strong>Launches are paused,</strong> so <a href="#/machines">the fleet</a> starts no worker for ${k.kind}.</p></div>`;
  }
  if (k.workers.length) {
    return html`<div class="alone"><p><strong>No present worker may take ${plural(k.unserved, k.kind + " job")}.</strong> The page of a <a href=${jobsURL({ kind: k.kind, state: "queued" })}>queued job</a> says why.</p></div>`;
  }
  return html`<div class="alone"><p><strong>No worker offers ${k.kind}.</strong> Start <a href="docs/clients#workers">your application's worker</a>,
    or a worker that runs <a href="docs/workers#offer-a-command-over-http">a command of your choice</a> for each job.</p></div>`;
}

/** Says why due jobs of a kind cannot start: another job has snoozed the kind, or their labels are at the limit. */
export function Blocked({ k }) {
  if (k.snooze) {
    const { job, worker, until } = k.snooze;
    return html`<div class="alone" id="blocked"><p><strong>Snoozed until ${when(until, true)}</strong> by <a href=${"#/job/" + job} title=${job}>job ${shortID(job)}</a>
      ${worker && html` on worker <code>${text(worker)}</code>`}. Its client's other ${k.kind} jobs keep their places, and use no attempts.</p><${EndSnooze} kind=${k.kind} /></div>`;
  }
  if (!k.blocked || !k.limit?.per_label) return null;
  return html`<p class="hint" id="blocked">${plural(k.blocked, "job")} cannot start: at most ${count(k.limit.per_label)} of each label may run at once.</p>`;
}

/** Links to the unanswered jobs of a kind or of all, if any job is snoozed. Their number would be too costly to poll. */
export function UnansweredLink({ kind, delayed }) {
  const [snoozed] = useData(delayed > 0 && "v1/jobs" + query({ kind, state: "snoozed", limit: 1 }), 10);
  if (!snoozed?.jobs.length && !snoozed?.more) return null;
  return html`<p class="say">Some jobs are snoozed. <a href=${jobsURL({ state: "unanswered", kind })}>See which wait for an answer</a></p>`;
}

/** Lets a line break between the words of a kind's name. */
export const breakable = (name) => name.split(/(?<=[._])/).map((word) => html`${word}<wbr />`);

function Kind({ k, isBrief }) {
  const median = k.run_seconds[Math.ceil(k.run_seconds.length / 2) - 1];
  const duration = median < 60 ? lasted : about; // "1 min 30 s" is too wide
  const lookOf = (jobState) => !k.totals[jobState] ? "zero" : jobState === "failed" ? "bad" : null;
  const figure = (jobState) => html`<a href=${jobsURL({ kind: k.kind, state: jobState })} class=${lookOf(jobState)}>
    <b>${count(k.totals[jobState])}</b> <span class="sub">${stateWord(jobState)}</span></a>`;
  return html`<li><div><h3><a class="name" href=${kindURL(k.kind)}>${breakable(k.program ?? k.kind)}</a></h3><${KindStatus} k=${k} /></div>
    <div class="counts">${["queued", "leased", "failed", "completed"].map(figure)}
      <p>${median !== undefined && html`<b>${duration(median)}</b> <span class="sub" title="The median duration of the latest 50 jobs">median</span>`}</p></div>
    <div class="acts"><${Pause} kind=${k.kind} /></div>
    ${!isBrief && html`<${NoWorker} k=${k} />`}</li>`;
}

function NoKinds() {
  if (isPrivate()) return html`<p class="empty">None yet. A kind is the name of the program that a job runs.</p>`;
  const s = state.status;
  const hasJobs = [s, s?.all_kinds?.jobs].some((t) => t && t.queued + t.leased + t.completed > 0);
  if (hasJobs && state.you.role === "operator") return null; // the list is older than the tiles
  return html`<div class="alone"><p><strong>No jobs yet.</strong> A kind names a type of job, and appears here with its first job. Read <a href="docs/applications">how an application uses kinds</a>, or submit one now:</p>
    <${Line} text=${`${curl()} --json '{"name":"Ann"}' ${quote(`${base}/v1/kinds/greet/jobs`)}`} what="the command that submits a job" /></div>`;
}

/** list is from useKinds. The overview sets most, the number of kinds to show. */
export function KindList({ list, error, most }) {
  const kinds = list?.kinds ?? [];
  const shown = most ? selectKinds(kinds, most) : kinds;
  return html`<${Card} id="kinds" title="Kinds" aside=${kinds.length > most && html`<a href="#/kinds">All ${!list.more && kinds.length} kinds</a>`}><${Problem} error=${error} />
    <ul class="rows kinds live">${shown.map((k) => html`<${Kind} key=${k.kind} k=${k} isBrief=${most} />`)}</ul>
    ${list && !kinds.length && html`<${NoKinds} />`}
    ${list?.more && !most && html`<p class="hint">Some small kinds are not listed.</p>`}
  <//>`;
}

/** A worker and its kinds. A link to a worker of the fleet leads to its row in that table instead. */
function Offer({ name, kinds }) {
  const isInFleet = state.status?.fleet.instances.some((i) => i.id === name);
  const isSetAside = state.status?.all_kinds?.set_aside_names?.includes(name);
  const offered = kinds.filter((k) => k.workers.includes(name)).map((k) => k.kind);
  return html`<${isInFleet ? "tr" : WorkerRow} name=${isInFleet ? null : name}>
    <th scope="row"><code>${text(name)}</code> ${isSetAside && html`<${Badge} look=${["■", "bad"]} word="set aside" />`}</th><td>${abridgeList(offered, 6)}</td><//>`;
}

export function Offers({ kinds }) {
  const workers = [...new Set(kinds.flatMap((k) => k.workers))].sort();
  const unlisted = (state.status?.all_kinds?.program_workers ?? 0) - workers.length;
  return (workers.length > 0 || unlisted > 0) && !isPrivate() && html`<${Card} id="offers" title="Program workers of the last minute">${workers.length > 0 && html`<${Scroll} label="Table of workers and kinds" tall>
    <table class="wrap"><caption class="hidden">Workers and their kinds</caption><thead><tr><th scope="col">Worker</th><th scope="col">Kinds</th></tr></thead>
      <tbody>${workers.map((w) => html`<${Offer} key=${w} name=${w} kinds=${kinds} />`)}</tbody></table><//>`}
    ${unlisted > 0 && html`<p class="hint">Not listed: ${plural(unlisted, "worker")} for kinds of which you have no jobs.</p>`}<//>`;
}

export function Kinds() {
  const [list, error] = useKinds();
  const isFailing = state.status?.failing_schedules?.some((schedule) => schedule.name); // many kinds would hide it
  const schedules = html`<${Schedules} />`;
  return html`${isFailing && schedules}<${KindList} list=${list} error=${error} />${!isFailing && schedules}<${Offers} kinds=${list?.kinds ?? []} />`;
}
