// The page of a program job: its facts, input, output, logs and attempts, and a command to reproduce it.
import { html, useEffect } from "./lib/preact-htm.js";
import { bytes, clock, count, fromNow, lasted, money, plural, seconds, shortID, usage, when } from "./format.js";
import { call, ended, isPrivate, waitsForTime } from "./store.js";
import { jobsURL, kindURL, query, refresh, runURL, runName, useData } from "./data.js";
import { canRetry, confirmAction, onFirstClick, retryJob } from "./actions.js";
import { sameCommand, Verdict } from "./failures.js";
import { groupURL } from "./filters.js";
import { LiveText } from "./livetext.js";
import { Logs } from "./logs.js";
import { Card, commandLine, Copy, errorText, Facts, nodeFlag, Problem, quote, State, text, Track } from "./parts.js";
import { Content } from "./preview.js";
import { AnswerButtons, Children, RedoButtons, Steps } from "./steps.js";

/** Returns a job's finished and stopped attempts, oldest first, each with its number and its state. */
function attemptsOf(j) {
  const finished = (j.tries ?? []).map((t) => ({ ...t, state: t.error ? "failed" : "completed" }));
  const stopped = (j.stopped ?? []).map((t) => ({ ...t, state: "stopped" }));
  const all = [...finished, ...stopped].sort((a, b) => seconds(a.at) - seconds(b.at));
  for (const [i, t] of all.entries()) t.attempt ??= (all[i - 1]?.attempt ?? 0) + 1; // 0.19.0 stored no numbers
  return all;
}

function Attempts({ j }) {
  const tries = attemptsOf(j), from = Math.min(seconds(j.created_at), seconds(tries[0].at)), to = Math.max(...tries.map((t) => seconds(t.at) + t.seconds));
  const unlisted = tries.at(-1).attempt - tries.length;
  return html`<${Card} id="attempts" title="Attempts" aside=${unlisted > 0 && html`<span class="sub">${count(unlisted)} more, snoozed or too old to list</span>`}>
    <ol class="rows tries">${tries.map((t, i) => html`<li><span class="soft">${t.attempt}</span>
      <div><p class="clamp"><${State} state=${t.state} /> ${t.error && t.error === tries[i - 1]?.error ? "same error" : errorText(t.error)}</p><p class="sub">${text(["Started " + when(t.at, true), usage(t), t.worker && !(t.host && isPrivate()) && "worker " + t.worker].filter(Boolean).join(", "))}</p></div>
      <${Track} of=${to - from} parts=${[[t.state === "completed" ? "done" : t.state, seconds(t.at) - from, t.seconds]]} /><span class="num">${lasted(t.seconds)}</span></li>`)}</ol><//>`;
}

/** Reports whether a job's submitter has named a program, as hasKnownCommand does for "job get". A kind may name a handler instead. */
const isCommand = (j) => j.command && (j.command[0] !== j.kind || j.dir || j.local_only);

/** Returns a shell command that reproduces the job, or "" if its program or its input is unknown. The
 * output name comes from the job ID, to avoid overwriting a file. */
function reproduceCommand(j) {
  if (!isCommand(j)) return "";
  const run = commandLine(j.command), out = ` > ${j.id.slice(-12)}.out`;
  if (j.input?.type) return `workmanager job input \\\n  ${j.id}${nodeFlag().replace(" ", " \\\n  ")} \\\n  | ${run}${out}`;
  switch (j.stdin) {
    case "line": return `printf '%s\\n' ${quote(j.name ?? "")} | ${run}${out}`;
    case "file": return `${run} < ${quote(j.name ?? "")}${out}`;
    case "unknown": return "";
  }
  return `${run} < /dev/null${out}`;
}

function Reproduce({ j }) {
  const command = reproduceCommand(j);
  const needs = [["Directory", j.dir && text(j.dir)], ["Required files", j.files && text(j.files.join(", "))], ["Required variables", j.env && text(j.env.join(", "))]];
  return command && html`<${Card} id="here" title="Reproduce locally" aside=${html`<${Copy} text=${command} what="the command" />`}>
    <pre class="out" tabindex="0" role="region" aria-label="The command">${command}</pre><${Facts} of=${needs} look="facts say" /><//>`;
}

