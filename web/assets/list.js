// The list of jobs: its filters, which are in the address, and the selection.
import { html, useRef, useState } from "./lib/preact-htm.js";
import { bytes, count, lasted, plain, plural, short, when } from "./format.js";
import { ended, state } from "./store.js";
import { grouping, jobsAt, query, runAt, runName, total, useData } from "./data.js";
import { retry, withdraw } from "./actions.js";
import { Failures } from "./failures.js";
import { RunHead } from "./runs.js";
import { Card, Line, nodeFlag, Problem, quote, State, text } from "./parts.js";

const tabs = { "": "All", queued: "Queued", leased: "Running", failed: "Failed", completed: "Done", cancelled: "Cancelled" };
const chips = { q: "Name or ID begins with", name: "Name", label: "Label", error: "Error has", error_key: "Error" };
const known = ["state", "kind", "run", "owner", "since", ...Object.keys(chips)];

/** Seconds between two looks. On a busy queue every row is new each time: longer, to read them. */
const pace = () => state.status?.forecast.rate_completed > 50 ? 10 : 5;

function Filters({ filter, order, at }) {
  const by = grouping(filter);
  const [kinds] = useData("v1/kinds" + query({ ...by, kind: "", limit: 50 }), pace());
  const [runs] = useData("v1/runs" + query({ ...by, run: "", limit: 50 }), pace());
  const counted = (list = [], key) => list.filter((x) => x[key]).map((x) => [x[key], (x.name ?? x[key]) + (by ? ` (${count(total(x.totals, filter.state))})` : "")]);
  const select = (key, label, none, options, value = filter[key] ?? "") => html`<label>${label}<select name=${key} class=${value && "set"} value=${value} onChange=${(e) => { location.hash = at({ [key]: e.target.value }); }}>
    ${[["", none], ...options, ...value && !options.some(([v]) => v === value) ? [[value, value]] : []].map(([v, word]) => html`<option value=${v}>${plain(word)}</option>`)}</select></label>`;
  return html`<div class="filters">
    ${select("kind", "Kind", "any kind", counted(kinds?.kinds, "kind"))}
    ${select("run", "Run", "any run", counted(runs?.runs, "run"))}
    ${(filter.owner || state.you.tokens && state.you.role === "operator") && select("owner", "Owner", "anyone", counted(runs?.owners, "owner"))}
    ${select("since", "Came in", "any time", [["1h", "last hour"], ["24h", "last 24 h"], ["7d", "last 7 days"]])}
    ${Object.entries(chips).map(([key, word]) => filter[key] && html`<a class="button set clip" title="Remove this filter" href=${at({ [key]: "" })}>× ${word}: ${text(String(filter[key]))}</a>`)}
    ${select("order", "Order", "newest first", [["oldest", "oldest first"]], order ?? "")}</div>`;
}

function outcome(j) {
  if (j.purged) return "erased";
  if (j.error) return text(j.error);
  const part = j.progress ?? j.done / j.iterations;
  if (j.state === "leased") return html`${part > 0 && html`<progress value=${part} aria-label="Progress" />`}<span class="soft">${j.worker && ["on ", text(j.worker)]}</span>`;
  if (j.state !== "completed") return j.tries && html`<span class="soft">after ${text(j.tries.at(-1).error)}</span>`;
  if (!j.kind) return html`<code class="soft">${j.value?.slice(0, 16)}…</code>`;
  return html`<span class="soft">${bytes(j.output_bytes ?? 0)}</span> ${!j.output_expired && html`<a href=${`v1/jobs/${j.id}/output`} download="">download</a>`}`;
}

/** The bar below a selection: of these jobs or, with all, of every job of the filter. */
function Bulk({ jobs, all, filter, totals, selectAll, clear }) {
  const most = totals ? total(totals, filter.state) : 0;
  const button = (what, word, ...states) => {
    const fit = jobs.filter((j) => states.includes(j.state) && !j.purged && !(what === "retry" && j.local_only));
    if (what === "retry" && !fit.length && jobs.some((j) => j.state === "failed" && j.local_only)) return null;
    const n = all ? states.reduce((sum, s) => sum + ((filter.state ?? s) === s ? totals[s] : 0), 0) : fit.length;
    const which = all ? { filter } : { ids: fit.map((j) => j.id) };
    return n > 0 && (what === "retry" ? html`<button class="primary" onClick=${() => retry(which, n).then(clear)}>${word} ${count(n)}</button>`
      : html`<button onClick=${() => withdraw(what, which, fit, clear)}>${word} ${count(n)}…</button>`);
  };
  return html`<div class="bulk" id="bulk"><strong>${count(all ? most : jobs.length)} selected</strong>
    ${!all && most > jobs.length && !totals.at_least && html`<button class="link" onClick=${selectAll}>Select all ${count(most)}</button>`}
    <span class="group">${button("retry", "Retry", "failed")}${button("cancel", "Cancel", "queued", "leased")}
      ${(!all || filter.state) && button("purge", "Erase", "completed", "failed", "cancelled")}<button class="link" onClick=${clear}>Clear</button></span></div>`;
}

