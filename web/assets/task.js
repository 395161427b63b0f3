// The page of a program job: output, stderr, attempts, and a command to reproduce the job.
import { html, useEffect, useState } from "./lib/preact-htm.js";
import { bytes, clock, count, lasted, money, seconds, usage, when } from "./format.js";
import { ended, isPrivate, request } from "./store.js";
import { jobsURL, query, refresh, runURL, runName, useData } from "./data.js";
import { canRetry, confirmAction, retry } from "./actions.js";
import { sameCommand, Verdict } from "./failures.js";
import { Logs, sanitize } from "./logs.js";
import { Card, commandLine, Copy, nodeFlag, Problem, quote, State, text, Track } from "./parts.js";

const maxText = 16 << 10, maxPicture = 20 << 20;

const block = (label, s) => html`<pre class="out" tabindex="0" role="region" aria-label=${label}>${s}</pre>`;

/** Previews an output by the media type that the node detected. A worker's claim or a file name is never trusted. */
function Preview({ url, blob }) {
  const [head, setHead] = useState("");
  const [error, setError] = useState("");
  const isText = blob.type === "text/plain";
  useEffect(() => {
    if (isText) request(url, { headers: { Range: "bytes=0-" + (maxText - 1) } }).then((r) => r.text()).then(setHead, (e) => setError(e.message));
  }, [url, isText]);
  if (error) return html`<${Problem} error=${error} />`;
  if (isText) return html`${block("The output", sanitize(head))}${blob.bytes > maxText && html`<p class="hint">The first ${bytes(maxText)}.</p>`}`;
  if (/^image\/(png|jpeg|gif|webp)$/.test(blob.type) && blob.bytes <= maxPicture) return html`<img class="picture" src=${url} alt="The output" onError=${() => setError("The output has an image header but cannot be displayed.")} />`;
  return html`<p class="empty">${blob.bytes ? `No preview of ${blob.type ?? "this type"}: only plain text and images up to ${bytes(maxPicture)} are shown.` : "The output is empty."}</p>`;
}

function Attempts({ j }) {
  const tries = j.tries, from = Math.min(seconds(j.created_at), seconds(tries[0].at)), to = Math.max(...tries.map((t) => seconds(t.at) + t.seconds));
  return html`<${Card} id="attempts" title="Attempts" wide aside=${html`<span class="soft">submitted ${when(j.created_at, true)}${j.finished_at && ", finished " + when(j.finished_at, true)}</span>`}>
    <ol class="rows tries">${tries.map((t, i) => html`<li><span class="soft">${i + 1}</span>
      <div><p class="clamp"><${State} state=${t.error ? "failed" : "completed"} /> ${t.error && t.error === tries[i - 1]?.error ? "same error" : text(t.error)}</p><p class="sub">${text([when(t.at, true), usage(t), t.worker && !(t.host && isPrivate()) && "worker " + t.worker].filter(Boolean).join(", "))}</p></div>
      <${Track} of=${to - from} parts=${[[t.error ? "failed" : "done", seconds(t.at) - from, t.seconds]]} /><span class="num">${lasted(t.seconds)}</span></li>`)}</ol><//>`;
}

/** Returns a shell command that reproduces the job. The output name comes from the job ID, to avoid overwriting a file. */
function reproduceCommand(j) {
  const run = commandLine(j.command), out = ` > ${j.id.slice(-12)}.out`;
  if (j.input?.type) return `workmanager job input \\\n  ${j.id}${nodeFlag().replace(" ", " \\\n  ")} \\\n  | ${run}${out}`;
  if (j.stdin === "line") return `printf '%s\\n' ${quote(j.name ?? "")} | ${run}${out}`;
  return `${run} < ${{ file: quote(j.name ?? ""), unknown: "INPUT" }[j.stdin] ?? "/dev/null"}${out}`;
}

