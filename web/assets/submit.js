// The Submit page: input by drop, paste or file chooser, an estimate of the duration, and the
// equivalent shell command.
import { html, useEffect, useRef, useState } from "./lib/preact-htm.js";
import { about, bytes, money, plain, plural } from "./format.js";
import { keep, load, newKey, remember, state } from "./store.js";
import { query, refresh, runURL } from "./data.js";
import { base, Card, Choice, commandLine, curl, Line, nodeFlag, quote } from "./parts.js";

/** A whole number as the API takes it, NaN if it is none. A separator must precede three digits, since 1,5 is not 15. */
export function iterations(text) {
  const isWhole = /^(\d+|\d{1,3}([_, ]\d{3})+)$/.test(text.trim());
  const n = isWhole ? BigInt(text.replaceAll(/\D/g, "")) : 0n; // Number would round 2^53 + 1 down
  return n >= 1n && n <= 2n ** 53n ? Number(n) : NaN;
}

/** What so many iterations take, in words. */
export function estimate(s, n) {
  if (!s || !(n >= 1)) return "How many times SHA-512 is applied, 1 to 2^53.";
  if (n === 1) return "Completes immediately: the node hashes the data during the upload.";
  const f = s.fleet, speed = s.lane_rate;
  if (!speed && !s.Workers) return f.kind === "none" || f.paused ? "No worker is connected: the job would wait." : "No worker is running. One will be launched.";
  const words = [];
  if (speed) words.push(sentence(about(n / speed) + " of computing on one lane"));
  if (s.queued > 0 && s.forecast.left_seconds) words.push(`${plural(s.queued, "job")} queued ahead, finishing in ${roughly(s.forecast.left_seconds)}.`);
  if (f.kind === "ec2") {
    words.push(f.price_per_iteration ? `Cost ${money(n * f.price_per_iteration)} at list prices.` : "Cost unknown: no price is known yet.");
  } else {
    words.push("No cost: EC2 is not used.");
  }
  return words.join(" ");
}

function roughly(s) {
  return (s < 1 ? "" : "about ") + about(s);
}

/** Turns a duration such as "5 s" or "under 1 s" into a sentence. */
function sentence(words) {
  return (words.startsWith("under") ? "U" + words.slice(1) : "About " + words) + ".";
}

/** Uploads a file and resolves to the job ID. Uses XMLHttpRequest because fetch reports no upload progress. */
function send(file, params, key, progress) {
  return new Promise((done, failed) => {
    const form = new FormData();
    form.append("data", file);
    const req = new XMLHttpRequest();
    req.open("PUT", "enqueue" + params);
    req.setRequestHeader("Idempotency-Key", key);
    req.upload.addEventListener("progress", (p) => progress(p.lengthComputable ? p.loaded / p.total : 0));
    req.addEventListener("loadend", () => {
      let answer = null;
      try {
        answer = JSON.parse(req.responseText);
      } catch {
        // Reported below.
      }
      if (req.status === 200 && answer) done(answer["Work ID"]);
      else failed(new Error(answer?.detail ?? (req.status ? `The node answered ${req.status} ${req.statusText}.` : "The node did not answer.")));
    });
    req.send(form);
  });
}

