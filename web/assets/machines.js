// The Machines page: nodes, workers, the machines of runs, the fleet and its decisions.
import { html, useState } from "./lib/preact-htm.js";
import { about, age, bytes, clock, count, money, plural, seconds, short, when } from "./format.js";
import { call, state } from "./store.js";
import { Ask, base, Card, errorText, Problem, Scroll, text, WorkerRow } from "./parts.js";
import { notify } from "./actions.js";
import { runName, runURL, useData } from "./data.js";
import { Offers } from "./kinds.js";

/** The number of instances. Clients get counts but no list. */
export const instanceCount = (f) => f.instances.length || f.running + f.booting;

/** Reports whether the nodes have hash workers, or hash jobs that need some. */
const usesHashWorkers = (s) => s.Workers + s.queued + s.leased > 0;

/** Counts the workers of both nodes, as "workmanager status" does. */
export function describeWorkers(s) {
  const programs = s.all_kinds?.program_workers;
  return [programs && plural(programs, "program worker"), s.Workers && plural(s.Workers, "core") + " for hash jobs"].filter(Boolean).join(", ") || "no workers";
}

// ---- the two nodes ---------------------------------------------------------

/** How this node sees its peer. */
export function session(p) {
  if (p.refused) return ["■", "bad", "refused"];
  switch (p.session) {
    case "sync": return ["●", "good", "in sync"];
    case "catchup": return ["▲", "warn", "catching up"];
    case "connected": return ["▲", "warn", "one way only"];
    case "down": return ["■", "bad", p.node ? "down" : "never connected"];
  }
  return ["○", "soft", p.session];
}

/** Whether this node is current, behind or alone, and accepts jobs. */
function nodeState(s) {
  const isCurrent = s.state === "current";
  if (!s.writable) return ["■", "bad", isCurrent ? "read only" : "read only, " + s.state];
  if (!isCurrent) return ["▲", "warn", s.state];
  return ["●", "good", s.peer.session === "sync" ? "in sync" : "ready"];
}

/** The state of this node's copy of the peer's jobs. */
function copyHere(p) {
  if (p.session === "down") return ["○", "soft", p.node ? "stale" : "none"];
  return p.session === "sync" && !p.stale ? ["●", "good", "up to date"] : ["▲", "warn", "lagging"];
}

/** The state of the peer's copy, inferred from how far the peer has read this node's feed. */
function copyAtPeer(p) {
  if (p.session === "down") return ["○", "soft", "unknown"];
  if (p.session === "connected") return ["■", "bad", "not replicating"];
  return p.in_step ? ["●", "good", "up to date"] : ["▲", "warn", "lagging"];
}

/** States whether either node can be stopped safely. */
function pairNote(s) {
  const why = s.peer.not_in_step;
  if (why) return why[0].toUpperCase() + why.slice(1) + ".";
  return "Every job is on both disks. New jobs are acknowledged once both nodes have them.";
}

const Storage = ({ s }) => html`<p class="hint live">${s.private ? "Store" : s.node + ": store"} ${bytes(s.store_bytes + s.wal_bytes)}${s.disk_free_bytes > 0 ? `, ${bytes(s.disk_free_bytes)} free` : ""}, up ${age(seconds(s.now) - seconds(s.started_at))}${s.certificate ? `, certificate expires in ${plural(s.certificate.days_left, "day")}` : ""}.</p>`;

