// The job list, with filters (stored in the URL) and selection.
import { html, useRef, useState } from "./lib/preact-htm.js";
import { bytes, count, fromNow, lasted, plain, plural, short, when } from "./format.js";
import { ended, isPrivate, state } from "./store.js";
import { groupFilter, jobsURL, query, runURL, runName, total, useData } from "./data.js";
import { canRetry, confirmAction, retry } from "./actions.js";
import { Failures } from "./failures.js";
import { RunHead } from "./runs.js";
import { Timeline } from "./timeline.js";
import { Card, errorText, jobTitle, Line, nodeFlag, Problem, quote, State, text } from "./parts.js";

const tabs = { "": "All", queued: "Queued", leased: "Running", failed: "Failed", completed: "Completed", cancelled: "Cancelled" };
const chips = { q: "Name or ID begins with", name: "Name", label: "Label", error: "Error contains", error_key: "Error" };
const sorts = { time: ["Duration", "slowest first"], cpu: ["CPU", "most CPU time first"], memory: ["Memory", "most memory first"], host: ["Host", "by host"] };
const filterKeys = ["state", "kind", "run", "owner", "since", ...Object.keys(chips)];

/** The polling interval in seconds. On a busy queue every poll replaces all rows, so allow more time to read. */
const pollInterval = () => state.status?.forecast.rate_completed > 50 ? 10 : 5;

/** Returns the URL parameters for a key of sorts, "oldest", or "" for the newest first. */
const ordering = (by) => sorts[by] ? { sort: by, order: "" } : { sort: "", order: by };

function Filters({ filter, order, sort, urlWith }) {
  const by = groupFilter(filter);
  const [kinds] = useData("v1/kinds" + query({ ...by, kind: "", limit: 50 }), pollInterval());
  const [runs] = useData("v1/runs" + query({ ...by, run: "", limit: 50 }), pollInterval());
  const counted = (list = [], key) => list.filter((x) => x[key]).map((x) => [x[key], (x.name ?? x[key]) + (by ? ` (${count(total(x.totals, filter.state))})` : "")]);
  const select = (key, label, none, options, value = filter[key] ?? "") => html`<label>${label}<select name=${key} class=${value && "set"} value=${value} onChange=${(e) => { location.hash = urlWith(key === "order" ? ordering(e.target.value) : { [key]: e.target.value }); }}>
    ${[["", none], ...options, ...value && !options.some(([v]) => v === value) ? [[value, value]] : []].map(([v, word]) => html`<option value=${v}>${plain(word)}</option>`)}</select></label>`;
  return html`<div class="filters">
    ${select("kind", "Kind", "any kind", counted(kinds?.kinds, "kind"))}
    ${select("run", "Run", "any run", counted(runs?.runs, "run"))}
    ${(filter.owner || state.you.tokens && state.you.role === "operator") && select("owner", "Owner", "anyone", counted(runs?.owners, "owner"))}
    ${select("since", "Submitted", "any time", [["1h", "last hour"], ["24h", "last 24 h"], ["7d", "last 7 days"]])}
    ${Object.entries(chips).map(([key, word]) => filter[key] && html`<a class="button set clip" title="Remove this filter" href=${urlWith({ [key]: "" })}>× ${word}: ${errorText(String(filter[key]))}</a>`)}
    ${select("order", "Order", "newest first", [["oldest", "oldest first"], ...Object.entries(sorts).map(([key, [, word]]) => [key, word])], sort ?? order ?? "")}</div>`;
}

function outcome(j) {
  if (j.purged) return "purged";
  if (j.error) return errorText(j.error);
  const part = j.progress ?? j.done / j.iterations;
  if (j.state === "leased") return html`${part > 0 && html`<progress value=${part} aria-label="Progress" />`}<span class="soft">${j.worker && !isPrivate() && ["on ", text(j.worker)]}</span>`;
  if (j.delayed === "held") return html`<span class="soft">by its group</span>`;
  const lastError = j.tries?.at(-1).error;
  if (j.state !== "completed") return html`<span class="soft">${j.delayed && fromNow(j.run_at)}${lastError && [j.delayed ? ", after " : "after ", errorText(lastError)]}</span>`;
  if (!j.kind) return html`<code class="soft">${j.value?.slice(0, 16)}…</code>`;
  return html`<span class="soft">${bytes(j.output_bytes ?? 0)}</span> ${!j.output_expired && html`<a href=${`v1/jobs/${j.id}/output`} download="">download</a>`}`;
}