/** job comes from the event stream; why is the rendered explanation. */
export function Task({ job, why }) {
  const url = "v1/jobs/" + job.id, [details, error] = useData(url + "?details=true", 10);
  useEffect(() => { if (details) refresh(); }, [job.state, job.attempts, job.purged, !details]);
  const j = details?.state === job.state ? { ...details, delayed: undefined, run_at: undefined, ...job } : job, failed = j.state === "failed" && !j.purged, target = { ids: [j.id] };
  const sameError = { error_key: j.error_key }, group = useData(failed && j.error_key && "v1/failures" + query(sameError), 10)[0]?.failures[0];
  const kept = j.output && !j.output_expired && !j.purged;
  const content = (c, part) => html`${c.name && part === "output" && [text(c.name), ", "]}${bytes(c.bytes)}${c.type ? html`, ${c.type}, <a href=${url + "/" + part} download="">download</a>${c.kept_until && " until " + when(c.kept_until)}` : c.bytes > 0 && ", not stored"}`;
  const facts = [
    ["Directory", j.dir && text(j.dir)], ["INPUT", j.stdin === "unknown" && !j.input?.type && "a file with the job's input, which the node does not have"],
    ["Required files", j.files && text(j.files.join(", "))], ["Required variables", j.env && text(j.env.join(", "))],
    ["ID", html`<code>${j.id}</code> <${Copy} text=${j.id} what="the ID" />`],
    ["Input", j.input && (j.local_only && !j.input.bytes ? "not uploaded" : content(j.input, "input"))], ["Output", j.output ? content(j.output, "output") : "none"],
    [j.delayed ? "Runs at" : "Scheduled for", j.run_at && html`<time datetime=${j.run_at}>${new Date(j.run_at).toLocaleDateString("en-CA")} ${clock(new Date(j.run_at), true)}</time>`],
    ["Labels", j.labels?.map((label) => html`<a href=${jobsURL({ label })}>${text(label)}</a> `)], ["Priority", j.priority],
    ["Cost", j.cost && money(j.cost)], ["Stored on", !isPrivate() && (j.replicated ? "both nodes" : "this node only")],
  ];
  return html`<section class=${"card split live" + (failed ? " forecast bad" : "")} id="job" aria-label="The job"><div><h2 class="title">${text(j.name || j.id)}</h2>
      <p><${State} state=${j.state} /> <span class="soft">${j.purged && "and purged, "}${j.kind}${j.run && html`, run <a href=${runURL(j.run)}>${text(runName(j.run))}</a>`}${j.owner && [", ", text(j.owner)]}, ${when(j.finished_at ?? j.created_at)}</span></p>
      ${ended(j) && j.tries && html`<p id="usage">Duration ${lasted(j.tries.at(-1).seconds)}${usage(j) && [", ", text(usage(j))]}</p>`}
      <div class="say">${!ended(j) && why}${j.state === "leased" && j.progress && html`<progress value=${j.progress} aria-label="Progress" />`}
        ${failed && html`<p class="name">${text(j.error)}</p><p>${j.input?.type === "text/html" && !/\.x?html?$/i.test(j.name) && html`<strong class="warn">▲ The input looks like HTML. </strong>`}
          ${group && html`<${Verdict} g=${group} /> ${group.jobs > 1 && html`<a href=${jobsURL({ ...sameError, state: "failed" })}>${count(group.jobs - 1)} more with this error</a>`}`}</p>`}${failed && !canRetry(j) && (!group || canRetry(group)) && html`<p>${sameCommand}</p>`}</div><${Problem} error=${error} /></div>
      <span class="group">${kept && html`<a class="button primary" href=${url + "/output"} download="">Download, ${bytes(j.output.bytes)}</a>`}${failed && canRetry(j) && html`<button onClick=${() => retry(target)}>Retry</button>`}
        ${!j.purged && html`<button onClick=${() => confirmAction(ended(j) ? "purge" : "cancel", target, [j])}>${ended(j) ? "Purge…" : "Cancel…"}</button>`}</span></section>
    <div class="grid"><div class="column">
      ${j.output && html`<${Card} id="output" title="Output">${kept ? html`<${Preview} url=${url + "/output"} blob=${j.output} />` : html`<p class="empty">${j.output_delivered ? ["Written to ", text(j.output.name), "; the node kept no copy."] : "No longer stored: already fetched or expired."}</p>`}<//>`}
      <${Logs} job=${j} /></div>
      <${Card} id="here" title="Reproduce locally" aside=${j.command && html`<${Copy} text=${reproduceCommand(j)} what="the command" />`}>${j.command && block("The command", reproduceCommand(j))}
        <dl class="facts say">${facts.filter(([, value]) => value).map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl><//>
      ${j.tries && html`<${Attempts} j=${j} />`}</div>`;
}