export function Nodes({ s }) {
  const p = s?.peer;
  if (!s) return html`<${Card} id="nodes" title="Nodes"><p class="empty">Waiting for the first snapshot.</p><//>`;
  const paired = p.session !== "none", isDown = p.session === "down";
  const mark = ([m, level, word]) => html`<span class=${level}><span aria-hidden="true">${m}</span> ${word}</span>`;
  const heard = p.heard_at ? seconds(s.now) - seconds(p.heard_at) : 0;
  const skew = Math.abs(p.clock_skew_seconds);
  const lag = p.lag_seconds >= 20 ? "over 20 s" : p.lag_seconds > 0 ? about(p.lag_seconds) + " old" : "";
  const isBound = p.under_replicated > 0 && !p.peer_complete; // the node does not know what its peer has read
  const unsent = (isBound ? "up to " : "") + plural(p.under_replicated, "job") + (lag && ", " + lag);
  const cores = ["Cores for hash jobs", count(localCores(s)), p.heard && !isDown ? count(p.workers) : "unknown"];
  const rows = [
    ["State", mark(nodeState(s)), html`${mark(session(p))}<span class="soft">${isDown || !p.heard_at ? "" : heard < 2 ? ", just now" : `, ${age(heard)} ago`}</span>`],
    ["Copy of the other's jobs", mark(copyHere(p)), mark(copyAtPeer(p))],
    ["Unreplicated", p.awaited ? "unknown" : unsent, isDown ? "unknown" : (p.behind ? "up to " : "") + plural(p.behind, "job")],
    ...(usesHashWorkers(s) ? [cores] : []),
    ["Clock", "–", isDown ? "–" : skew < 0.05 ? "in sync" : (skew < 10 ? skew.toFixed(1) + " s" : about(skew)) + (p.clock_skew_seconds > 0 ? " ahead" : " behind")],
  ];
  const other = p.node && p.api ? html`<a href=${`http${s.certificate ? "s" : ""}://${p.api}/`}>${p.node}</a>` : p.node ?? "peer";
  return html`<${Card} id="nodes" title="Nodes">
    ${paired ? html`<${Scroll} label="Table of nodes">
      <table class="live wrap matrix" id="nodes-table">
        <caption class="hidden">The state of the two nodes</caption>
        <thead><tr><td></td><th scope="col">${s.node} <span class="soft">(this node)</span></th><th scope="col">${other}</th></tr></thead>
        <tbody>${rows.map(([name, a, b]) => html`<tr key=${name}><th scope="row">${name}</th><td>${a}</td><td>${b}</td></tr>`)}</tbody>
      </table>
    <//>
    <p class="hint" id="nodes-note">${pairNote(s)}</p>`
    : html`<p class="live"><strong>${s.node}</strong> has no peer: jobs are on its disk only.</p>
      <p class="empty">To keep each job on two disks, start a second node with <code>--join</code> and this node's gossip address.</p>`}
    <${Storage} s=${s} />
  <//>`;
}

// ---- workers, fleet, decisions -----------------------------------------------

/** Counts the cores of this node's hash workers, which the peer may count too. Only operators get the list. */
function localCores(s) {
  const listed = (s.workers_list ?? []).filter((w) => (w.node ?? s.node) === s.node).reduce((sum, w) => sum + w.cores, 0);
  return Math.max(listed, s.Workers - s.peer.workers);
}

export function Workers({ s }) {
  const list = s.workers_list ?? [];
  return html`<${Card} id="workers" title="Hash workers" aside=${s.Workers > 0 && html`<span class="soft">${plural(s.Workers, "core")}</span>`}>
    ${list.length ? html`<${Scroll} label="Table of workers">
      <table class="live">
        <caption class="hidden">Connected workers with their running jobs and rates</caption>
        <thead><tr><th scope="col">Process</th><th scope="col" class="num">Cores</th><th scope="col" class="num">Jobs</th><th scope="col" class="num">Iterations/s</th><th scope="col" class="num">Last seen</th></tr></thead>
        <tbody>${list.slice(0, 50).map((w) => {
          const quiet = seconds(s.now) - seconds(w.seen_at);
          return html`<tr key=${w.name + "/" + w.instance}><th scope="row"><code>${text(w.name)}</code>${w.kernel ? html` <span class="soft">${w.kernel}</span>` : ""}</th>
            <td class="num">${count(w.cores)}</td><td class="num">${count(w.leases)}</td><td class="num">${w.leases > 0 && w.rate > 0 ? short(w.rate) : "–"}</td>
            <td class="num">${quiet < 2 ? "just now" : age(quiet) + " ago"}</td></tr>`;
        })}</tbody>
      </table>
    <//>${list.length > 50 ? html`<p class="hint">Showing 50 of ${count(list.length)}.</p>` : null}`
    : s.Workers ? html`<p class="live">${plural(s.Workers, "core")} connected. ${s.peer.workers && s.clients.own_open_jobs == null ? `See node ${s.peer.node}.` : "Only operators can see the list."}</p>`
    : html`<p class="empty">No hash worker is connected. ${s.fleet.paused ? "Launches are paused." : s.fleet.kind !== "none" ? "Workers are launched when jobs are queued." : html`Start one on any machine: <code>workmanager worker --node ${base}</code>`}</p>`}
  <//>`;
}

