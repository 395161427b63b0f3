// The attempts of a run as bars by host and slot. The run's page and the file of "run --report" both draw with TimelineView.
import { html, useLayoutEffect, useMemo, useRef, useState } from "./lib/preact-htm.js";
import { bytes, count, lasted, plain, plural, when } from "./format.js";
import { query, useData } from "./data.js";
import { Card, errorText, Problem, Scroll, text } from "./parts.js";

const { abs, max, min, round } = Math, axisHeight = 34, sum = (all) => all.reduce((a, b) => a + b, 0);
const layers = ["sparse", "completed", "running", "lost", "failed"]; // from bottom to top
const symbols = { running: "m-3-4 7 4-7 4z", lost: "m0-5 5 5-5 5-5-5z", failed: "m-5-3 2-2 3 3 3-3 2 2-3 3 3 3-2 2-3-3-3 3-2-2 3-3z" };
const box = (x, y, w, h) => `M${x} ${y}h${w}v${h}h${-w}z`;

/** Places the hosts, and the bars that are in view, in a plot of the given width. */
function arrange(t, { from, to, host }, width) {
  const left = min(width / 4, 150), scale = (width - left - 8) / (to - from), x = (s) => left + (min(max(s, from), to) - from) * scale;
  const shown = t.hosts.filter((h) => !host || h.name === host), laneHeight = min(26, 480 / sum(shown.map((h) => h.slots.length)));
  let height = axisHeight;
  const hosts = t.hosts.map((h) => {
    if (!shown.includes(h)) return null;
    const y = height, size = max(h.slots.length * laneHeight, min(14, 600 / shown.length));
    height += size + (size < 14 ? 1 : 6);
    return { ...h, y, size, lane: size / h.slots.length };
  });
  const bars = t.bars.filter((b) => hosts[b.host] && b.end >= from && b.start <= to).map((b) => {
    const { y, size, lane } = hosts[b.host], w = x(b.end) - x(b.start), h = lane * (b.lanes ?? 1);
    return { b, x: x(b.start), y: y + min(b.lane * lane, size - 1), w: w > 4 && !b.count ? w - 1 : max(w, 1), h: lane > 4 ? h - min(lane / 5, 3) : max(h, 1) };
  });
  return { left, scale, x, height, hosts: hosts.filter(Boolean), bars };
}

/** Returns a path for each layer and symbol. Touching bars are joined, so the paths grow with the pixels and not with the attempts. */
function paths(bars) {
  const last = new Map(), rects = [], marks = new Map();
  for (const { b, x, y, w, h } of bars) {
    const layer = b.load < 0.5 && b.state === "completed" ? "sparse" : b.state, key = layer + round(y) + " " + round(h), r = last.get(key);
    if (r && x < r.x + r.w + 0.5) r.w = max(r.w, x + w - r.x);
    else last.set(key, rects[rects.push({ layer, x, y: round(y), w, h: round(y + h) - round(y) }) - 1]);
    if (symbols[layer]) marks.set([layer, (x + w / 2) >> 3, y >> 3].join(), [layer, `M${x + w / 2} ${y + h / 2}` + symbols[layer]]);
  }
  return [layers.map((l) => html`<path class=${"is-" + l} d=${rects.map((r) => r.layer === l ? box(r.x, r.y, r.w, r.h) : "").join("")} />`),
    Object.keys(symbols).map((l) => html`<path class=${"mark is-" + l} d=${[...marks.values()].map(([layer, d]) => layer === l ? d : "").join("")} />`)];
}

/** Returns round positions with their labels, such as 1.5 s or 2:30:00. */
function ticks(from, to, pixels) {
  const least = (to - from) * 80 / pixels, unit = 10 ** Math.floor(Math.log10(least)), all = [];
  const step = [...least < 10 || least > 43200 ? [] : [15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 14400, 21600, 43200], ...[1, 2, 5, 10].map((n) => n * unit)].find((s) => s >= least);
  const digits = max(Math.ceil(-Math.log10(step) - 1e-9), 0), two = (n, d = 0) => n.toFixed(d).padStart(d ? d + 3 : 2, 0);
  for (let i = Math.ceil(from / step); i * step <= to; i++) {
    const s = +(i * step).toFixed(digits);
    all.push([s, to < 120 ? s.toFixed(digits) + " s" : `${Math.floor(s / 3600)}:${two(Math.floor(s / 60) % 60)}:${two(s % 60, digits)}`]);
  }
  return all;
}

