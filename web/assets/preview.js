// @ts-check
// Shows the input, the output or a saved value of a job. Its bytes are never interpreted as markup.
import { html, useEffect, useState } from "./lib/preact-htm.js";
import { bytes, plain, unescapeJSON, when } from "./format.js";
import { request } from "./store.js";
import { sanitize } from "./logs.js";
import { Card, Copy, Problem } from "./parts.js";

/** @typedef {{bytes: number, type?: string, kept_until?: string}} JobContent */

const maxText = 16 << 10;
const maxValueText = 256 << 10;
const maxPicture = 20 << 20;
const maxIndent = 20;
const jsonToken = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/g;

/** @param {string} source */
export function isJSON(source) {
  try {
    JSON.parse(source);
    return true;
  } catch {
    return false;
  }
}

/**
 * Indents and colours valid JSON. It works on tokens, since parsing would round large numbers and reorder keys.
 * @param {string} source
 */
function formatJSON(source) {
  let depth = 0;
  const newline = () => "\n" + "  ".repeat(Math.min(depth, maxIndent));
  /** @type {string[]} */
  const tokens = unescapeJSON(source).match(jsonToken) ?? [];
  return tokens.map((token, i) => {
    switch (token) {
      case "{":
      case "[":
        depth++;
        return token + newline();
      case "}":
      case "]":
        depth--;
        return newline() + token;
      case ",":
        return token + newline();
      case ":":
        return ": ";
    }
    if (!token.startsWith('"')) return html`<span class="literal">${token.replace(/\s/g, "")}</span>`;
    return tokens[i + 1] === ":" ? plain(token) : html`<span class="string">${plain(token)}</span>`;
  });
}

/**
 * Decodes UTF-8, or UTF-16 with a byte order mark.
 * @param {ArrayBuffer} data
 */
function decode(data) {
  const mark = data.byteLength < 2 ? 0 : new DataView(data).getUint16(0);
  const encoding = { 0xfffe: "utf-16le", 0xfeff: "utf-16be" }[mark];
  return new TextDecoder(encoding).decode(data);
}

/** @param {{url: string, blob: JobContent, what: string, limit?: number, format?: (json: string) => unknown}} props */
function TextPreview({ url, blob, what, limit = maxText, format = formatJSON }) {
  const [head, setHead] = useState("");
  const [error, setError] = useState("");
  useEffect(() => {
    request(url, { headers: { Range: `bytes=0-${limit - 1}` } })
      .then((response) => response.arrayBuffer())
      .then((data) => setHead(decode(data)), (e) => setError(e.message));
  }, [url]);
  if (error) return html`<${Problem} error=${error} />`;
  const isWhole = blob.bytes <= limit;
  return html`<div class="copyable">
    <pre class="out" tabindex="0" role="region" aria-label=${"The " + what}>${isWhole && isJSON(head) ? format(head) : sanitize(head)}</pre>
    ${isWhole && html`<${Copy} text=${head} what=${"the " + what} />`}
  </div>
  ${!isWhole && html`<p class="hint">The first ${bytes(limit)}.</p>`}`;
}

/**
 * Formats a saved value. A string is shown as its text, since it may be a draft of many lines.
 * @param {string} json
 */
const formatValue = (json) => json.startsWith('"') ? sanitize(JSON.parse(json)) : formatJSON(json);

/**
 * The whole value of a step, or a link to it if it is binary or large.
 * @param {{job: string, step: {id: string, name: string, event: string, bytes?: number, preview?: string}}} props
 */
export function SavedValue({ job, step }) {
  const url = `v1/jobs/${job}/steps/${step.id}`;
  const size = step.bytes ?? 0;
  if (size === 0) return html`<p class="empty">The value is empty.</p>`;
  if (step.preview && size <= maxValueText) {
    return html`<${TextPreview} url=${url} blob=${{ bytes: size }} what=${`value of ${plain(step.name)}, ${step.event}`} limit=${maxValueText} format=${formatValue} />`;
  }
  return html`<p class="empty">Only text of up to ${bytes(maxValueText)} is shown. <a href=${url} download="">Download ${bytes(size)}</a></p>`;
}

/** @param {{url: string, what: string}} props */
function Picture({ url, what }) {
  const [isBroken, setBroken] = useState(false);
  if (isBroken) return html`<${Problem} error=${`The ${what} has an image header but cannot be displayed.`} />`;
  return html`<img class="picture" src=${url} alt=${"The " + what} onError=${() => setBroken(true)} />`;
}

/**
 * Chooses the preview by the media type that the node has detected. A worker's claim or a file name is never trusted.
 * @param {{url: string, blob: JobContent, what: string}} props
 */
function Preview({ url, blob, what }) {
  const type = blob.type ?? "this type";
  if (type.startsWith("text/")) return html`<${TextPreview} url=${url} blob=${blob} what=${what} />`;
  if (/^image\/(png|jpeg|gif|webp)$/.test(type) && blob.bytes <= maxPicture) return html`<${Picture} url=${url} what=${what} />`;
  return html`<p class="empty">No preview of ${type}: only text and images up to ${bytes(maxPicture)} are shown.</p>`;
}

/**
 * The card of a job's input or output. missing says why the node does not have the bytes, if that is so.
 * @param {{job: string, what: "input" | "output", blob: JobContent, missing?: unknown}} props
 */
export function Content({ job, what, blob, missing }) {
  const url = `v1/jobs/${job}/${what}`;
  const isShown = !missing && blob.bytes > 0;
  const facts = [bytes(blob.bytes), isShown && blob.kept_until && "kept until " + when(blob.kept_until)].filter(Boolean).join(", ");
  const download = isShown && html`<a class="button small" href=${url} download="" aria-label=${"Download the " + what}>Download</a>`;
  const aside = blob.bytes > 0 && html`<span class="group"><span class="sub">${facts}</span>${download}</span>`;
  return html`<${Card} id=${what} title=${what === "input" ? "Input" : "Output"} aside=${aside}>
    ${isShown ? html`<${Preview} url=${url} blob=${blob} what=${what} />` : html`<p class="empty">${missing || `The ${what} is empty.`}</p>`}
  <//>`;
}