/** Lists the machines of active runs. A private node, which has no workers, adds those on which the latest jobs ended. */
function RunMachines({ s }) {
  const [list, error] = useData("v1/runs?limit=50");
  const recent = (state) => useData(s?.private && list?.runs.length && `v1/jobs?state=${state}&order=newest&limit=200`, 10)[0]?.jobs ?? [];
  const machines = new Map();
  const add = (name, run) => {
    if (!machines.has(name)) machines.set(name, { slots: 0, runs: new Set(), last: 0 });
    machines.get(name).runs.add(run);
    return machines.get(name);
  };
  for (const r of list?.runs ?? []) for (const h of r.active?.hosts ?? []) add(h.host, r.run).slots += h.slots;
  for (const j of [...recent("completed"), ...recent("failed")]) {
    if (!j.host || !j.run) continue;
    const m = add(j.host, j.run);
    m.last = Math.max(m.last, Date.parse(j.finished_at) || 0);
  }
  if (!machines.size && !s?.private) return null;
  return html`<${Card} id="hosts" title="Machines of runs" wide><${Problem} error=${error} />
    ${machines.size ? html`<${Scroll} label="Table of machines" tall><table class="wrap live"><caption class="hidden">Machines that execute the jobs of runs</caption>
      <thead><tr>${["Machine", "Slots now", "Runs", ...s?.private ? ["Last job"] : []].map((h) => html`<th scope="col">${h}</th>`)}</tr></thead>
      <tbody>${[...machines].sort(([a, x], [b, y]) => !x.slots - !y.slots || a.localeCompare(b)).map(([name, m]) => html`<tr key=${name}>
        <th scope="row"><code>${text(name)}</code></th><td>${count(m.slots)}</td>
        <td>${[...m.runs].slice(0, 3).map((run, i) => html`${i > 0 && ", "}<a href=${runURL(run)}>${text(runName(run))}</a>`)}${m.runs.size > 3 && ` and ${m.runs.size - 3} more`}</td>
        ${s?.private && html`<td class="nowrap">${m.last ? when(m.last, true) : "–"}</td>`}</tr>`)}</tbody></table><//>`
    : html`<p class="empty">None yet. This machine and the hosts of <code>workmanager run</code> appear when a run starts.</p>`}<//>`;
}

const phases = {
  working: ["●", "good"], idle: ["●", "soft"], pending: ["○", "soft"], booting: ["○", "warn"], silent: ["■", "bad"], draining: ["▲", "warn"], ending: ["▲", "soft"], stopped: ["■", "soft"],
  "set aside": ["■", "bad"],
};

/** Sends a command to the scheduler. */
const order = (what, id) => call("POST", "v1/fleet?do=" + what + (id ? "&instance=" + encodeURIComponent(id) : ""));

/** For how many seconds "Stop all" drains new instances. A launch may be under way, and EC2 lists an instance late. */
const stopWindow = 30;

/** How many reads without the pause mean that launches are resumed. Behind a load balancer, the first may reach the peer before the pause does. */
const resumedReads = 4;

/** Drains the instances that the fleet lists, except those in drained, and adds them to it. It returns the fleet. */
async function drainListed(drained) {
  const f = await call("GET", "v1/fleet");
  if (!f.pause_asked) return f;

  const ids = f.instances.map((i) => i.id).filter((id) => !drained.has(id));
  await Promise.all(ids.map((id) => order("drain", id).then(() => drained.add(id))));
  return f;
}

/** Reports the end of "Stop all", once the fleet lists no worker, and until launches are resumed. */
function notifyStopped(f) {
  const isStillPaused = () => state.status.fleet.pause_asked;
  if (f.incomplete) notify(`Launches are paused, but some workers may still run: ${f.incomplete}.`, "warn", isStillPaused);
  else notify("All workers were drained and have exited, and launches are paused.", "good", isStillPaused);
}

