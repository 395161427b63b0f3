// The stdout and stderr of a job's latest attempt, live while a run or a handler process executes the job.
import { html, useEffect, useRef, useState } from "./lib/preact-htm.js";
import { plain, uncolour } from "./format.js";
import { call, ended, isPrivate } from "./store.js";
import { Card, Copy, Problem, text } from "./parts.js";

const maxShown = 64 << 10;

/** Strips terminal colours and escapes control characters. */
export const sanitize = (s) => uncolour(s).replace(/\r\n?/g, "\n").replace(/[^\n\t]+/g, plain).trimEnd();

/** Returns a stream with a chunk appended. */
function append(stream = { text: "", decoder: new TextDecoder() }, { data = "", missing, note }) {
  const added = stream.decoder.decode(Uint8Array.from(atob(data), (c) => c.charCodeAt(0)), { stream: true });
  const all = (missing ? "" : stream.text) + added;
  return { ...stream, text: all.slice(-maxShown), isCut: stream.isCut || missing || all.length > maxShown, note: note ?? stream.note };
}

/** Polls a job's logs while the tab is visible. */
function useLogs(job) {
  const [logs, setLogs] = useState({});
  const read = useRef({});
  useEffect(() => {
    let timer, isStopped;
    const poll = async () => {
      let now = read.current, interval = 500;
      if (!document.hidden) {
        const part = await call("GET", `v1/jobs/${job.id}/logs?after=${now.cursor ?? ""}`).catch((e) => ({ problem: e.message }));
        if (isStopped) return;
        if (part.new_attempt) now = {};
        if (part.problem) [now, interval] = [{ ...now, ...part }, 3000];
        else now = { ...part, stdout: append(now.stdout, part.stdout), stderr: append(now.stderr, part.stderr) };
        setLogs(read.current = now);
        if (part.ended) return;
      }
      timer = setTimeout(poll, interval);
    };
    poll();
    return () => { isStopped = true; clearTimeout(timer); };
  }, [job.finished_at]); // a retry may begin and end between two events
  return logs;
}

/** A stream that stays scrolled to its end, unless the user has scrolled up. */
export function Stream({ name, stream, children }) {
  const pre = useRef(), isAtEnd = useRef(true), shown = sanitize(stream.text);
  useEffect(() => { if (pre.current && isAtEnd.current) pre.current.scrollTop = 1e9; }, [shown]);
  const onScroll = ({ target: e }) => { isAtEnd.current = e.scrollHeight - e.scrollTop - e.clientHeight < 40; };
  return (shown || stream.note) && html`<div id=${name} class="say"><div class="head"><h3>${name}</h3>${shown && html`<span class="group">${children}<${Copy} text=${shown} what=${name} /></span>`}</div>
    ${shown && html`<pre class="out" tabindex="0" role="region" aria-label=${"End of " + name} ref=${pre} onScroll=${onScroll}>${shown}</pre>`}
    ${(stream.note || stream.isCut) && html`<p class="hint">${text(stream.note ?? "Earlier output is not shown.")}</p>`}</div>`;
}

/** Returns the worker of a job's last attempt if it may be part of an application, which reports neither its host nor CPU time. */
function applicationWorker(job) {
  const last = job.tries?.at(-1);
  const isMeasured = last?.host || last?.cpu_seconds || last?.max_rss_bytes;
  return ended(job) && !isMeasured && !job.purged && !isPrivate() && last?.worker;
}

function whyEmpty(job) {
  if (job.waits_for) return "The last attempt left none. A worker inside an application keeps it in its own log.";
  return ended(job) ? "None." : "Nothing printed yet.";
}

function Streams({ job }) {
  const { stdout, stderr, waiting, problem } = useLogs(job);
  // The Output card covers a completed job's stdout, unless only this card has the bytes.
  const hasStdout = stdout && (!job.output || job.output_expired && stdout.text), isEmpty = stderr && !(hasStdout && (stdout.text || stdout.note)) && !stderr.text.trim();
  const worker = (isEmpty || job.state === "failed") && applicationWorker(job); // such a worker uploads only a stack trace
  if (isEmpty && job.output && !worker) return null;
  return html`<${Card} id="logs" title="Logs">${hasStdout && html`<${Stream} name="stdout" stream=${stdout} />`}
    ${stderr && html`<${Stream} name="stderr" stream=${stderr}>${ended(job) && job.stderr_tail && html`<a class="button small" href=${`v1/jobs/${job.id}/stderr`} download="">Download all</a>`}<//>`}
    ${(waiting || isEmpty) && html`<p class="empty">${waiting ? text(waiting) : whyEmpty(job)}</p>`}
    ${worker && html`<p class="hint">A worker inside an application does not upload what its handlers print: look in that worker's own log (<code>${text(worker)}</code>). <a href="docs/workers#environment-and-logs">Handler processes</a> do.</p>`}
    <${Problem} error=${problem} /><//>`;
}

export const Logs = ({ job }) => html`<${Streams} key=${job.id + job.purged} job=${job} />`;
