// @ts-check
// The list of schedules, with the outcome of each one's last slot.
import { html } from "./lib/preact-htm.js";
import { fromNow } from "./format.js";
import { isPrivate, newKey, request, state } from "./store.js";
import { kindURL, query, useData } from "./data.js";
import { showDialog } from "./actions.js";
import { Card, errorText, Scroll, State, text } from "./parts.js";

/**
 * @typedef {{slot: string, job: string, outcome: string, at: string, error?: string}} Slot
 * @typedef {{id: string, name?: string, owner?: string, state: string, created_at: string, finished_at?: string, error?: string}} Job
 * @typedef {{name: string, owner?: string, cron: string, zone: string, kind: string, overlap?: boolean, next: string[], error?: string, last?: Slot, last_ended?: Slot}} Schedule
 */

/**
 * Reports whether the latest slot has no job, or the latest ended slot failed or was replaced.
 * @param {Schedule} s
 */
function isFailing(s) {
  const outcome = (s.last_ended ?? s.last)?.outcome;
  return Boolean(s.error) || outcome === "failed" || outcome === "replaced";
}

/**
 * Asks before submitting a schedule's job, and then shows the job.
 * @param {Schedule} s
 */
function confirmRun(s) {
  const url = `v1/schedules/${encodeURIComponent(s.name)}/run` + query({ owner: s.owner });
  const headers = { "Idempotency-Key": newKey() }; // one key for all clicks in this dialog
  const run = async () => {
    const response = await request(url, { method: "POST", headers, signal: AbortSignal.timeout(30_000) });
    const job = await response.json();
    location.hash = "#/job/" + job.id;
  };
  const order = s.overlap ? "" : " It waits for the schedule's open jobs.";
  showDialog({ title: `Run ${s.name} now?`, text: `This submits one more ${s.kind} job, and does not change the schedule.${order}`, yes: "Run now", look: "primary", run });
}

/**
 * Formats a timestamp in a schedule's zone, like its cron expression: "Jan 6, 02:30 GMT+9". If the browser lacks the
 * zone, it uses and names its own.
 * @param {string} at
 * @param {string} timeZone
 */
function inZone(at, timeZone) {
  /** @type {Intl.DateTimeFormatOptions} */
  const format = { month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", hourCycle: "h23", timeZoneName: "short" };
  try {
    return new Date(at).toLocaleString("en-US", { ...format, timeZone });
  } catch {
    return new Date(at).toLocaleString("en-US", format);
  }
}

/** The start of the name of a job that "Run now" has submitted. */
const manualPrefix = "schedule run ";

/**
 * Returns the outcome of a schedule's newest job from "Run now", unless it had ended before the last slot's job.
 * @param {Schedule} s
 * @param {Job[]} jobs newest first
 * @returns {Slot | undefined}
 */
function lastManualRun(s, jobs) {
  const j = jobs.find((other) => other.name === manualPrefix + s.name && other.owner === s.owner);
  const isOld = j?.finished_at && s.last && Date.parse(j.finished_at) < Date.parse(s.last.at);
  if (!j || isOld) return undefined;
  return { slot: "", job: j.id, outcome: j.state, at: j.finished_at ?? j.created_at, error: j.error };
}

/** @param {{slot: Slot, zone: string, prefix?: string}} props */
function Outcome({ slot, zone, prefix }) {
  return html`<p>${prefix && html`<span class="sub">${prefix} </span>`}<${State} state=${slot.outcome} />
      <a class="nowrap" href=${"#/job/" + slot.job} title=${slot.slot && "Slot " + slot.slot}>${inZone(slot.at, zone)}</a></p>
    ${slot.error && html`<p class="sub clamp">${errorText(slot.error)}</p>`}`;
}

/** @param {{s: Schedule, manual?: Slot}} props */
function Row({ s, manual }) {
  const [next] = s.next;
  const owner = state.you.role === "operator" && s.owner;
  return html`<tr>
    <th scope="row"><span class="name">${text(s.name)}</span> ${owner && html`<span class="sub">of ${text(owner)}</span>`}</th>
    <td data-word="kind"><a href=${kindURL(s.kind)}>${s.kind}</a></td>
    <td><code>${text(s.cron)}</code> <span class="sub">${text(s.zone)}</span></td>
    <td class="last">${s.last ? html`<${Outcome} slot=${s.last} zone=${s.zone} />` : html`<span class="soft">no job yet</span>`}
      ${s.last_ended && html`<${Outcome} slot=${s.last_ended} zone=${s.zone} prefix="previous" />`}
      ${manual && html`<${Outcome} slot=${manual} zone=${s.zone} prefix="run now" />`}
      ${s.error && html`<p class="warn">▲ ${text(s.error)}</p>`}</td>
    <td data-word=${next && "next"}>${next && `${inZone(next, s.zone)}, ${fromNow(next)}`}</td>
    <td class="acts"><button class="small" aria-label=${"Run now: " + s.name} onClick=${() => confirmRun(s)}>Run now…</button></td>
  </tr>`;
}

/**
 * The schedules of one kind, or of all. Failing schedules come first.
 * @param {{kind?: string}} props
 */
export function Schedules({ kind }) {
  const [list] = useData(!isPrivate() && "v1/schedules", 10);
  /** @type {Schedule[]} */
  const all = list?.schedules ?? [];
  const shown = all.filter((s) => !kind || s.kind === kind);
  const [manual] = useData(shown.length > 0 && "v1/jobs" + query({ q: manualPrefix, kind, order: "newest", limit: 100 }), 10);
  const failing = shown.filter(isFailing);
  const sorted = [...failing, ...shown.filter((s) => !isFailing(s))];
  const aside = failing.length > 0 && html`<span class="bad">■ ${failing.length} failing</span>`;
  return shown.length > 0 && html`<${Card} id="schedules" title="Schedules" aside=${aside}><${Scroll} label="Table of schedules" tall>
    <table class="wrap schedules live"><caption class="hidden">Schedules</caption>
      <thead><tr>${["Name", "Kind", "Cron", "Last", "Next"].map((name) => html`<th scope="col">${name}</th>`)}<td></td></tr></thead>
      <tbody>${sorted.map((s) => html`<${Row} key=${s.owner + " " + s.name} s=${s} manual=${lastManualRun(s, manual?.jobs ?? [])} />`)}</tbody>
    </table>
  <//><//>`;
}
