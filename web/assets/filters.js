// @ts-check
// Job filters. The same object gives a list's URL, its query and the body of a bulk action.
import { plain, uncolour } from "./format.js";
import { jobsURL, query, useData } from "./data.js";
import { stateWord } from "./parts.js";

/** @typedef {Record<string, string | string[] | undefined>} Filter */

/**
 * The filters by their name in the API. flag is the name on the command line, if it differs.
 * A list shows a filter that has no field of its own as a chip, which removes it.
 * @type {Record<string, {label: string, flag?: string, isChip?: boolean}>}
 */
export const filters = {
  state: { label: "State" },
  kind: { label: "Kind" },
  run: { label: "Run" },
  label: { label: "Label" },
  group: { label: "Group" },
  owner: { label: "Owner" },
  since: { label: "Submitted" },
  q: { label: "Name or ID begins with", flag: "search", isChip: true },
  name: { label: "Name", flag: "search", isChip: true },
  error: { label: "Error contains" },
  error_key: { label: "Error", flag: "error", isChip: true },
  error_text: { label: "Exact error", flag: "error-text", isChip: true },
};

/** The values of the state filter that select queued jobs by the reason for their delay. */
export const delayStates = ["retrying", "snoozed", "unanswered", "scheduled", "held"];

/** @param {Filter} filter */
export const selectsDelayed = (filter) => delayStates.includes(String(filter.state));

/**
 * Reports whether a filter selects by error, which only failed and retrying jobs can match.
 * @param {Filter} filter
 */
export const selectsErrors = (filter) => Boolean(filter.error || filter.error_key || filter.error_text);

/**
 * Reports whether a filter can match hash jobs. They have no name, tags or delay, so a search finds them only by ID.
 * @param {Filter} filter
 */
export function mayMatchHashJobs(filter) {
  const selectsOtherKind = filter.kind && filter.kind !== "sha512";
  const selectsName = filter.name || /[^-0-9a-f]/i.test(String(filter.q ?? ""));
  const selectsTags = filter.run || filter.label || filter.group;
  return !(selectsOtherKind || selectsName || selectsTags || selectsDelayed(filter));
}

/**
 * Reports whether the jobs of a filter wait for a time, which "Run now" can change.
 * @param {Filter} filter
 */
export const canReschedule = (filter) => selectsDelayed(filter) && filter.state !== "held" && filter.state !== "unanswered";

/**
 * Returns the filter for /v1/runs and /v1/kinds, which count every state. It returns null if they cannot select the same jobs.
 * @param {Filter} filter
 */
export function summaryFilter(filter) {
  if (filter.group || filter.since || selectsDelayed(filter)) return null;
  return failureFilter(filter);
}

/**
 * Returns the filter for /v1/failures, without a state. It returns null if that route cannot select the same jobs.
 * @param {Filter} filter
 */
export function failureFilter(filter) {
  if (filter.q || filter.name) return null;
  return { ...filter, state: undefined };
}

/**
 * Is useData for a route that takes a filter.
 * @param {string | false | undefined} route
 * @param {Filter} filter
 * @param {object} params the other query parameters
 * @param {number} [interval]
 */
export function useFiltered(route, filter, params, interval) {
  return useData(route && route + query({ ...filter, ...params }), interval);
}

/**
 * Describes a filter: "State: retrying. Kind: mail."
 * @param {Filter} filter
 */
export function describeFilter(filter) {
  /** @type {Filter} */
  const words = { ...filter, state: stateWord(filter.state) };
  const given = Object.keys(filters).filter((key) => words[key]);
  return given.map((key) => `${filters[key].label}: ${plain(uncolour(String(words[key])))}.`).join(" ");
}

/**
 * Returns the URL of the jobs in a job's group. Owners may use the same key for different groups.
 * @param {{group?: string, owner?: string}} job
 * @param {string} [state]
 */
export const groupURL = (job, state) => jobsURL({ group: job.group, owner: job.owner, state });
