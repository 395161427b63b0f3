// What the event stream does not tell is asked for, while somebody looks.
import { useEffect, useState } from "./lib/preact-htm.js";
import { call } from "./store.js";

/** Makes all that is shown be asked for again. */
export const refresh = () => document.dispatchEvent(new Event("refresh"));

/** Returns the answer to a GET, null until there is one, and the error of the last try. It asks
 * again after so many seconds, one request at a time; with 0 it keeps what it has. */
export function useData(path, every = 2) {
  const [got, set] = useState({});
  useEffect(() => {
    if (!path || !every && got.path === path) return;
    let timer, turn = 0, last;
    const look = async () => {
      clearTimeout(timer);
      if (document.hidden) return;
      const mine = ++turn, began = performance.now();
      const now = await call("GET", path).then((data) => ({ data }), (e) => ({ error: e.message }));
      if (mine !== turn) return;
      if (last !== (last = JSON.stringify(now))) set((was) => ({ path, data: was.path === path ? was.data : null, ...now }));
      if (every) timer = setTimeout(look, Math.max(every * 1000, 3 * (performance.now() - began)));
    };
    const stop = new AbortController();
    for (const name of ["refresh", "visibilitychange"]) document.addEventListener(name, look, { signal: stop.signal });
    look();
    return () => { turn++; clearTimeout(timer); stop.abort(); };
  }, [path, every]);
  return got.path === path ? [got.data, got.error] : [];
}

/** The query of an address, without what is empty. */
export function query(of) {
  const text = String(new URLSearchParams(Object.entries(of).flatMap(([k, v]) => [v].flat().filter(Boolean).map((x) => [k, x]))));
  return text && "?" + text;
}

export const jobsAt = (filter) => "#/jobs" + query(filter);
export const runAt = (run) => "#/run/" + encodeURIComponent(run);
export const runName = (run) => run.replace(/(.)~[^~]*$/s, "$1");

/** How many jobs totals have in a state, or in all. */
export const total = (t, state) => state ? t[state] : t.queued + t.leased + t.completed + t.failed + t.cancelled;

/** The part of a filter that runs, failures and kinds take; null if they would not match its jobs. */
export const grouping = ({ state, q, name, since, ...rest }) => q || name || since ? null : rest;
