// Builds a tar archive of a run's outputs in the browser.
import { bytes, count, fileName, plural } from "./format.js";
import { call, request } from "./store.js";
import { query } from "./data.js";
import { notify } from "./actions.js";

const maxFiles = 5000, maxBytes = 2 ** 30;

/** Returns the header, contents and padding of a GNU tar entry. */
function entry(name, type, blob) {
  const head = new Uint8Array(512), put = (at, s) => head.set(new TextEncoder().encode(s).slice(0, 100), at);
  const octal = (n, width) => Math.floor(n).toString(8).padStart(width, "0") + "\0";
  put(0, name);
  put(100, octal(0o644, 7) + octal(0, 7) + octal(0, 7) + octal(blob.size, 11) + octal(Date.now() / 1000, 11) + " ".repeat(8) + type);
  put(257, "ustar  ");
  put(148, octal(head.reduce((a, b) => a + b), 6));
  return [head, blob, new Uint8Array(-blob.size & 511)];
}

export async function saveOutputs(r) {
  if (r.totals.completed > maxFiles || r.output_bytes > maxBytes) throw new Error(`The browser can download at most ${count(maxFiles)} files or ${bytes(maxBytes)} at once. Use workmanager job output.`);
  const parts = [], names = new Set();
  let skipped = 0;
  for (let page = { more: true }; page.more;) {
    page = await call("GET", "v1/jobs" + query({ run: r.run, owner: r.owner, state: "completed", after: page.cursor }));
    for (const j of page.jobs) {
      if (j.output_expired || j.purged) { skipped++; continue; }
      notify(`Downloading file ${count(names.size + 1)} of ${count(r.totals.completed)}.`, "soft");
      const { output } = await call("GET", `v1/jobs/${j.id}?details=true`);
      let name = fileName(output?.name || (j.name || j.id) + ".out");
      if (names.has(name)) name = j.id + "/" + name;
      names.add(name);
      const path = fileName(r.name) + "/" + name; // type L holds a name of any length
      parts.push(...entry("././@LongLink", "L", new Blob([path + "\0"])), ...entry(path, "0", await (await request(`v1/jobs/${j.id}/output`)).blob()));
    }
  }
  notify(`${plural(names.size, "file")} saved.${skipped ? ` ${count(skipped)} skipped: already fetched or expired.` : ""}`, skipped ? "warn" : "good");
  if (!names.size) return;
  const href = URL.createObjectURL(new Blob([...parts, new Uint8Array(1024)]));
  Object.assign(document.createElement("a"), { href, download: fileName(r.name) + ".tar" }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