const time = (at) => at && html`<time datetime=${at}>${new Date(at).toLocaleDateString("en-CA")} ${clock(new Date(at), true)}</time>`;

const runNow = (j) => call("POST", `v1/jobs/${j.id}/reschedule`);

/** Reports whether the node still has the job's input. */
const hasInput = (j) => Boolean(j.input?.type || j.input?.kept_until);

/** Says why the node lacks a job's input. */
function whyNoInput(j) {
  if (j.state !== "completed") return "not stored";
  if (isPrivate() || j.purged) return "deleted on completion";
  return html`<a href="docs/dashboard#the-page-of-a-job">deleted on completion</a>`;
}

/** Says how many jobs of its group a job holds up. */
function Behind({ j }) {
  const jobs = (j.behind_at_least ? "at least " : "") + plural(j.behind, "job");
  return html`<p class="warn" id="behind">▲ It blocks <a href=${groupURL(j, "held")}>${jobs} of its group</a>.</p>`;
}

function factsOf(j) {
  const last = ended(j) ? j.tries?.at(-1) : null;
  const runAt = j.waits_for ? j.waits_for.until : j.run_at;
  const delayLabel = j.waits_for ? "Waits until" : "Runs at";
  return [
    ["Kind", html`<a href=${kindURL(j.kind)}>${j.kind}</a>`],
    ["Run", j.run && html`<a href=${runURL(j.run)}>${text(runName(j.run))}</a>`],
    ["Parent", j.parent && html`<a href=${"#/job/" + j.parent}>${shortID(j.parent)}</a>`],
    ["Owner", j.owner && text(j.owner)],
    ["Group", j.group && [html`<a href=${groupURL(j)}>${text(j.group)}</a>`, j.unique && ", unique", j.parallel && ", parallel"]],
    ["Submitted", time(j.created_at)],
    [waitsForTime(j) ? delayLabel : "Scheduled for", runAt && [time(runAt), waitsForTime(j) && ", " + fromNow(runAt)]],
    ["Finished", time(j.finished_at)],
    ["Duration", last && lasted(last.seconds)],
    ["CPU time", last?.cpu_seconds && lasted(last.cpu_seconds)],
    ["Peak memory", last?.max_rss_bytes && bytes(last.max_rss_bytes)],
    ["Host", last?.host && text(last.host)],
    ["Input", j.input?.bytes && !hasInput(j) && [bytes(j.input.bytes), ", ", whyNoInput(j)]],
    ["Priority", j.priority],
    ["Label", j.labels?.map((label) => html`<a href=${jobsURL({ label })}>${text(label)}</a> `)],
    ["Cost", j.cost && money(j.cost)],
    ["Stored on", !isPrivate() && (j.replicated ? "both nodes" : "this node only")],
    ["Arguments", j.command?.length > 1 && !reproduceCommand(j) && html`<code>${commandLine(j.command.slice(1))}</code>`],
  ];
}

/** Says why the node lacks a job's output, or returns "". */
function whyNoOutput(j) {
  if (j.output_delivered) return ["Written to ", text(j.output.name), "; the node kept no copy."];
  return j.output_expired || j.purged ? "No longer stored: already fetched, expired, or deleted early to make room." : "";
}

