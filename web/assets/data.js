// Polling for data that the event stream does not carry, and URL helpers.
import { useEffect, useState } from "./lib/preact-htm.js";
import { call } from "./store.js";

/** Reloads all data on the page. */
export const refresh = () => document.dispatchEvent(new Event("refresh"));

/** The time in milliseconds for which requests wait after a keystroke, since the next one would replace them. */
const typingPause = 250;
let typedAt = -Infinity;

/**
 * Shows the page at url at once, for a keystroke in a field. The URL is the only copy of the field's text, so every link
 * and action agrees with it. A field's consecutive edits are one entry of the history.
 */
export function editURL(url, field) {
  if (history.state === field) history.replaceState(field, "", url);
  else history.pushState(field, "", url);
  typedAt = performance.now();
  dispatchEvent(new HashChangeEvent("hashchange"));
}

/** Returns [data, error] for a GET of path. Polls at the given interval in seconds while the tab is
 * visible, without overlapping requests. An interval of 0 disables polling. */
export function useData(path, interval = 2) {
  const [result, setResult] = useState({});
  useEffect(() => {
    if (!path || !interval && result.path === path) return;
    let timer, latest, last;
    const cancel = () => {
      clearTimeout(timer);
      latest?.abort();
      latest = null;
    };
    const poll = async () => {
      cancel();
      if (document.hidden) return;
      const own = latest = new AbortController(), began = performance.now();
      const now = await call("GET", path, undefined, own).then((data) => ({ data }), (e) => ({ error: e.message }));
      if (own !== latest) return;
      if (last !== (last = JSON.stringify(now))) setResult((old) => ({ path, data: old.path === path ? old.data : null, ...now }));
      if (interval) timer = setTimeout(poll, Math.max(interval * 1000, 3 * (performance.now() - began)));
    };
    const stop = new AbortController();
    for (const name of ["refresh", "visibilitychange"]) document.addEventListener(name, poll, { signal: stop.signal });
    const pause = typedAt + typingPause - performance.now();
    if (pause > 0) timer = setTimeout(poll, pause);
    else poll();
    return () => { cancel(); stop.abort(); };
  }, [path, interval]);
  return result.path === path ? [result.data, result.error] : [];
}

/** Builds a query string, omitting empty values. */
export function query(params) {
  const text = String(new URLSearchParams(Object.entries(params).flatMap(([k, v]) => [v].flat().filter(Boolean).map((x) => [k, x]))));
  return text && "?" + text;
}

export const jobsURL = (filter) => "#/jobs" + query(filter);
export const runURL = (run) => "#/run/" + encodeURIComponent(run);
export const kindURL = (kind) => "#/kind/" + encodeURIComponent(kind);
export const runName = (run) => run.replace(/(.)~[^~]*$/s, "$1");

/** Returns the number of jobs in a state, or in all states. */
export const total = (t, state) => state ? t[state] : t.queued + t.leased + t.completed + t.failed + t.cancelled;
