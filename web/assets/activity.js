// @ts-check
// The charts of a kind: throughput, failures, waiting time and duration.
import { html, useState } from "./lib/preact-htm.js";
import { clock, count, lasted, short } from "./format.js";
import { Card } from "./parts.js";

/**
 * @typedef {{median: number, p95: number}} Quantiles
 * @typedef {{at: string, completed: number, failed: number, failed_attempts: number, wait?: Quantiles, duration?: Quantiles}} Period
 * @typedef {{id: string, name?: string, preview?: string, group?: string, run_at?: string, error?: string}} DelayedJob
 * @typedef {{step_seconds: number, steps: Period[], total: Period, sampled?: boolean, scheduled: DelayedJob[], retrying: DelayedJob[], held: DelayedJob[]}} Activity
 */

/**
 * Returns a round number that is at least n, and whose half is round too.
 * @param {number} n
 */
function roundUp(n) {
  const unit = 10 ** Math.floor(Math.log10(n));
  return unit * ([1, 2, 4, 6, 8].find((m) => m * unit >= n) ?? 10);
}

/**
 * Returns the end of an axis of times, and the format of its labels.
 * @param {number} longest in seconds
 * @returns {[number, (seconds: number) => string]}
 */
function timeAxis(longest) {
  /** @type {[number, string][]} */
  const units = [[3600, "h"], [60, "min"], [1, "s"]];
  const [size, name] = units.find(([seconds]) => longest > seconds) ?? [0.001, "ms"];
  return [size * roundUp(Math.max(longest / size, 2)), (seconds) => `${count(seconds / size)} ${name}`];
}

/** @param {Period} p */
const startOf = (p) => clock(new Date(p.at));

/**
 * A chart with its axes. The children are drawn in a box that is one unit wide per step and 100 units high.
 * figures describes the step under the pointer, or else the whole span.
 * @param {{id: string, title: string, unit: unknown, activity: Activity, top: number, format: (n: number) => string,
 *   figures: (p: Period) => [string, string, string][], children: unknown}} props
 */
function Frame({ id, title, unit, activity, top, format, figures, children }) {
  const [pointed, point] = useState(-1);
  const { steps, total } = activity;
  const step = steps[pointed];
  /** @param {PointerEvent & {currentTarget: Element}} e */
  const move = (e) => {
    const box = e.currentTarget.getBoundingClientRect();
    point(Math.floor(steps.length * (e.clientX - box.x) / box.width));
  };
  const summary = figures(total).map(([, value, name]) => `${name} ${value}`).join(", ");
  return html`<${Card} id=${id} title=${title} aside=${html`<span class="sub">${step ? "at " + startOf(step) : unit}</span>`}>
    <p class="figures">${figures(step ?? total).map(([look, value, name]) => html`<span><b>${value}</b> <i class=${"key " + look}></i>${name}</span> `)}</p>
    <div class="plot low"><svg role="img" aria-label=${`${title} since ${startOf(total)}: ${summary}.`} onPointerMove=${move} onPointerLeave=${() => point(-1)}>
      ${[0, 0.5, 1].map((part) => html`<text x="-8" y=${100 - 100 * part + "%"} dy="4" text-anchor="end">${format(part * top)}</text>`)}
      ${[0, 1 / 3, 2 / 3].map((part) => html`<text x=${100 * part + "%"} y="100%" dy="19">${startOf(steps[Math.round(part * steps.length)])}</text>`)}
      <text x="100%" y="100%" dy="19" text-anchor="end">now</text>
      <svg viewBox=${`0 0 ${steps.length} 100`} preserveAspectRatio="none">
        <path class="rule" d=${[0, 50, 100].map((y) => `M0 ${y}H${steps.length}`).join("")} />
        ${step && html`<rect class="area" x=${pointed} width="1" height="100" />`}
        ${children}
      </svg>
    </svg></div>
  <//>`;
}

/**
 * A bar chart. Each series is a field, its look and its name, and is drawn over the previous one.
 * @param {{id: string, title: string, activity: Activity, series: ["completed" | "failed" | "failed_attempts", string, string][]}} props
 */
function Counts({ id, title, activity, series }) {
  const top = roundUp(Math.max(...series.flatMap(([key]) => activity.steps.map((p) => p[key])), 2));
  const minutes = activity.step_seconds / 60;
  /** @param {Period} p */
  const figures = (p) => series.map(([key, look, name]) => [look, count(p[key]), name]);
  /** @param {number} n */
  const height = (n) => Math.max(100 * n / top, 1.5);
  return html`<${Frame} id=${id} title=${title} unit=${minutes === 1 ? "per minute" : `per ${minutes} min`}
    activity=${activity} top=${top} format=${short} figures=${figures}>
    ${series.map(([key, look]) => activity.steps.map(({ [key]: n }, i) =>
      n > 0 && html`<rect class=${look} x=${i + 0.12} y=${100 - height(n)} width="0.76" height=${height(n)} />`))}
  <//>`;
}

/** @param {{title: string, unit: string, activity: Activity, of: "wait" | "duration"}} props */
function Times({ title, unit, activity, of }) {
  const values = activity.steps.map((p) => p[of]);
  const [top, format] = timeAxis(Math.max(...values.map((q) => q?.p95 ?? 0)));
  /** @type {[keyof Quantiles, string, string][]} */
  const series = [["median", "depth", "median"], ["p95", "steps", "95th percentile"]];
  /** @param {Period} p */
  const figures = (p) => series.map(([key, look, name]) => [look, p[of] ? lasted(p[of][key]) : "–", name]);
  /**
   * A step without jobs interrupts the line, so a lone step is a dot.
   * @param {keyof Quantiles} key
   */
  const line = (key) => values.map((q, i) => q ? `${values[i - 1] ? "L" : "M"}${i + 0.5} ${100 - 100 * q[key] / top}h0.01` : "").join("");
  return html`<${Frame} id=${of + "-chart"} title=${title} unit=${unit} activity=${activity} top=${top} format=${format} figures=${figures}>
    ${[...series].reverse().map(([key, look]) => html`<path class=${"dots " + look} d=${line(key)} />`)}
  <//>`;
}

/** @param {{activity: Activity}} props */
export function Charts({ activity }) {
  return html`<div class="grid halves live">
    <${Counts} id="completed-chart" title="Throughput" activity=${activity} series=${[["completed", "done", "completed"]]} />
    <${Counts} id="failed-chart" title="Failures" activity=${activity}
      series=${[["failed_attempts", "attempts", "failed attempts"], ["failed", "failed", "failed jobs"]]} />
    <${Times} title="Waiting time" unit="from due to the first attempt" activity=${activity} of="wait" />
    <${Times} title="Duration" unit="of the successful attempt" activity=${activity} of="duration" />
  </div>`;
}