/** Drains every instance that the fleet lists, for at least stopWindow and until none is left, and reports the outcome. */
async function drainAll() {
  const drained = new Set();
  const end = Date.now() + stopWindow * 1000;
  notify(`Keep this tab open until the workers have exited, and for at least ${stopWindow} s, so that those that are being launched are stopped too.`, "soft");
  for (let unpaused = 0; ;) {
    const isWindowOver = Date.now() >= end;
    try {
      const f = await drainListed(drained);
      if (f.pause_asked && isWindowOver && f.instances.length === 0) return notifyStopped(f);

      if (!f.pause_asked) unpaused++;
      if (unpaused === resumedReads) return notify("Launches are resumed, so no more workers are drained.", "soft");
    } catch (e) { // the instance may just have ended
      if (isWindowOver) return notify(`Some workers may still run: ${e.message} Use Stop all again.`, "bad");
    }
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}

/** The confirmation dialog for each command. */
function orders(f) {
  const has = (i) => `its ${plural(i.leases, "job")}`;
  const draining = (i) => `The worker gets no new jobs. It finishes or releases ${has(i)} within 90 s, then terminates.`;
  return {
    pause: () => ({ title: "Pause launches?", text: "Nothing is launched until launches are resumed, even after a restart. Running workers continue until they are idle.", yes: "Pause launches", run: () => order("pause") }),
    resume: () => ({ title: "Resume launches?", text: `The fleet launches up to ${plural(f.max, "worker")} as needed.`, yes: "Resume launches", run: () => order("resume") }),
    stop: () => ({ title: `Stop all ${count(f.instances.length)}?`, text: `The workers finish or release their jobs within 90 s, then terminate. So do any that appear in the next ${stopWindow} s. Nothing is launched until launches are resumed, so the jobs stay queued.`, yes: "Stop all",
      run: () => order("pause").then(() => { drainAll(); }) }),
    drain: (i) => ({ title: `Drain ${i.id}?`, text: draining(i), yes: "Drain", run: () => order("drain", i.id) }),
    drainOnly: (i) => ({ title: `${i.id} can only be drained`, text: `It is a process of the node that does not lead the fleet. ${draining(i)}`, yes: "Drain", run: () => order("drain", i.id) }),
    end: (i) => ({ title: `Terminate ${i.id}?`, text: `The worker is terminated immediately. Other workers resume ${has(i)} from the last checkpoint.`, yes: "Terminate", run: () => order("terminate", i.id) }),
  };
}

/** Lists the queued jobs for which nothing is launched, and the handler programs that do not start. */
function programProblems(programs) {
  const unfit = (programs?.kinds ?? []).filter((k) => k.unfit > 0);
  return [
    ...unfit.map((k) => `The fleet cannot run ${plural(k.unfit, k.kind + " job")}: ${k.why}.`),
    ...(programs?.failures ?? []).map((v) => `${v.kind} failed to start on ${v.instance}: ${v.error}. 'workmanager fleet explain' shows its output.`),
  ];
}

export function Fleet({ s }) {
  const [ask, setAsk] = useState(null);
  const f = s.fleet, n = instanceCount(f), operator = state.you.role === "operator", pays = f.kind === "ec2", asks = orders(f);
  const problems = programProblems(f.programs);
  const hint = f.instances.some((i) => i.set_aside) ? "drain a worker that is set aside to replace it." : "idle workers terminate automatically.";
  const button = (word, question, of = "") => html`<button type="button" class="small" aria-label=${word + (of && " " + of)} onClick=${() => setAsk(question())}>${word}</button>`;
  const head = html`<span class="group"><span class="soft">${f.booting ? count(f.booting) + " booting, " : ""}${count(f.running)} running, of at most ${count(f.max)}${pays && n ? `, ${perHour(f.price_per_hour)}` : ""}</span>
    ${operator ? [f.pause_asked ? button("Resume launches", asks.resume) : button("Pause launches", asks.pause), n ? button("Stop all", asks.stop) : null] : null}</span>`;
  return html`<${Card} id="fleet" title="Fleet" aside=${head} wide=${!operator}>
    ${f.paused || f.held ? html`<p class="warn">▲ ${f.paused ? "Launches are paused: " + f.paused : "Limited by " + f.held}.</p>` : null}
    ${f.incomplete && html`<p class="warn">▲ More workers may be running: ${f.incomplete}.</p>`}
    ${problems.map((text) => html`<p class="warn" key=${text}>▲ ${text}</p>`)}
    ${n && !operator ? html`<p class="empty">Only operators can see the workers and the scheduler's decisions.</p>`
    : n ? html`<${Scroll} label="Table of the fleet" tall>
      <table class="live fleet">
        <caption class="hidden">The fleet's workers</caption>
        <thead><tr><th scope="col">Worker</th><th scope="col">State</th><th scope="col" class="num">Jobs</th>${pays && html`<th scope="col" class="num">Age</th><th scope="col" class="num">$/h</th>`}${operator ? html`<th scope="col" class="num">Actions</th>` : null}</tr></thead>
        <tbody>${f.instances.slice(0, 100).map((i) => {
          const phase = i.set_aside ? "set aside" : i.state;
          const [m, level] = phases[phase] ?? ["○", "soft"];
          return html`<${WorkerRow} key=${i.id} name=${i.id}><th scope="row"><code>${i.id}</code><br /><span class="soft">${i.type}${i.spot ? " Spot" : ""} ${i.zone} ${i.address} ${i.handlers}</span></th>
            <td><span class=${level}><span aria-hidden="true">${m}</span> ${phase}</span>${i.error && html`<p class="sub clamp">${errorText(i.error)}</p>`}</td>
            <td class="num" data-word="jobs">${count(i.leases)}</td>
            ${pays && html`<td class="num" data-word="age">${i.launched_at ? age(seconds(s.now) - seconds(i.launched_at)) : "–"}</td>
            <td class="num" data-word="$/h">${i.price_per_hour == null ? "n/a" : money(i.price_per_hour)}</td>`}
            ${operator ? html`<td class="acts">${button("Drain", () => asks.drain(i), i.id)} ${button("Terminate", () => i.drain_only ? asks.drainOnly(i) : asks.end(i), i.id)}</td>` : null}<//>`;
        })}</tbody>
      </table>
    <//>${n > 100 ? html`<p class="hint">Showing 100 of ${count(n)}.</p>` : null}`
    : html`<p class="empty">No worker is running${pays ? ", so workers cost nothing" : ""}.${f.paused || s.queued || problems.length ? "" : ` The first is launched when jobs are queued, ready in about ${about(f.boot_seconds)}.`}</p>`}
    <p class="hint" id="stop-paying">${pays ? html`List prices, EC2 only, volumes not counted. <strong>To stop paying:</strong> ` : ""}${n && operator ? html`<em>Stop all</em> terminates the workers; ${hint} ` : ""}${pays ? html`<code>scripts/teardown.sh</code> terminates the nodes too.` : ""}</p>
    <${Ask} ask=${ask} close=${() => setAsk(null)} />
  <//>`;
}