function Table({ jobs, ids, pick, inRun }) {
  const last = useRef(0), owners = !inRun && jobs.some((j) => j.owner && j.owner !== state.you.name);
  const tick = (e, i) => { // with Shift, all from the last one on
    const from = e.shiftKey ? last.current : i, some = jobs.slice(Math.min(from, i), Math.max(from, i) + 1).map((j) => j.id);
    last.current = i;
    pick([...ids.filter((id) => !some.includes(id)), ...e.target.checked ? some : []]);
  };
  return html`<table class="list live"><caption class="hidden">Jobs</caption>
    <thead><tr><td class="tick"><input type="checkbox" aria-label="Select all shown" checked=${ids.length === jobs.length} onClick=${(e) => pick(e.target.checked ? jobs.map((j) => j.id) : [])} /></td>
      <th scope="col">Job</th><th scope="col">What became of it</th>${["Ran", "Attempts", "Time", ...owners ? ["Owner"] : []].map((h) => html`<th scope="col" class="num">${h}</th>`)}</tr></thead>
    <tbody>${jobs.map((j, i) => html`<tr key=${j.id} class=${ids.includes(j.id) ? "on" : ""}>
      <td class="tick"><input type="checkbox" aria-label=${"Select " + plain(j.name || j.id)} checked=${ids.includes(j.id)} onClick=${(e) => tick(e, i)} /></td>
      <th scope="row"><a class="name clamp" href=${"#/job/" + j.id}>${text(j.name || j.id)}</a>${!inRun && html`<span class="sub clamp">${j.kind ?? "sha512 × " + short(j.iterations)}${j.run && [" · ", text(runName(j.run))]}</span>`}</th>
      <td class="what"><span class="clamp"><${State} state=${j.state} /> ${outcome(j)}</span></td>
      <td class="num" data-word="ran">${j.run_seconds && lasted(j.run_seconds)}</td><td class="num" data-word="attempts">${j.attempts || null}</td>
      <td class="num" title=${ended(j) ? "Ended" : "Came in"}>${when(j.finished_at ?? j.created_at, true)}</td>${owners && html`<td class="num">${text(j.owner)}</td>`}</tr>`)}</tbody></table>`;
}

/** The same list for a shell. */
function shell(filter) {
  const flags = Object.entries(filter).map(([k, v]) => ` --${{ q: "search", name: "search", error_key: "error" }[k] ?? k} ${quote(String(v))}`);
  return "workmanager job ls" + flags.join("") + nodeFlag();
}

export function Jobs({ params, run }) {
  const { order, after, ...filter } = Object.fromEntries([...params].filter(([, v]) => v));
  if (filter.error_key) filter.error_key = params.getAll("error_key");
  if (run) filter.run = run;
  const odd = Object.keys(filter).find((k) => !known.includes(k));
  const at = (change) => run ? runAt(run) + query({ ...filter, run: "", order, ...change }) : jobsAt({ ...filter, order, ...change });
  const path = (more) => !odd && "v1/jobs" + query({ ...filter, order: order ?? "newest", ...more });

  // A selection holds the list that it was made in, and ends with the address.
  const [selection, select] = useState(null), picked = selection?.params === params ? selection : null;
  const [live, error] = useData(path({ after, limit: 50 }), pace());
  const [first] = useData(after && path({ limit: 1 })); // later pages have no totals
  const now = (first ?? live)?.totals, { list, totals } = picked ?? { list: live, totals: now };
  const pick = (ids, all) => select(ids.length ? { params, list, totals, ids, all } : null);
  const over = totals?.at_least ? "+" : "", n = totals && total(totals, filter.state), by = grouping(filter);
  const title = totals ? plural(n, (filter.state ? tabs[filter.state].toLowerCase() + " " : "") + "job").replace(" ", over + " ") : "Jobs";
  if (list) state.list = { at: at({ after }), title, ids: list.jobs.map((j) => j.id) };

  const states = html`<nav class="tabs" aria-label="State">${Object.entries(tabs).map(([s, word]) => html`<a href=${at({ state: s })} aria-current=${s === (filter.state ?? "") ? "true" : null}>${word} <span>${now && count(total(now, s)) + over}</span></a>`)}</nav>`;
  return html`${run ? html`<${RunHead} run=${run} />` : html`<section class="card" aria-label="Filters">${states}<${Filters} filter=${filter} order=${order} at=${at} /></section>`}
    ${(run || filter.state === "failed") && by && totals?.failed > 0 && html`<${Failures} filter=${by} failed=${now?.failed} />`}
    <${Card} id="list" title=${title} aside=${picked && html`<span class="soft">the list stands still while jobs are selected</span>`}>
      ${run && states}<${Problem} error=${odd ? `There is no filter "${odd}". There are: ${known.join(", ")}.` : error ?? list?.apart} />
      ${list?.jobs.length > 0 ? html`<${Table} jobs=${list.jobs} ids=${picked?.ids ?? []} pick=${pick} inRun=${run} />`
      : (list || error || odd) && html`<p class="empty">${list && (list.more ? "None so far. " : "No job matches. ")}
        ${filter.q && html`Look for it <a href=${jobsAt({ state: "failed", error: filter.q })}>in errors</a> or <a href=${jobsAt({ label: filter.q })}>as a label</a>. `}<a href="#/jobs">All jobs</a></p>`}
      ${picked && html`<${Bulk} jobs=${list.jobs.filter((j) => picked.ids.includes(j.id))} all=${picked.all} filter=${filter} totals=${totals} selectAll=${() => pick(list.jobs.map((j) => j.id), true)} clear=${() => pick([])} />`}
      <p class="row hint">${after && html`<a href=${at({})}>First page</a>`}${list?.more && html`<a href=${at({ after: list.cursor })} onClick=${() => scrollTo(0, 0)}>Next page</a>`}</p>
      ${list && html`<div class="same"><${Line} text=${shell(filter)} what="this list from a shell" /></div>`}
    <//>`;
}