/** The action bar for the selected jobs or, if all is set, for every job that matches filter. */
function Bulk({ jobs, all, filter, totals, selectAll, clear }) {
  const matching = totals ? total(totals, filter.state) : 0;
  const button = (action, word, ...states) => {
    const eligible = jobs.filter((j) => states.includes(j.state) && !j.purged && !(action === "retry" && !canRetry(j)));
    if (action === "retry" && !eligible.length && jobs.some((j) => j.state === "failed" && !canRetry(j))) return null;
    const n = all ? states.reduce((sum, s) => sum + ((filter.state ?? s) === s ? totals[s] : 0), 0) : eligible.length;
    const target = all ? { filter } : { ids: eligible.map((j) => j.id) };
    return n > 0 && (action === "retry" ? html`<button class="primary" onClick=${() => retry(target, n).then(clear)}>${word} ${count(n)}</button>`
      : html`<button onClick=${() => confirmAction(action, target, eligible, clear)}>${word} ${count(n)}…</button>`);
  };
  return html`<div class="bulk" id="bulk"><strong>${count(all ? matching : jobs.length)} selected</strong>
    ${!all && matching > jobs.length && !totals.at_least && html`<button class="link" onClick=${selectAll}>Select all ${count(matching)}</button>`}
    <span class="group">${button("retry", "Retry", "failed")}${button("cancel", "Cancel", "queued", "leased")}
      ${(!all || filter.state) && button("purge", "Purge", "completed", "failed", "cancelled")}<button class="link" onClick=${clear}>Clear</button></span></div>`;
}

const cell = (value, format) => value ? format(value) : null;

function Table({ jobs, ids, pick, inRun, sort, urlWith }) {
  const hasUsage = sort && sort !== "time" || jobs.some((j) => j.host || j.cpu_seconds);
  const isSortable = sort || jobs.some((j) => j.kind);
  const last = useRef(0), owners = !inRun && jobs.some((j) => j.owner && j.owner !== state.you.name);
  const toggle = (e, i) => { // Shift extends the selection from the last click
    const from = e.shiftKey ? last.current : i, range = jobs.slice(Math.min(from, i), Math.max(from, i) + 1).map((j) => j.id);
    last.current = i;
    pick([...ids.filter((id) => !range.includes(id)), ...e.target.checked ? range : []]);
  };
  return html`<table class="list live"><caption class="hidden">Jobs</caption>
    <thead><tr><td class="tick"><input type="checkbox" aria-label="Select all shown" checked=${ids.length === jobs.length} onClick=${(e) => pick(e.target.checked ? jobs.map((j) => j.id) : [])} /></td>
      <th scope="col">Job</th><th scope="col">Status</th>
      ${isSortable ? Object.entries(sorts).slice(0, hasUsage ? undefined : 1).map(([key, [word, title]]) => html`<th scope="col" class="num sort" aria-sort=${key !== sort ? null : key === "host" ? "ascending" : "descending"}>
        <a href=${urlWith(ordering(key === sort ? "" : key))} title=${key === sort ? "Sort newest first" : "Sort " + title}>${word}${key === sort && " ▾"}</a></th>`) : html`<th scope="col" class="num">Duration</th>`}
      ${["Attempts", "When", ...owners ? ["Owner"] : []].map((h) => html`<th scope="col" class="num">${h}</th>`)}</tr></thead>
    <tbody>${jobs.map((j, i) => html`<tr key=${j.id} class=${ids.includes(j.id) ? "on" : ""}>
      <td class="tick"><input type="checkbox" aria-label=${"Select " + plain(jobTitle(j))} checked=${ids.includes(j.id)} onClick=${(e) => toggle(e, i)} /></td>
      <th scope="row"><a class="name clamp" href=${"#/job/" + j.id}>${text(jobTitle(j))}</a>${!inRun && html`<span class="sub clamp">${j.kind ? "Kind " + j.kind : "sha512 × " + short(j.iterations)}${j.run && [" · run ", text(runName(j.run))]}${j.group && [" · group ", text(j.group)]}</span>`}</th>
      <td class="what"><span class="clamp"><${State} state=${j.state} delayed=${j.delayed} /> ${outcome(j)}</span></td>
      <td class="num" data-word="duration">${cell(j.seconds ?? j.run_seconds, lasted)}</td>
      ${hasUsage && html`<td class="num" data-word="CPU">${cell(j.cpu_seconds, lasted)}</td><td class="num" data-word="memory">${cell(j.max_rss_bytes, bytes)}</td>
        <td class="num" data-word="on">${cell(j.host, (host) => html`<span class="host" title=${plain(host)}>${text(host)}</span>`)}</td>`}
      <td class="num" data-word="attempts">${j.attempts || null}</td>
      <td class="num" data-word=${ended(j) ? "finished" : "submitted"} title=${ended(j) ? "Finished" : "Submitted"}>${when(j.finished_at ?? j.created_at, true)}</td>${owners && html`<td class="num" data-word="by">${text(j.owner)}</td>`}</tr>`)}</tbody></table>`;
}

