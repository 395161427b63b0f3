// @ts-check
// The list of schedules.
import { html } from "./lib/preact-htm.js";
import { fromNow, when } from "./format.js";
import { isPrivate, state } from "./store.js";
import { kindURL, useData } from "./data.js";
import { Card, Scroll, text } from "./parts.js";

/** @typedef {{name: string, owner?: string, cron: string, zone: string, kind: string, next: string[], error?: string}} Schedule */

/** @param {{s: Schedule}} props */
function Row({ s }) {
  const [next] = s.next;
  const owner = state.you.role === "operator" && s.owner;
  return html`<tr>
    <th scope="row">${text(s.name)} ${owner && html`<span class="sub">of ${text(owner)}</span>`}</th>
    <td><a href=${kindURL(s.kind)}>${s.kind}</a></td>
    <td><code>${text(s.cron)}</code> <span class="sub">${text(s.zone)}</span></td>
    <td>${next && `${when(next, true)}, ${fromNow(next)}`}${s.error && html`<p class="warn">▲ ${text(s.error)}</p>`}</td>
  </tr>`;
}

/**
 * The schedules of one kind, or of all.
 * @param {{kind?: string}} props
 */
export function Schedules({ kind }) {
  const [list] = useData(!isPrivate() && "v1/schedules", 10);
  /** @type {Schedule[]} */
  const all = list?.schedules ?? [];
  const shown = all.filter((s) => !kind || s.kind === kind);
  return shown.length > 0 && html`<${Card} id="schedules" title="Schedules"><${Scroll} label="Table of schedules" tall>
    <table class="wrap live"><caption class="hidden">Schedules</caption>
      <thead><tr>${["Name", "Kind", "Cron", "Next"].map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
      <tbody>${shown.map((s) => html`<${Row} key=${s.owner + " " + s.name} s=${s} />`)}</tbody>
    </table>
  <//><//>`;
}
