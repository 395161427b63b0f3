// @ts-check
// The page of one kind: its charts, its open jobs, its workers and its limits.
import { html, useState } from "./lib/preact-htm.js";
import { count, fromNow, lasted, plain, plural, when } from "./format.js";
import { call, isPrivate, state } from "./store.js";
import { jobsURL, query, refresh, useData } from "./data.js";
import { beginRequest, notify, Pause } from "./actions.js";
import { Charts } from "./activity.js";
import { Chart } from "./chart.js";
import { Failures } from "./failures.js";
import { Blocked, breakable, describeLimit, KindStatus, NoWorker, UnansweredLink } from "./kinds.js";
import { Card, Choice, errorText, InputPreview, jobTitle, Problem, text, Tile } from "./parts.js";
import { Schedules } from "./schedules.js";

/**
 * @typedef {import("./activity.js").DelayedJob} DelayedJob
 * @typedef {{default_retries?: number, default_max_backoff?: string, default_timeout?: number}} Defaults
 * @typedef {{concurrency?: number, per_label?: number, rate?: string, fair?: boolean} & Defaults} Limit
 * @typedef {{queued: number, leased: number, failed: number, completed: number, cancelled: number}} Totals
 * @typedef {{kind: string, program?: string, totals: Totals, workers: string[], delayed?: number, retrying?: number, overdue?: number, limit?: Limit}} Kind
 * @typedef {{job: {id: string}, when: string, note?: unknown}} Row
 */

/** The kind of hash jobs, which have neither attempts nor limits. */
const hashKind = "sha512";
/** The length of the lists of jobs, as in GET /v1/kinds/{kind}/activity. */
const listed = 10;

/** @param {{k: Kind}} props */
function Tiles({ k }) {
  const t = k.totals;
  /** @param {string} jobState */
  const href = (jobState) => jobsURL({ kind: k.kind, state: jobState });
  return html`<nav class="card tiles live" aria-label="Jobs by state">
    <${Tile} name="Queued" href=${href("queued")} value=${count(t.queued)} note=${k.delayed && count(k.delayed) + " delayed"} />
    <${Tile} name="Running" href=${href("leased")} value=${count(t.leased)} note=${k.overdue && count(k.overdue) + " overdue"} warn />
    ${k.kind !== hashKind && html`<${Tile} name="Retrying" href=${href("retrying")} value=${count(k.retrying ?? 0)} note=${k.retrying && "▲ see why"} warn />`}
    <${Tile} name="Failed" href=${href("failed")} value=${count(t.failed)} note=${t.failed && "▲ see why"} warn />
    <${Tile} name="Completed" href=${href("completed")} value=${count(t.completed)} note=${t.cancelled && count(t.cancelled) + " cancelled"} />
  </nav>`;
}

/** @param {{id: string, title: string, rows?: Row[], all: string}} props */
function JobList({ id, title, rows, all }) {
  const shown = rows?.length === listed ? `the first ${listed}` : plural(rows?.length ?? 0, "job");
  const size = rows?.length ? html`<a href=${all}>${shown}</a>` : rows && "none";
  return html`<div class="part" id=${id}><h3>${title} <span class="sub">${size}</span></h3>
    <ul class="rows brief live">${rows?.map(({ job, note, when: time }) => html`<li key=${job.id}>
      <a class="name clip tail" href=${"#/job/" + job.id} title=${job.id}>${text(jobTitle(job))}</a>
      <span class="sub clip">${note} <${InputPreview} j=${job} /></span>
      <span class="sub nowrap">${time}</span>
    </li>`)}</ul>
  </div>`;
}

/**
 * @param {DelayedJob} j
 * @returns {Row}
 */
function delayedRow(j) {
  if (!j.run_at) return { job: j, when: "", note: ["group ", text(j.group)] };
  return { job: j, when: fromNow(j.run_at), note: j.error ? errorText(j.error) : "at " + when(j.run_at, true) };
}

/**
 * @param {{id: string, name?: string, run_seconds?: number, worker?: string}} j
 * @returns {Row}
 */
function runningRow(j) {
  return { job: j, when: "for " + lasted(j.run_seconds ?? 0), note: j.worker && !isPrivate() && ["on ", text(j.worker)] };
}

/** @param {{kind: string, activity?: import("./activity.js").Activity}} props */
function OpenJobs({ kind, activity }) {
  const [running] = useData("v1/jobs" + query({ kind, state: "leased", order: "oldest", limit: listed }));
  const retryState = activity?.retrying.some((j) => j.error) ? "retrying" : "snoozed";
  return html`<${Card} id="open" title="Open jobs">
    <${JobList} id="running" title="Running" rows=${running?.jobs.map(runningRow)} all=${jobsURL({ kind, state: "leased" })} />
    <${JobList} id="retrying" title="Retrying or snoozed" rows=${activity?.retrying.map(delayedRow)} all=${jobsURL({ kind, state: retryState })} />
    <${JobList} id="scheduled" title="Scheduled" rows=${activity?.scheduled.map(delayedRow)} all=${jobsURL({ kind, state: "scheduled" })} />
    ${Boolean(activity?.held.length) && html`<${JobList} id="held" title="Held by their group" rows=${activity?.held.map(delayedRow)} all=${jobsURL({ kind, state: "held" })} />`}
  <//>`;
}