/** Splits a command into words as a shell would. Returns null for any other shell syntax. */
function split(command) {
  const piece = /'([^']*)'|"((?:[^"\\]|\\.)*)"|\\(.)|([^\s'"\\|&;<>$`])/g, word = new RegExp(`(?:${piece.source})+`, "g");
  if (command.replace(word, "").trim()) return null;
  return command.match(word)?.map((w) => w.replace(piece, (_, single, double, escaped, bare) => single ?? double?.replace(/\\(["\\$`])/g, "$1") ?? escaped ?? bare));
}

const kindQuery = ([kind, ...args], more) => query({ kind, ...more }) + args.map((a) => "&arg=" + encodeURIComponent(a)).join("");

/** Returns the equivalent shell command: for a program job if words is set, else for n iterations. */
function shell(how, files, words, n) {
  const names = files.length ? files.map((f) => f.name.replace(/^-/, "./-")) : ["FILE"], count = n >= 1 ? n : 1000000;
  if (how === "curl") {
    const noGlob = /[[\]{}]/.test(names[0]) ? " -g" : "";
    return `${curl()}${noGlob} -T ${quote(names[0])} ${quote(`${base}/enqueue` + (words ? kindQuery(words) : "?iterations=" + count))}`;
  }

  const flags = words ? ["--kind", words[0], ...words.slice(1).flatMap((arg) => ["--arg", arg])] : ["-n", String(count)];
  return `workmanager enqueue ${commandLine([...names, ...flags])} --wait${nodeFlag()}`;
}

/** A small file is accepted before the second click of a double click, which would then ask for a file. */
function ignoreSecondClick(e) {
  if (e.detail > 1) e.preventDefault();
}

/** offered is a kind that has a worker. Without one, the form defaults to a hash job if the node can compute it.
 * A folded form opens on a click, or when it gets files. */
export function Submit({ s, offered, isFolded }) {
  const [chosen, setChain] = useState(() => load("workmanager.chain", null));
  const canHash = !s || s.Workers > 0 || s.fleet.kind !== "none";
  const chain = Boolean(chosen ?? (canHash && !offered));
  const [command, setCommand] = useState("");
  const [files, setFiles] = useState([]);
  const [text, setText] = useState("1000000");
  const [over, setOver] = useState(false);
  const [error, setError] = useState("");
  const [sent, setSent] = useState("");
  const [part, setPart] = useState(-1);
  const [how, setHow] = useState("cli");
  const unfinished = useRef(null); // of a submit that has failed: the remaining files, the settings, the key and the number sent
  const n = iterations(text), words = split(command), size = files.reduce((sum, f) => sum + f.size, 0);

  const choose = (some) => {
    setOver(false);
    if (!some?.length) return;
    setFiles([...some]);
    setError("");
    setSent("");
  };
  useEffect(() => { // handles a paste outside any input field
    const paste = (e) => {
      if (e.target instanceof Element && e.target.closest("input, textarea, dialog")) return;
      const data = e.clipboardData;
      if (!data) return;
      const words = data.getData("text/plain");
      const f = data.files[0] ?? (words ? new File([words], "pasted.txt", { type: "text/plain" }) : null);
      if (!f) return;
      e.preventDefault();
      choose([f]);
    };
    document.addEventListener("paste", paste);
    return () => document.removeEventListener("paste", paste);
  }, []);

  const submit = async (e) => {
    e.preventDefault();
    if (!files.length) return setError("Choose a file first: drop it, paste it, or use the button.");
    if (!chain && !words) return setError("Give a kind and any arguments, with all quotes closed. For pipes and variables: sh -c '…'");
    if (!chain && /\{[./#]*\}/.test(command)) return setError("Only workmanager run expands {}. Here the program reads each file from stdin.");
    if (chain && !(n >= 1)) return setError(`${JSON.stringify(text)} is not a whole number from 1 to 9007199254740992 (2^53).`);
    setError("");
    setSent("");
    setPart(0);

    // A request that failed may have made its job. So the same submit keeps its keys, and resumes at that file.
    const settings = chain ? n : command;
    const isRepeat = unfinished.current?.files === files && unfinished.current.settings === settings;
    const upload = isRepeat ? unfinished.current : { files, settings, key: newKey(), sent: 0 };
    const run = words && words[0] + "~" + upload.key.slice(0, 8);
    unfinished.current = null;
    for (const [i, file] of files.entries()) {
      try {
        const params = chain ? "?iterations=" + n : kindQuery(words, { run, name: file.name });
        const id = await send(file, params, upload.key + "-" + upload.sent, (p) => setPart((i + p) / files.length));
        upload.sent++;
        setSent(chain ? html`<a href=${"#/job/" + id}><code>${id}</code></a>` : html`<a href=${runURL(run)}>${plural(upload.sent, "job")}</a>`);
        if (chain) remember(id);
      } catch (err) {
        setError(plain(file.name + ": " + err.message));
        upload.files = files.slice(i);
        unfinished.current = upload;
        break;
      }
    }
    const unsent = unfinished.current?.files ?? [];
    setFiles((now) => now === files ? unsent : now);
    refresh();
    setPart(-1);
  };
  const drag = (e) => {
    e.preventDefault();
    setOver(true);
  };
  const drop = (e) => {
    e.preventDefault();
    choose(e.dataTransfer?.files);
  };
  const chooseFromInput = (e) => {
    choose(e.target.files);
    e.target.value = ""; // or choosing the same files again would not be a change
  };
  const chooseType = (on) => {
    setChain(on);
    keep("workmanager.chain", on);
  };
  const type = html`<${Choice} label="Job type" value=${chain} set=${chooseType} of=${[[false, "Program job"], [true, "Hash job"]]} />`;
  const form = html`
    <form onSubmit=${submit} onInput=${() => setChain(chain)} novalidate>
      <div class=${"drop" + (over ? " over" : "")} id="drop" onDragEnter=${drag} onDragOver=${drag} onDragLeave=${() => setOver(false)} onDrop=${drop}>
        <input type="file" id="file" class="hidden" multiple onChange=${chooseFromInput} />
        <label for="file" class="button">Choose files</label>
        <span id="file-name">${files.length ? html`<strong>${files[1] ? plural(files.length, "file") : plain(files[0].name)}</strong>, ${bytes(size)}` : "or drop them here, or paste text"}</span>
      </div>
      <div class="field">
        ${chain ? html`<label for="iterations">Iterations</label>` : html`<label for="command">Kind</label>`}
        <div class="row">
          ${chain ? html`<input type="text" id="iterations" inputmode="numeric" autocomplete="off" value=${text} aria-describedby="estimate" onInput=${(e) => setText(e.target.value)} />`
          : html`<input type="text" id="command" placeholder=${offered ?? "gzip"} autocapitalize="off" spellcheck=${false} value=${command} aria-describedby="estimate" onInput=${(e) => setCommand(e.target.value)} />`}
          <button type="submit" class="primary" id="enqueue" disabled=${part >= 0} onClick=${ignoreSecondClick}>${chain ? "Enqueue" : "Run"}</button>
        </div>
        <p class="hint" id="estimate">${chain ? estimate(s, n) : `Each file is the input of one job. Enter a kind that a worker offers${state.you.tokens ? ", and any arguments" : ""}.`}</p>
      </div>
      ${part >= 0 && size > 1 << 20 ? html`<progress max="1" value=${part} aria-label="Upload" />` : null}
      <p class="error" id="submit-error" role="alert">${error && "■ " + error}</p>
      <p class="good" id="submit-sent" role="status">${sent && html`● Accepted: ${sent}`}</p>
    </form>
    <div class="same">
      <${Choice} label="Equivalent command" value=${how} set=${setHow} of=${[["cli", "Command line"], ["curl", "curl"]]} />
      <${Line} text=${shell(how, files, !chain && (words ?? ["KIND"]), n)} what="the equivalent command" />
    </div>`;
  if (!isFolded) return html`<${Card} id="submit" title="Submit jobs" aside=${type}>${form}<//>`;
  return html`<details class="card" id="submit" open=${files.length > 0 || Boolean(sent)}><summary>Submit jobs</summary><div class="head say">${type}</div>${form}</details>`;
}
