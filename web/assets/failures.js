// Failed jobs grouped by error, with the probable cause.
import { html } from "./lib/preact-htm.js";
import { count, plain, uncolour, when } from "./format.js";
import { jobsURL, query, useData } from "./data.js";
import { canRetry, retry } from "./actions.js";
import { Card, errorText, Problem, text } from "./parts.js";

export const sameCommand = "To retry, run the same workmanager run command again.";

export function Verdict({ g }) {
  if (!canRetry(g)) return sameCommand;
  if (g.verdict === "files") return "It failed on several workers: check the input and what the job depends on.";
  return g.verdict === "machine" && html`<span class="warn">Check the machine: it fails only on ${text(g.workers[0])}.</span>`;
}

const exit = /^(exit \d+): /;
const sum = (groups) => groups.reduce((n, g) => n + g.jobs, 0);

/** failed is the number of failed jobs that match filter. brief selects the overview's short form. */
export function Failures({ filter, failed, brief }) {
  const [list, error] = useData(failed && "v1/failures" + query({ ...filter, limit: brief ? 5 : 20 }), 3);
  const groups = list?.failures ?? [], retryable = groups.filter(canRetry), all = { ...filter, state: "failed" };
  const filterFor = (subset) => ({ ...all, error_key: subset.map((g) => g.error_key) });
  const retryGroups = (subset) => retry({ filter: filterFor(subset) }, sum(subset));
  const aside = brief ? html`<a href=${jobsURL(all)}>All ${count(failed)}</a>` : retryable.length > 1 && html`<span class="group">
    ${retryable.length < groups.length ? html`<button onClick=${() => retryGroups(retryable)}>Retry ${count(sum(retryable))}</button>`
      : html`<button onClick=${() => retry({ filter: all }, failed)}>Retry all ${count(failed)}</button>`}</span>`;
  return html`<${Card} id="failures" title=${brief ? "Failures" : "Failures by error"} aside=${failed > 0 && aside}>
    <${Problem} error=${error} />
    <ul class="rows groups live">${groups.map((g) => html`<li key=${g.error_key}><span class="n">${count(g.jobs)}</span>
      <div><p class="name clamp">${errorText(g.error_key.replace(exit, ""))}</p>${g.example && html`<p class="clamp">${g.jobs > 1 ? "For example: " : "Value: "}${errorText(g.example)}</p>`}<p class="sub">${["Kind " + g.kinds.join(", "), exit.exec(g.error_key)?.[1], "last at " + when(g.last_at)].filter(Boolean).join(" · ")}</p><p class="sub"><${Verdict} g=${g} /></p></div>
      <div class="acts"><a class="button small" href=${jobsURL(filterFor([g]))} aria-label=${"Show: " + plain(uncolour(g.error_key))}>Show</a>
        ${canRetry(g) && html`<button class="small" aria-label=${`Retry ${count(g.jobs)}: ${plain(uncolour(g.error_key))}`} onClick=${() => retryGroups([g])}>Retry ${count(g.jobs)}</button>`}</div></li>`)}</ul>
    ${list?.more && html`<p class="hint">These are the most frequent errors.</p>`}
  <//>`;
}
