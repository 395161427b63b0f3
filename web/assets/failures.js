// Failed or retrying jobs, grouped by error and kind, with the probable cause.
import { html, useState } from "./lib/preact-htm.js";
import { count, plain, plural, seconds, uncolour, when } from "./format.js";
import { jobsURL } from "./data.js";
import { canRetry, confirmAction } from "./actions.js";
import { useFiltered } from "./filters.js";
import { Card, errorText, Problem, text } from "./parts.js";

export const sameCommand = "To retry, run the same workmanager run command again.";

export function Verdict({ g }) {
  if (!canRetry(g)) return sameCommand;
  if (g.verdict === "files") return "It failed on several workers: check the input and what the job depends on.";
  return g.verdict === "machine" && html`<span class="warn">Check the machine: it fails only on ${text(g.workers[0])}.</span>`;
}

/** The number of causes that a card shows at first, so that the jobs below it stay on the screen. */
const foldedCauses = 3;

const exit = /^(exit \d+): /;

/** What differs between the card of the failed jobs and that of the retrying jobs. */
const variants = {
  failed: { id: "failures", title: "Failures", action: "retry", button: (n) => `Retry ${n}…` },
  retrying: { id: "retries", title: "Retrying", action: "reschedule", button: (n) => `Run ${n} now…` },
};

/** Returns a cause for each error and kind, most frequent first. The same error in two kinds seldom has one fix. */
function causesOf(failures) {
  const causes = failures.flatMap((f) => f.by_kind.map((k) => ({ ...k, error_key: f.error_key })));
  return causes.sort((a, b) => b.jobs - a.jobs);
}

/** Returns the causes of a folded card. The last is the newest of the others, which old failures must not hide. */
function fold(causes) {
  const others = causes.slice(foldedCauses - 1).sort((a, b) => seconds(b.first_at) - seconds(a.first_at));
  return [...causes.slice(0, foldedCauses - 1), ...others.slice(0, 1)];
}

/** Omits the exit code, and the middle of a long error. The cause is often at its end, after a query or a piece of code. */
function abridge(error) {
  const kept = 140;
  const chars = [...uncolour(error.replace(exit, ""))];
  if (chars.length > 2 * kept) chars.splice(kept, chars.length - 2 * kept, " … ");
  return chars.join("");
}

/** The buttons for the n jobs that filter selects within a cause. error is their key or their exact error. */
function Buttons({ cause, filter, error, n }) {
  const { action, button } = variants[filter.state];
  const subject = `${plain(uncolour(error))} in ${cause.kind}`;
  return html`<div class="acts"><a class="button small" href=${jobsURL(filter)} aria-label=${"Show: " + subject}>Show</a>
    ${canRetry(cause) && html`<button class="small" aria-label=${`${button(n)} ${subject}`} onClick=${() => confirmAction(action, { filter })}>${button(n)}</button>`}</div>`;
}

/** Lists the frequent and the newest exact errors of a cause, whose jobs filter selects. */
function Texts({ cause, filter, atLeast }) {
  const row = ({ error_text: error, jobs, last_at: lastAt }) => {
    const n = count(jobs) + (cause.texts_among ? "+" : atLeast);
    return html`<li key=${error}><span class="num">${n}</span><p>${errorText(abridge(error))} <span class="sub nowrap">last at ${when(lastAt)}</span></p>
      <${Buttons} cause=${cause} filter=${{ ...filter, error_text: error }} error=${error} n=${n} /></li>`;
  };
  return html`<div class="texts"><ul class="rows">${cause.texts.map(row)}</ul>
    ${cause.other_jobs && html`<p class="sub">And ${plural(cause.other_jobs, "other job")}.</p>`}
    ${cause.texts_among && html`<p class="sub">Counted among the newest ${plural(cause.texts_among, "job")}.</p>`}</div>`;
}

/** atLeast is "+" if the count is a lower bound. */
function Cause({ cause, filter, atLeast }) {
  const own = { ...filter, kind: cause.kind, error_key: [cause.error_key] };
  const n = count(cause.jobs) + atLeast;
  const facts = ["Kind " + cause.kind, exit.exec(cause.error_key)?.[1], "last at " + when(cause.last_at)];
  const isShown = uncolour(cause.example_error) === cause.error_key || cause.texts?.some((t) => t.error_text === cause.example_error);
  const example = !isShown && cause.example_error;
  return html`<li><span class=${"n " + filter.state}>${n}</span>
    <div><p class="name">${errorText(abridge(cause.error_key))}</p>
      ${example && html`<p>For example: ${errorText(abridge(example))}</p>`}
      <p class="sub">${facts.filter(Boolean).join(" · ")}</p>
      ${filter.state === "failed" && html`<p class="sub"><${Verdict} g=${cause} /></p>`}</div>
    <${Buttons} cause=${cause} filter=${own} error=${cause.error_key} n=${n} />
    ${cause.texts && html`<${Texts} cause=${cause} filter=${own} atLeast=${atLeast} />`}</li>`;
}

/** jobs is the number of jobs in the state that match filter. brief selects the overview's short form. */
export function Failures({ filter, state = "failed", jobs, brief }) {
  const { id, title, action, button } = variants[state];
  const all = { ...filter, state };
  const [isExpanded, setExpanded] = useState(false);
  const [list, error] = useFiltered(jobs > 0 && "v1/failures", all, { limit: brief ? foldedCauses : 20 }, 3);
  const causes = causesOf(list?.failures ?? []);
  const shown = isExpanded ? causes : fold(causes);
  const canExpand = !brief && causes.length > foldedCauses;
  const isCut = canExpand ? isExpanded && list.more : list?.more || shown.length < causes.length;
  const atLeast = list?.at_least ? "+" : "";
  const isComplete = list && !list.more && !list.at_least;
  const sum = count(isComplete ? causes.reduce((n, cause) => n + cause.jobs, 0) : jobs); // jobs may be older than the rows
  let aside = null;
  if (brief) {
    aside = html`<a href=${jobsURL(all)}>All ${sum}</a>`;
  } else if (state === "failed" && causes.length > 1 && causes.some(canRetry)) {
    aside = html`<button onClick=${() => confirmAction(action, { filter: all })}>${button("all " + sum)}</button>`;
  }
  return html`<${Card} id=${id} title=${brief ? title : title + " by error"} aside=${jobs > 0 && aside}>
    <${Problem} error=${error} />
    <ul class="rows groups live">${shown.map((cause) => html`<${Cause} key=${cause.kind + " " + cause.error_key} cause=${cause} filter=${all} atLeast=${atLeast} />`)}</ul>
    <p class="hint foot">${canExpand && html`<button class="link" onClick=${() => setExpanded(!isExpanded)}>${isExpanded ? "Show fewer" : "Show " + plural(causes.length - shown.length, "more cause")}</button>`}
      ${isCut && html`<span>These are the most frequent and the newest errors.</span>`}</p>
  <//>`;
}