export function perHour(dollars) {
  return dollars == null ? "price unknown" : money(dollars) + "/h";
}

/** Splits a decision into action, reason and outcomes. */
function decided(d) {
  const [, did = "nothing", why = d.why] = /^((?:no|launch|drain|terminate) [^:]*): (.*)$/s.exec(d.why) ?? [];
  return [did, why, [...d.actions.filter((a) => a.do !== "launch").map((a) => `${a.do} ${a.instance}: ${a.why}`), ...d.outcome]];
}

export function Decisions({ s }) {
  const list = state.decisions.length ? state.decisions : s.fleet.decisions ?? [];
  return html`<${Card} id="decisions" title="Scheduler decisions">
    ${list.length ? html`<${Scroll} label="Table of decisions" tall><table class="wrap">
        <caption class="hidden">Decisions, the newest first</caption>
        <thead><tr><th scope="col">Time</th><th scope="col">Decision</th></tr></thead>
        <tbody>${list.slice(0, 20).map((d) => {
          const [did, why, came] = decided(d);
          return html`<tr key=${d.at}>
          <td class="nowrap">${clock(new Date(d.last_at), true)}${d.times > 1 ? html`<br /><span class="soft">${count(d.times)} times</span>` : null}</td>
          <td><strong>${did}</strong>${d.held ? html` <span class="warn">▲ limited</span>` : ""}<br />${why}${came.map((o) => html`<br /><span class="soft">${o}</span>`)}</td></tr>`;
        })}</tbody>
      </table><//>`
    : html`<p class="empty">No decision yet. The first comes within ten seconds of the start.</p>`}
  <//>`;
}

function AllWorkers({ s, kinds }) {
  if (!s.all_kinds?.program_workers && !usesHashWorkers(s)) {
    return html`<${Card} id="workers" title="Workers"><p class="empty">No worker is connected. <a href="docs/workers">How to start one</a></p><//>`;
  }
  return html`<div class="column"><${Offers} kinds=${kinds} />${usesHashWorkers(s) && html`<${Workers} s=${s} />`}</div>`;
}

export function Machines({ s }) {
  const [list] = useData("v1/kinds?limit=200", 5), fleet = s && s.fleet.kind !== "none";
  if (s?.private) return html`<${RunMachines} s=${s} /><${Card} id="nodes" title="Private node"><${Storage} s=${s} /><//>`;
  return html`<div class="grid">
    ${fleet && html`<${Fleet} s=${s} />${state.you.role === "operator" && html`<${Decisions} s=${s} />`}`}
    <${RunMachines} s=${s} />${s && html`<${AllWorkers} s=${s} kinds=${list?.kinds ?? []} />`}<${Nodes} s=${s} />
  </div>`;
}
