// Open jobs and workers over time, from the node's history.
import { html, useState } from "./lib/preact-htm.js";
import { clock, count, seconds, short } from "./format.js";
import { state } from "./store.js";
import { useData } from "./data.js";
import { Card, Choice } from "./parts.js";

/** Returns an axis maximum whose quarters are round numbers. */
function ceiling(values) {
  const quarter = Math.max(...values, 3) * 1.05 / 4, unit = 10 ** Math.max(Math.floor(Math.log10(quarter)), 0);
  return Math.ceil(quarter / unit) * unit * 4;
}

function Plot({ h }) {
  const [pointed, point] = useState(-1);
  const open = h.queued.map((n, i) => n + h.leased[i]), last = open.length - 1, span = h.at[last] - h.at[0];
  const top = ceiling(open), topWorkers = ceiling(h.workers), i = h.at[pointed] ? pointed : last;
  const x = (i) => (100 * (h.at[i] - h.at[0]) / span).toFixed(2), y = (n, of) => (100 - 100 * n / of).toFixed(1);
  const time = (t) => clock(new Date(t * 1000), span < 600), line = open.map((n, i) => x(i) + " " + y(n, top)).join("L");
  const move = (e) => {
    const box = e.currentTarget.getBoundingClientRect();
    point(h.at.findIndex((t) => t >= h.at[0] + span * (e.clientX - box.x) / box.width));
  };
  return html`<div class="plot"><svg role="img" onPointerMove=${move} onPointerLeave=${() => point(-1)}
      aria-label=${`Open jobs since ${time(h.at[0])}: from ${count(open[0])} to ${count(open[last])}, at most ${count(Math.max(...open))}. Workers now ${count(h.workers[last])}.`}>
      ${[0, 0.25, 0.5, 0.75, 1].map((p) => html`<text x="-8" y=${y(p, 1) + "%"} dy="4" text-anchor="end">${short(p * top)}</text><text x="100%" dx="8" y=${y(p, 1) + "%"} dy="4">${p * topWorkers}</text>`)}
      ${[0, 0.5, 1].map((p) => html`<text x=${p * 100 + "%"} y="100%" dy="19" text-anchor="middle">${time(h.at[0] + p * span)}</text>`)}
      <svg viewBox="0 0 100 100" preserveAspectRatio="none"><path class="rule" d=${[0, 25, 50, 75, 100].map((y) => `M0 ${y}H100`).join("") + (i < last ? `M${x(i)} 0V100` : "")} />
        <path class="area" d=${`M0 100L${line}V100`} /><path class="depth" d=${"M" + line} />
        <path class="steps" d=${h.workers.map((n, i) => (i ? `H${x(i)}V` : "M0 ") + y(n, topWorkers)).join("")} /></svg></svg></div>
    <p class="legend" aria-hidden="true"><span>${time(h.at[i])}</span><span><i class="key area"></i>open jobs ${count(open[i])}</span><span><i class="key steps"></i>connected workers ${count(h.workers[i])}${state.status?.Workers > 0 && " (each core for hash jobs counts as one)"}</span></p>`;
}

/** Ends the history with the status s, so that the chart agrees with the rest of the page. */
function untilNow(h, s) {
  if (!s || seconds(s.now) <= h.at.at(-1)) return h;
  const { jobs = { queued: 0, leased: 0 }, workers = 0 } = s.all_kinds ?? {};
  const now = { at: seconds(s.now), queued: s.queued + jobs.queued, leased: s.leased + jobs.leased, workers: s.Workers + workers };
  return Object.fromEntries(Object.entries(now).map(([key, value]) => [key, [...h[key], value]]));
}

export function Chart({ s }) {
  const [span, setSpan] = useState("1h");
  const [h, error] = useData("v1/history?span=" + span, span === "1h" ? 5 : 60);
  return html`<${Card} id="chart" title="Open jobs and workers" aside=${html`<${Choice} label="Time shown" value=${span} set=${setSpan} of=${[["1h", "1 h"], ["24h", "24 h"]]} />`}>
    ${h?.at.length > 1 ? html`<${Plot} h=${untilNow(h, s)} />` : html`<p class="empty plot-empty">${error ?? (h && "Not enough history yet.")}</p>`}
  <//>`;
}
