// Small things that every panel uses.
import { html, useEffect, useLayoutEffect, useRef, useState } from "./lib/preact-htm.js";
import { plain, shortID, uncolour, unescapeJSON, unseen } from "./format.js";
import { isPrivate, state } from "./store.js";

/** Renders user text with invisible characters escaped and its direction isolated. */
export const text = (s) => html`<bdi>${plain(s)}</bdi>`;

/** Renders the error of a job, which may be a coloured line of its stderr. */
export const errorText = (s) => text(uncolour(s));

/** Renders a message of the node, in which the paths of the manual are links. */
export function message(s) {
  const parts = plain(s).split(/(?<= )(\/docs\/[a-z-]+(?:#[a-z-]+)?)(?=[.,;]?(?: |$))/);
  return parts.map((part, i) => i % 2 ? html`<a href=${part.slice(1)}>${part}</a>` : part);
}

export const Problem = ({ error }) => error && html`<p class="error" role="alert">■ ${text(error)}</p>`;

/** A group of toggle buttons. of is a list of [value, label]. */
export function Choice({ label, of, value, set }) {
  return html`<div class="choice" role="group" aria-label=${label}>${of.map(([v, word]) => html`<button type="button" class="small" aria-pressed=${v === value} onClick=${() => set(v)}>${word}</button>`)}</div>`;
}

/** A segmented bar. Each part is [class, start, length] and has a minimum width. A running part is striped. */
export function Track({ of, parts }) {
  const share = (n) => 100 * n / of || 0;
  return html`<svg class="track" aria-hidden="true">${parts.map(([look, from, n]) => {
    const x = Math.min(share(from), 99.2), width = Math.max(share(n), 0.8);
    return look === "running" ? html`<line class=${look} x1=${x + "%"} x2=${x + width + "%"} y1="50%" y2="50%" />` : html`<rect class=${look} x=${x + "%"} width=${width + "%"} height="100%" />`;
  })}</svg>`;
}

/** A state in a pill. The symbol and the colour only repeat the word. */
export function Badge({ look: [mark, level], word }) {
  return html`<span class=${"badge " + level}><span aria-hidden="true">${mark}</span> ${word}</span>`;
}

const stateLooks = {
  queued: ["○", "soft"], running: ["▶", "busy"], completed: ["●", "good"], failed: ["■", "bad"], cancelled: ["▲", "warn"],
  retrying: ["○", "warn"], replaced: ["▲", "warn"], stopped: ["▲", "warn"], unanswered: ["○", "busy"],
};

/** Returns the word for a state of the API. */
export const stateWord = (state) => state === "leased" ? "running" : state;

/** Returns the word for a job with waits_for. */
function waitWord({ answers, children, sleep }) {
  if (answers && !sleep) return "unanswered";
  return sleep && !children ? "sleeping" : "waiting";
}

/** state is a job's state or the outcome of a schedule's slot. delayed and waitsFor say why a queued job is not due, if that is so. */
export function State({ state, delayed, waitsFor }) {
  let word = delayed === "retry" ? "retrying" : delayed ?? stateWord(state);
  if (waitsFor) word = waitWord(waitsFor);
  return html`<${Badge} look=${stateLooks[word] ?? stateLooks.queued} word=${word} />`;
}

/** Returns what a list calls a job: its name, or the end of its ID. */
export const jobTitle = (j) => j.name || shortID(j.id);

/** The start of an unnamed job's input. */
export const InputPreview = ({ j }) => j.preview && html`<code class="preview">${text(unescapeJSON(j.preview))}</code>`;

/** Returns the URL of a worker's row on the Machines page. */
export const workerURL = (name) => "#/machines/" + encodeURIComponent(name);

/** A worker's row in a table. If the URL names that worker, the row is marked and scrolled into view. */
export function WorkerRow({ name, children }) {
  const row = useRef(null);
  const isLinked = location.hash === workerURL(name);
  useEffect(() => { if (isLinked) row.current.scrollIntoView({ block: "center" }); }, [isLinked]);
  return html`<tr ref=${row} class=${isLinked ? "on" : null}>${children}</tr>`;
}

/** Renders the calling component again at an interval in seconds, for text that depends on the time. */
export function useTicks(interval) {
  const [, setTicks] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setTicks((n) => n + 1), interval * 1000);
    return () => clearInterval(timer);
  }, [interval]);
}

/** A large figure that links to its jobs. */
export function Tile({ name, href, value, note, warn }) {
  return html`<a href=${href}><span class="sub">${name}</span> <strong>${value}</strong> <span class=${warn ? "sub warn" : "sub"}>${note || ""}</span></a>`;
}

/** A list of labelled values. Each fact is [label, value], and is omitted without a value. */
export function Facts({ of, look = "facts" }) {
  return html`<dl class=${look}>${of.filter(([, value]) => value).map(([label, value]) => html`<div key=${label}><dt>${label}</dt><dd>${value}</dd></div>`)}</dl>`;
}