function Failure({ j }) {
  // Whether the job's quoted values are part of its cause depends on the other jobs that differ only in them.
  const keys = [j.error_key, j.folded_error_key];
  const [similar] = useData(j.error_key && "v1/failures" + query({ kind: j.kind, error_key: keys, limit: 200 }), 10);
  const group = similar?.failures.find((failure) => keys.includes(failure.error_key));
  const sameError = { kind: j.kind, error_key: group?.error_key };
  const isErrorPage = j.input?.type === "text/html" && !/\.x?html?$/i.test(j.name);
  return html`<p class="name">${errorText(j.error)}</p>
    <p>${isErrorPage && html`<strong class="warn">▲ The input looks like HTML. </strong>`}
      ${group && html`<${Verdict} g=${group} /> ${group.jobs > 1 && html`<a href=${jobsURL({ ...sameError, state: "failed" })}>${count(group.jobs - 1)} more with a similar error</a>`}`}</p>
    ${!canRetry(j) && (!group || canRetry(group)) && html`<p>${sameCommand}</p>`}
    ${j.parent && html`<p>If <a href=${"#/job/" + j.parent}>its parent</a> has failed, retry the parent, which also retries its failed children. Retrying only this job leaves the parent failed.</p>`}`;
}

/** job comes from the event stream; why is the rendered explanation. */
export function Task({ job, why }) {
  const [details, error] = useData(`v1/jobs/${job.id}?details=true`, 10);
  useEffect(() => { if (details) refresh(); }, [job.state, job.delayed, job.attempts, job.finished_at, job.purged, !details]);
  const isCurrent = details?.state === job.state && details.finished_at === job.finished_at;
  const j = isCurrent ? { ...details, delayed: undefined, run_at: undefined, waits_for: undefined, ...job } : job;
  const failed = j.state === "failed" && !j.purged, target = { ids: [j.id], states: ended(j) ? [j.state] : undefined };
  const isUnstarted = !j.tries && !j.stopped && !j.waits_for && (j.delayed || j.state === "cancelled" && !j.attempts);
  const lastError = !ended(j) && !j.waits_for && j.tries?.at(-1).error;
  return html`<section class=${"card live" + (failed ? " forecast bad" : "")} id="job" aria-label="The job">
      <div class="split"><div><h2 class="title">${j.name ? text(j.name) : j.kind + " job"}</h2>
        <p class="sub status"><${State} state=${j.state} delayed=${j.delayed} waitsFor=${j.waits_for} />${j.purged && " and purged"} ID <code>${j.id}</code> <${Copy} text=${j.id} what="the ID" /></p></div>
        <span class="group">${failed && canRetry(j) && html`<button class=${j.parent ? "" : "primary"} onClick=${onFirstClick(() => retryJob(j.id))}>Retry</button>`}
          ${failed && html`<${RedoButtons} job=${j} />`}
          <${AnswerButtons} job=${j} />
          ${waitsForTime(j) && !j.waits_for && html`<button class="primary" onClick=${onFirstClick(() => runNow(j))}>Run now</button>`}
          ${!j.purged && html`<button onClick=${() => confirmAction(ended(j) ? "purge" : "cancel", target, [j])}>${ended(j) ? "Purge…" : "Cancel…"}</button>`}</span></div>
      <div class="say">${(!ended(j) || j.state === "cancelled") && why}${lastError && html`<p class="clamp">Last error: ${errorText(lastError)}</p>`}${!ended(j) && j.behind > 0 && html`<${Behind} j=${j} />`}${j.state === "leased" && j.progress && html`<progress value=${j.progress} aria-label="Progress" />`}${failed && html`<${Failure} j=${j} />`}</div>
      <${Problem} error=${error} /><${Facts} of=${factsOf(j)} look="meta" />
    </section>
    ${details?.steps && html`<${Steps} job=${j} latest=${details} />`}
    ${details?.children && html`<${Children} id=${j.id} totals=${details.children} />`}
    <div class="pairs">
      ${hasInput(j) && html`<${Content} job=${j.id} what="input" blob=${j.input} />`}
      ${j.output && html`<${Content} job=${j.id} what="output" blob=${j.output} missing=${whyNoOutput(j)} />`}
      ${!isUnstarted && !isPrivate() && html`<${LiveText} job=${j} />`}
      ${!isUnstarted && html`<${Logs} job=${j} />`}
      <${Reproduce} j=${j} />
    </div>
    ${(j.tries || j.stopped) && html`<${Attempts} j=${j} />`}`;
}