/** Returns the CLI command that lists the same jobs. */
function listCommand(filter) {
  const flags = Object.entries(filter).map(([k, v]) => ` --${{ q: "search", name: "search", error_key: "error" }[k] ?? k} ${quote(String(v))}`);
  return "workmanager job ls" + flags.join("") + nodeFlag();
}

export function Jobs({ params, run }) {
  const { order, sort, after, ...filter } = Object.fromEntries([...params].filter(([, v]) => v));
  if (filter.error_key) filter.error_key = params.getAll("error_key");
  if (run) filter.run = run;
  const unknown = Object.keys(filter).find((k) => !filterKeys.includes(k));
  const urlWith = (change) => run ? runURL(run) + query({ ...filter, run: "", order, sort, ...change }) : jobsURL({ ...filter, order, sort, ...change });
  const path = (more) => !unknown && "v1/jobs" + query({ ...filter, sort, order: order ?? "newest", ...more });

  // A selection freezes the list, and is dropped when the URL changes.
  const [selection, select] = useState(null), picked = selection?.params === params ? selection : null;
  const [live, error] = useData(path({ after, limit: 50 }), pollInterval());
  const [first] = useData(after && path({ limit: 1 })); // later pages have no totals
  const now = (first ?? live)?.totals, { list, totals } = picked ?? { list: live, totals: now };
  const pick = (ids, all) => select(ids.length ? { params, list, totals, ids, all } : null);
  const plus = totals?.at_least ? "+" : "", n = totals && total(totals, filter.state), by = groupFilter(filter);
  const title = totals ? plural(n, (filter.state ? tabs[filter.state].toLowerCase() + " " : "") + "job").replace(" ", plus + " ") : "Jobs";
  if (list) state.list = { at: urlWith({ after }), title, ids: list.jobs.map((j) => j.id) };

  const states = html`<nav class="tabs" aria-label="State">${Object.entries(tabs).map(([s, word]) => html`<a href=${urlWith({ state: s })} aria-current=${s === (filter.state ?? "") ? "true" : null}>${word} <span>${now && count(total(now, s)) + plus}</span></a>`)}</nav>`;
  return html`${run ? html`<${RunHead} run=${run} />` : html`<section class="card" aria-label="Filters">${states}<${Filters} filter=${filter} order=${order} sort=${sort} urlWith=${urlWith} /></section>`}
    ${(run || filter.state === "failed") && by && totals?.failed > 0 && html`<${Failures} filter=${by} failed=${now?.failed} />`}
    ${run && html`<${Timeline} key=${run} run=${run} owner=${filter.owner} />`}
    <${Card} id="list" title=${title} aside=${picked && html`<span class="soft">updates are paused while jobs are selected</span>`}>
      ${run && states}<${Problem} error=${unknown ? `Unknown filter "${unknown}". Valid filters: ${filterKeys.join(", ")}.` : error ?? list?.apart} />
      ${list?.jobs.length > 0 ? html`<${Table} jobs=${list.jobs} ids=${picked?.ids ?? []} pick=${pick} inRun=${run} sort=${sort} urlWith=${urlWith} />`
      : (list || error || unknown) && html`<p class="empty">${list && (list.more ? "None so far. " : "No job matches. ")}
        ${filter.q && html`Search <a href=${jobsURL({ state: "failed", error: filter.q })}>in errors</a> or <a href=${jobsURL({ label: filter.q })}>in labels</a>. `}<a href="#/jobs">All jobs</a></p>`}
      ${picked && html`<${Bulk} jobs=${list.jobs.filter((j) => picked.ids.includes(j.id))} all=${picked.all} filter=${filter} totals=${totals} selectAll=${() => pick(list.jobs.map((j) => j.id), true)} clear=${() => pick([])} />`}
      <p class="row hint">${after && html`<a href=${urlWith({})}>First page</a>`}${list?.more && html`<a href=${urlWith({ after: list.cursor })} onClick=${() => scrollTo(0, 0)}>Next page</a>`}</p>
      ${list && html`<div class="same"><${Line} text=${listCommand(sort ? { ...filter, sort } : filter)} what="the command for this list" /></div>`}
    <//>`;
}