function Axes({ t, view: { from, to }, plot: { left, x, height, hosts }, width }) {
  const marks = ticks(from, to, width - left), periods = t.periods.filter((p, i) => p.start <= to && !(t.periods[i + 1]?.start <= from)), room = (left - 20) / 13 | 0;
  const short = (s) => s.length > 2 * room + 1 ? s.slice(0, room) + "…" + s.slice(-room) : s, lines = (all) => all.map((s) => `M${x(s)} 28V${height}`).join("");
  let freeX = 0, freeY = 0; // labels that would overlap are left out
  return html`<path class="rule" d=${lines(marks.map(([s]) => s)) + hosts.slice(1).map((h) => h.size < 14 ? "" : `M0 ${h.y - 4}H${width}`).join("")} />
    <path class="cut" d=${lines(periods.slice(1).map((p) => p.start))} />
    ${marks.map(([s, label]) => html`<text x=${min(x(s), width - 3.2 * label.length)} y="25" text-anchor="middle">${label}</text>`)}
    ${periods.map((p) => { const at = min(x(p.start), width - 75); return at >= freeX && (freeX = at + 85) && html`<text x=${at} y="10">${when(timeOf(t, max(p.start, from)), true)}</text>`; })}
    ${hosts.map((h) => html`${h.y >= freeY && (freeY = h.y + 12) && html`<text class="host" y=${h.y + min(h.size, 24) / 2 + 3}>${short(plain(h.name))}</text>`}
      ${h.lane > 11 && h.slots.map((n, i) => n > 0 && html`<text x=${left - 5} y=${h.y + (i + 0.5) * h.lane + 3} text-anchor="end">${n}</text>`)}`)}`;
}

function timeOf(t, position) {
  const p = t.periods.findLast((p) => p.start <= position);
  return Date.parse(p.at) + (position - p.start) * 1000;
}

const jobLink = (b, jobURL) => b.id && jobURL ? html`<a href=${jobURL + b.id}>${text(b.name || b.id)}</a>` : text(b.name || b.id);
const figures = (b) => [lasted(b.seconds), b.cpu_seconds && lasted(b.cpu_seconds), b.max_rss_bytes && bytes(b.max_rss_bytes)];

function Details({ t, b, jobURL }) {
  const [wall, cpu, memory] = figures(b), host = t.hosts[b.host], slot = !b.count && b.state !== "running" && host.slots[b.lane];
  return html`${b.count && `${count(b.count)} attempts. The longest: `}<b>${jobLink(b, jobURL)}</b> ${b.state}, ${wall}${cpu && ", CPU " + cpu}${memory && ", memory " + memory}${" on "}
    ${text(host.name)}${slot > 0 && ", slot " + slot}, from ${when(timeOf(t, b.start), true)}. <span class="bad">${errorText(b.error)}</span>`;
}

function List({ t, title, bars, more, hasReasons, jobURL, isOpen, show, children }) {
  return bars.length > 0 && html`<details open=${isOpen}><summary><b>${title}</b> <span class="soft">${children}</span></summary><${Scroll} label=${title} tall=${!isOpen}><table class="wrap"><caption class="hidden">${title}</caption>
    <thead><tr>${["Job", ...hasReasons ? ["Reason"] : [], "Duration", "CPU", "Memory", "Host", "Bar"].map((h) => html`<th scope="col">${h}</th>`)}</tr></thead>
    <tbody>${bars.map((b) => html`<tr><th scope="row">${jobLink(b, jobURL)}</th>${hasReasons && html`<td>${errorText(b.error)}${b.retried && " (retried)"}</td>`}
      ${b.host < 0 ? html`<td colspan="5"></td>` : html`${[...figures(b), text(t.hosts[b.host].name)].map((v) => html`<td class="nowrap">${v}</td>`)}
        <td class="nowrap"><button class="small" aria-label=${"Zoom to " + plain(b.name || b.id)} onClick=${() => show(b)}>Zoom</button></td>`}</tr>`)}</tbody></table><//>
    ${more > 0 && html`<p class="hint">${count(more)} more are not listed.</p>`}</details>`;
}