/** @type {{name: keyof Defaults, label: string, unset: string, unit: string}[]} */
const defaultFields = [
  { name: "default_retries", label: "Default retries", unset: "2", unit: "" },
  { name: "default_max_backoff", label: "Default max backoff", unset: "1m", unit: "" },
  { name: "default_timeout", label: "Default timeout", unset: "none", unit: "s" },
];

/** @param {Defaults} limit */
function defaultTexts(limit) {
  return Object.fromEntries(defaultFields.map(({ name, unit }) => [name, name in limit ? limit[name] + unit : ""]));
}

/**
 * Returns the members that change a kind's defaults. It omits the unchanged ones, so as not to overwrite another operator's change.
 * @param {Defaults} limit
 * @param {Record<string, string>} texts
 */
function changedDefaults(limit, texts) {
  const old = defaultTexts(limit);
  const changed = Object.entries(texts).filter(([name, typed]) => typed.trim() !== old[name]);
  return Object.fromEntries(changed.map(([name, typed]) => [name, /^\s*\d+\s*$/.test(typed) ? Number(typed) : typed.trim() || null]));
}

/**
 * Returns the members of wanted that differ from the kind's limit, so as not to overwrite another operator's change.
 * @param {Record<string, unknown>} limit
 * @param {Record<string, unknown>} wanted
 */
function changedLimits(limit, wanted) {
  const changed = Object.entries(wanted).filter(([name, value]) => (value || null) !== (limit[name] || null));
  return Object.fromEntries(changed);
}

/** @param {{url: string, limit: Limit}} props */
function LimitForm({ url, limit }) {
  const [concurrency, setConcurrency] = useState(String(limit.concurrency || ""));
  const [perLabel, setPerLabel] = useState(String(limit.per_label || ""));
  const [rate, setRate] = useState(limit.rate ?? "");
  const [fair, setFair] = useState(Boolean(limit.fair));
  const [defaults, setDefaults] = useState(defaultTexts(limit));
  const [error, setError] = useState("");
  /** @param {Event} e */
  const save = async (e) => {
    e.preventDefault();
    const isLatest = beginRequest();
    const invalid = [concurrency, perLabel].find((typed) => !/^\d*$/.test(typed.trim()));
    if (invalid) {
      setError(`Invalid number of jobs "${invalid}"; give a whole number, or nothing for no limit.`);
      return;
    }

    const wanted = { concurrency: Number(concurrency), per_label: Number(perLabel), rate: rate.trim(), fair };
    const changes = changedDefaults(limit, defaults);
    try {
      await call("PATCH", url, { ...changedLimits(limit, wanted), ...changes });
    } catch (refusal) {
      if (isLatest()) setError(refusal instanceof Error ? refusal.message : String(refusal));
      return;
    }
    if (!isLatest()) return;

    setError("");
    if (Object.keys(changes).length > 0) notify("The limit and the defaults are saved.");
    else notify(Object.values(wanted).some(Boolean) ? "The limit is saved." : "The limit is removed.");
    refresh();
  };
  /** @param {(value: string) => void} set */
  const onInput = (set) => (/** @type {{target: HTMLInputElement}} */ e) => set(e.target.value);
  return html`<form class="limits" onSubmit=${save}>
    <div><label for="concurrency">Jobs at once</label>
      <input type="text" id="concurrency" inputmode="numeric" placeholder="no limit" autocomplete="off" value=${concurrency} onInput=${onInput(setConcurrency)} /></div>
    <div><label for="per_label">Jobs per label</label>
      <input type="text" id="per_label" inputmode="numeric" placeholder="no limit" autocomplete="off" value=${perLabel} onInput=${onInput(setPerLabel)} /></div>
    <div><label for="rate">Starts per period</label>
      <input type="text" id="rate" placeholder="no limit" autocomplete="off" aria-describedby="rate-hint" value=${rate} onInput=${onInput(setRate)} /></div>
    ${defaultFields.map(({ name, label, unset }) => html`<div><label for=${name}>${label}</label>
      <input type="text" id=${name} placeholder=${unset} autocomplete="off" value=${defaults[name]} onInput=${onInput((typed) => setDefaults({ ...defaults, [name]: typed }))} /></div>`)}
    <label for="fair"><input type="checkbox" id="fair" checked=${fair || Number(perLabel) > 0} disabled=${Number(perLabel) > 0} onChange=${() => setFair(!fair)} /> Fair: jobs with different labels take turns</label>
    <button type="submit" class="primary">Save</button>
  </form>
  <p class="hint" id="rate-hint">Write a rate as 100/1m or 5/s. Limits hold over all workers and both nodes. Defaults apply to new jobs that omit the option.</p>
  <${Problem} error=${error} />`;
}

