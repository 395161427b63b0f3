// Failed jobs by their error, and whether a retry may help.
import { html } from "./lib/preact-htm.js";
import { count, plain, when } from "./format.js";
import { jobsAt, query, useData } from "./data.js";
import { retry } from "./actions.js";
import { Card, Problem, text } from "./parts.js";

export const sameCommand = "To retry, run the same workmanager run command again.";

export function Verdict({ g }) {
  if (g.local_only) return sameCommand;
  if (g.verdict === "files") return "The files: the same on several workers. A retry will not help.";
  return g.verdict === "machine" && html`<span class="warn">The machine: all on ${text(g.workers[0])}, while others succeed.</span>`;
}

const exit = /^(exit \d+): /;
const sum = (groups) => groups.reduce((n, g) => n + g.jobs, 0);

/** failed is how many jobs of the filter have failed; brief is for the overview. */
export function Failures({ filter, failed, brief }) {
  const [list, error] = useData(failed && "v1/failures" + query({ ...filter, limit: brief ? 5 : 20 }), 3);
  const groups = list?.failures ?? [], offered = groups.filter((g) => !g.local_only), hopeful = offered.filter((g) => g.verdict !== "files"), all = { ...filter, state: "failed" };
  const only = (some) => ({ ...all, error_key: some.map((g) => g.error_key) });
  const again = (some) => retry({ filter: only(some) }, sum(some));
  const aside = brief ? html`<a href=${jobsAt(all)}>all ${count(failed)}</a>` : offered.length > 0 && (offered.length > 1 || !hopeful.length) && html`<span class="group">
    ${hopeful.length > 0 && hopeful.length < offered.length && html`<button class="primary" onClick=${() => again(hopeful)}>Retry the ${count(sum(hopeful))} that may pass</button>`}
    ${offered.length < groups.length ? html`<button onClick=${() => again(offered)}>Retry ${count(sum(offered))}</button>`
      : html`<button onClick=${() => retry({ filter: all }, failed)}>Retry all ${count(failed)}</button>`}</span>`;
  return html`<${Card} id="failures" title=${brief ? "What fails" : "By error"} aside=${failed > 0 && aside}>
    <${Problem} error=${error} />
    <ul class="rows groups live">${groups.map((g) => html`<li key=${g.error_key}><span class="n">${count(g.jobs)}</span>
      <div><p class="name clamp">${text(g.error_key.replace(exit, ""))}</p><p class="sub">${g.kinds.concat(exit.exec(g.error_key)?.[1] ?? []).join(", ")} · last ${when(g.last_at)}. <${Verdict} g=${g} /></p></div>
      <div class="acts"><a class="button small" href=${jobsAt(only([g]))} aria-label=${"Show: " + plain(g.error_key)}>Show</a>
        ${hopeful.includes(g) && html`<button class="small" aria-label=${`Retry ${count(g.jobs)}: ${plain(g.error_key)}`} onClick=${() => again([g])}>Retry ${count(g.jobs)}</button>`}</div></li>`)}</ul>
    ${failed === 0 && html`<p class="empty">No job has failed.</p>`}
    ${list?.more && html`<p class="hint">These are the most frequent errors.</p>`}
  <//>`;
}