/** zoom is {from, to, host}, each optional. jobURL is the address of a job's page without the ID, if there is one. isOpen expands the lists. */
export function TimelineView({ t, zoom, setZoom, jobURL, isOpen }) {
  const svg = useRef(), [width, setWidth] = useState(800), [picked, pick] = useState(), [drag, setDrag] = useState();
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([e]) => setWidth(max(e.contentRect.width, 200)));
    observer.observe(svg.current);
    setWidth(max(svg.current.getBoundingClientRect().width, 200)); // the observer first reports in the next frame
    return () => observer.disconnect();
  }, []);
  const end = max(t.seconds, 0.001), view = { from: 0, to: end, ...zoom }, span = view.to - view.from;
  const [plot, drawing] = useMemo(() => {
    const plot = arrange(t, view, width);
    return [plot, html`<${Axes} t=${t} view=${view} plot=${plot} width=${width} />${paths(plot.bars)}`];
  }, [t, zoom, width]);
  const current = picked && plot.bars.find(({ b }) => b.id === picked.id && b.name === picked.name && abs(b.start - picked.start) < 0.5);
  const look = (middle, length, host = zoom.host) => {
    const size = max(length, 0.002), from = min(max(middle - size / 2, 0), end - size);
    setZoom(size < end ? { from, to: from + size, host } : { host });
  };
  const middle = view.from + span / 2, zoomBy = (factor) => look(current ? (current.b.start + current.b.end) / 2 : middle, span * factor);
  const show = (b) => {
    look((b.start + b.end) / 2, (b.end - b.start) * (b.count ? 1 : 4), plot.height > 400 ? t.hosts[b.host].name : zoom.host);
    svg.current.focus();
    pick(b);
  };
  const open = (b) => b.count ? show(b) : b.id && jobURL && location.assign(jobURL + b.id);
  // A failure wins over its neighbours, since its symbol covers them.
  const nearest = (bars, x, y, reach = Infinity) => bars.reduce((best, r) => {
    const d = max(r.x - x, x - r.x - r.w, 0) + max(r.y - y, y - r.y - r.h, 0) - (r.b.error && abs(r.x + r.w / 2 - x) + abs(r.y + r.h / 2 - y) < 7 ? 7 : 0);
    return d <= reach ? (reach = d, r.b) : best;
  }, null);
  const pointAt = (e) => {
    const frame = svg.current.getBoundingClientRect();
    return [e.clientX - frame.x, e.clientY - frame.y];
  };
  const move = (e) => {
    const [x, y] = pointAt(e);
    if (drag) setDrag([drag[0], x]);
    else pick(nearest(plot.bars, x, y, 6) ?? picked);
  };
  const release = (e) => {
    const [x, y] = pointAt(e), b = nearest(plot.bars, x, y, 6);
    setDrag();
    if (!drag) return;
    if (abs(x - drag[0]) > 5) look(view.from + ((x + drag[0]) / 2 - plot.left) / plot.scale, abs(x - drag[0]) / plot.scale);
    else if (x < plot.left - 6) setZoom({ ...zoom, host: zoom.host ? "" : plot.hosts.findLast((h) => h.y <= y)?.name });
    else if (b) (e.pointerType === "mouse" && (jobURL || b.count) ? open : pick)(b);
  };
  const press = (e) => {
    const c = current ?? plot.bars[0], lane = plot.bars.filter((r) => r.y === c.y);
    const inLane = (by) => pick((lane[lane.indexOf(c) + by] ?? c)?.b);
    const toLane = (by) => c && pick(nearest(plot.bars.filter((r) => (r.y - c.y) * by > 0), c.x + c.w / 2, c.y) ?? c.b);
    const act = { ArrowLeft: () => inLane(-1), ArrowRight: () => inLane(1), ArrowUp: () => toLane(-1), ArrowDown: () => toLane(1), Enter: () => c && open(c.b), "+": () => zoomBy(0.5), "-": () => zoomBy(2) }[e.key];
    if (!act || e.ctrlKey || e.metaKey || e.altKey) return;
    e.preventDefault();
    act();
  };
  const buttons = [["Zoom in", () => zoomBy(0.5), true], ["Zoom out", () => zoomBy(2), zoom.to], ["Earlier", () => look(middle - span / 2, span), zoom.from], ["Later", () => look(middle + span / 2, span), view.to < end - 1e-6], ["Whole run", () => setZoom({}), zoom.to || zoom.host]];
  const lists = { t, jobURL, isOpen, show }, [slowest] = t.slowest;
  return html`<div class="timeline"><div class="head"><p class="legend"><span>Attempts:</span>${Object.entries(t.attempts).map(([state, n]) => n > 0 && html`<span><svg aria-hidden="true"><path class=${"mark is-" + state} d=${"M6 6" + (symbols[state] ?? "m-6-4h12v8h-12z")} /></svg> ${count(n)} ${state}</span>`)}</p>
      <div class="group">${t.hosts.length > 1 && html`<select aria-label="Host" value=${zoom.host ?? ""} onChange=${(e) => setZoom({ ...zoom, host: e.target.value })}><option value="">All ${count(t.hosts.length)} hosts</option>${t.hosts.map((h) => html`<option value=${h.name}>${plain(h.name)}</option>`)}</select>`}
        ${buttons.map(([word, act, isUseful]) => html`<button class="small" aria-disabled=${!isUseful} onClick=${act}>${word}</button>`)}</div></div>
    <div><svg class="lanes" ref=${svg} height=${plot.height} tabindex="0" role="application" aria-label=${plural(sum(Object.values(t.attempts)), "attempt") + " by host and slot. Arrow keys select, Enter opens, plus and minus zoom."}
        onKeyDown=${press} onFocus=${(e) => !current && e.target.matches(":focus-visible") && pick(plot.bars[0]?.b)} onPointerMove=${move} onPointerUp=${release} onPointerCancel=${() => setDrag()}
        onPointerDown=${(e) => { if (!e.button) { svg.current.setPointerCapture(e.pointerId); setDrag([pointAt(e)[0], pointAt(e)[0]]); } }}>
        <g aria-hidden="true">${drawing}${current && html`<path class="picked" d=${box(current.x - 1, current.y - 1, current.w + 2, current.h + 2)} />`}${drag && html`<path class="area" d=${box(drag[0], 0, drag[1] - drag[0], plot.height)} />`}</g></svg>
      <p class=${current ? "detail on" : "detail"} role="status">${current ? html`<${Details} t=${t} b=${current.b} jobURL=${jobURL} />` : html`<span class="soft">Point at a bar for details. Drag to zoom. ${t.periods.length > 1 && "Dashed lines stand for idle time."}</span>`}</p></div>
    ${t.truncated && html`<p class="hint">The run is too large: its oldest jobs are not shown.</p>`}
    <${List} ...${lists} title="Failures" bars=${t.failures} more=${t.more_failures} hasReasons>${plural(t.failures.length + (t.more_failures ?? 0), "job")}<//>
    <${List} ...${lists} title="Slowest jobs" bars=${t.slowest}>${slowest && [text(slowest.name), " took ", lasted(slowest.seconds)]}<//></div>`;
}

/** The live timeline. The node merges bars to a bounded number, so each zoom is a request. */
export function Timeline({ run, owner }) {
  const [zoom, setZoom] = useState({}), last = useRef();
  const [fresh, error] = useData("v1/timeline" + query({ run, owner, ...zoom }), last.current?.attempts.completed > 2000 ? 5 : 2), t = last.current = fresh ?? last.current;
  return (error || t?.hosts.length > 0) && html`<${Card} id="timeline" title="Timeline"><${Problem} error=${error} />
    ${t && html`<${TimelineView} t=${t} zoom=${zoom} setZoom=${setZoom} jobURL="#/job/" />`}<//>`;
}