/** @param {{k: Kind}} props */
function Limits({ k }) {
  const url = `v1/kinds/${encodeURIComponent(k.kind)}/limit`;
  const [own, error] = useData(url, 5);
  const isOperator = state.you.role === "operator";
  const limit = describeLimit(k.limit ?? own);
  const isFair = Boolean(own?.fair || own?.per_label);
  const summary = [limit, isFair && "fair"].filter(Boolean).join(", ");
  const texts = defaultTexts(own ?? {});
  const defaults = defaultFields.filter(({ name }) => texts[name]).map(({ name, label }) => `${label}: ${texts[name]}. `);
  return html`<${Card} id="limits" title="Limits" aside=${isOperator && html`<span class="sub">${summary ? "now " + summary : "none now"}</span>`}>
    <${Problem} error=${error} />
    ${isOperator && own && html`<${LimitForm} key=${JSON.stringify(own)} url=${url} limit=${own} />`}
    ${!isOperator && html`<p class="empty">${limit ? `Limited to ${limit}.` : "None."} ${isFair && "Labels take turns. "}${defaults}An operator sets the limits.</p>`}
  <//>`;
}

/** @param {{k: Kind}} props */
function Workers({ k }) {
  return html`<${Card} id="kind-workers" title="Workers" aside=${k.workers.length > 0 && html`<span class="sub">${plural(k.workers.length, "worker")}</span>`}>
    <ul class="chips live">${k.workers.map((name) => html`<li><code>${text(name)}</code></li>`)}</ul>
    ${k.workers.length === 0 && html`<p class="empty">No worker asks for this kind now. <a href="docs/workers">How to start one</a></p>`}
  <//>`;
}

/** @param {{k: Kind}} props */
function ProgramKind({ k }) {
  const [span, setSpan] = useState("1h");
  const [activity, error] = useData(`v1/kinds/${encodeURIComponent(k.kind)}/activity?span=${span}`, 5);
  return html`<div class="head bare">
      <p class="sub">${span === "1h" ? "The last hour" : "The last 24 hours"}${activity?.sampled && ", estimated from a sample of the jobs"}</p>
      <${Choice} label="Time shown" value=${span} set=${setSpan} of=${[["1h", "1 h"], ["24h", "24 h"]]} />
    </div>
    <${Problem} error=${error} />
    ${activity && html`<${Charts} activity=${activity} />`}
    <div class="grid">
      <${OpenJobs} kind=${k.kind} activity=${activity} />
      <div class="column">
        ${k.totals.failed > 0 && html`<${Failures} filter=${{ kind: k.kind }} jobs=${k.totals.failed} />`}
        ${Boolean(k.retrying) && html`<${Failures} filter=${{ kind: k.kind }} state="retrying" jobs=${k.retrying} />`}
        ${!isPrivate() && html`<${Workers} k=${k} /><${Limits} k=${k} />`}
      </div>
    </div>
    <${Schedules} kind=${k.kind} />`;
}

/**
 * Replaces ProgramKind for the kinds . and .., which a browser removes from a path even if they are escaped.
 * @param {{k: Kind}} props
 */
function DotKind({ k }) {
  return html`<p class="hint" id="dot-kind">A browser cannot request the charts or limits of a kind with this name.
      Use <code>workmanager queue limit --kind ${k.kind}</code>, or see <a href=${jobsURL({ kind: k.kind })}>its jobs</a>.</p>
    ${!isPrivate() && html`<${Workers} k=${k} />`}
    <${Schedules} kind=${k.kind} />`;
}

/** @param {{kind: string}} props */
export function KindPage({ kind }) {
  const [list, error] = useData("v1/kinds" + query({ kind }));
  if (!list) return html`<section class="card" aria-label="The kind"><${Problem} error=${error} />${!error && html`<p class="empty">Loading.</p>`}</section>`;
  /** @type {Kind[]} */
  const kinds = list.kinds;
  const none = { queued: 0, leased: 0, failed: 0, completed: 0, cancelled: 0 };
  const k = kinds.find((other) => other.kind === kind) ?? { kind, totals: none, workers: [] };
  const Details = kind === "." || kind === ".." ? DotKind : ProgramKind;
  return html`<p class="crumb"><a href="#/kinds">← Kinds</a></p>
    <section class="card live" id="kind" aria-label="The kind">
      <div class="split"><div><h2 class="title">${breakable(plain(k.program ?? kind))}</h2><${KindStatus} k=${k} /></div><${Pause} kind=${kind} large /></div>
      <${NoWorker} k=${k} /><${Blocked} k=${k} /><${UnansweredLink} kind=${kind} delayed=${k.delayed} /><${Problem} error=${error} />
    </section>
    <${Tiles} k=${k} />
    ${kind === hashKind ? html`<${Chart} />` : html`<${Details} k=${k} />`}`;
}