/** A section with its heading. */
export function Card({ id, title, wide = false, bad = false, aside = null, children }) {
  return html`<section class=${"card" + (wide ? " wide" : "") + (bad ? " bad" : "")} id=${id} aria-labelledby=${id + "-title"}>
    <div class="head"><h2 id=${id + "-title"}>${title}</h2>${aside}</div>
    ${children}
  </section>`;
}

/** A region that scrolls sideways, or if it is tall down too, reachable by keyboard. */
export function Scroll({ label, tall = false, children }) {
  return html`<div class=${tall ? "scroll tall" : "scroll"} tabindex="0" role="region" aria-label=${label}>${children}</div>`;
}

/** A button that copies. The clipboard exists only over HTTPS and on localhost;
 * elsewhere there is no button and the text can be selected. */
export function Copy({ text, what, label = "Copy" }) {
  const [said, say] = useState("");
  if (!navigator.clipboard) return null;
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      say("Copied");
    } catch {
      say("Copy failed");
    }
    setTimeout(() => say(""), 1500);
  };
  return html`<button type="button" class="small" aria-label=${label + " " + what} onClick=${copy}>${said || label}</button>`;
}

/** A line of a shell, with copy. */
export function Line({ text, what }) {
  return html`<div class="row tight"><code class="line" tabindex="0" role="region" aria-label=${what}>${text}</code><${Copy} text=${text} what=${what} /></div>`;
}

/** A confirmation dialog, with the focus on the harmless button.
 * ask is {title, text, yes, run} or null; with a field, run receives the field's text.
 * look is the class of the confirming button, "danger" by default. */
export function Ask({ ask, close }) {
  const dialog = useRef(null);
  const shown = useRef(null);
  shown.current = ask;
  const [error, setError] = useState("");
  const [busy, setBusy] = useState(false);
  useLayoutEffect(() => {
    if (!ask) return;
    setError("");
    setBusy(false);
    dialog.current?.showModal();
  }, [ask]);
  if (!ask) return null;
  const run = async () => {
    if (busy) return;
    setBusy(true);
    try {
      await ask.run(dialog.current.querySelector("input")?.value);
      if (shown.current === ask) dialog.current.close();
    } catch (e) {
      if (shown.current !== ask) return; // the user has gone back, and may see another question
      setError(e instanceof Error ? e.message : String(e));
      setBusy(false);
    }
  };
  // The close event comes late, when the dialog may already show the next question.
  const onClose = (e) => {
    if (!e.target.open) close();
  };
  return html`<dialog ref=${dialog} aria-labelledby="ask-title" aria-describedby="ask-text" onClose=${onClose}>
    <h2 id="ask-title">${ask.title}</h2>
    <div id="ask-text">${ask.text}</div>
    ${ask.field && html`<label for="ask-field" class="say">${ask.field}</label><input type="text" id="ask-field" autofocus autocomplete="off" onKeyDown=${(e) => e.key === "Enter" && run()} />`}
    <p class="error" role="alert">${error && "■ " + error}</p>
    <div class="row end">
      <button type="button" onClick=${() => dialog.current?.close()}>Go back</button>
      <button type="button" class=${ask.look ?? "danger"} disabled=${busy} onClick=${run}>${ask.yes}</button>
    </div>
  </dialog>`;
}

/** Quotes for a POSIX shell. Invisible characters become octal escapes. */
export function quote(s) {
  const octal = (c) => Array.from(new TextEncoder().encode(c), (b) => "\\" + b.toString(8).padStart(3, "0")).join("");
  if (s.match(unseen)) return "$'" + s.replace(/['\\]/g, octal).replace(unseen, octal) + "'";
  return /^[A-Za-z0-9_.,:@%+/-]+$|^-[\w=.,:/-]+$/.test(s) ? s : "'" + s.replaceAll("'", "'\\''") + "'";
}

/** Formats a run's template. A word needs no quotes for its placeholders. */
export const templateLine = (words) => words.map((w) => /^[^\s'"$|&;<>*?()]+$/.test(w) ? plain(w) : quote(w)).join(" ");

export const commandLine = (words) => words.map(quote).join(" ");

/** This node's URL, without a trailing slash. */
export const base = location.origin + location.pathname.slice(0, -1);

/** Returns the --node flag for this node, or "" for the default address. */
export function nodeFlag() {
  if (isPrivate()) return " --node @own";
  return location.protocol === "http:" && base.endsWith("//127.0.0.1:5000") ? "" : " --node " + quote(base);
}

/** Returns the start of a curl command for this node. Curl ignores an empty CURL_CA_BUNDLE, but refuses an empty --cacert. */
export function curl() {
  const ca = location.protocol === "https:" ? 'CURL_CA_BUNDLE="$WORKMANAGER_CA" ' : "";
  return ca + "curl" + (state.you.tokens ? ' -H "Authorization: Bearer $WORKMANAGER_TOKEN"' : "");
}
