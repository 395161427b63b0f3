// The public types: jobs, schedules, filters, actions, handlers and options.
// An option's type includes undefined, for callers that compile with exactOptionalPropertyTypes.

/** @import { Blob, Buffer } from "node:buffer" */
/** @import { JobFailed } from "./errors.mjs" */

/** @typedef {number | string | {total(unit: "seconds"): number}} Duration Seconds, a string such as "10m", or a Temporal.Duration. */

/** @typedef {Date | string | {epochNanoseconds: bigint}} Time A Date, RFC 3339, or a Temporal.Instant or ZonedDateTime. */

/**
 * A job as the API returns it. /docs/api describes the fields.
 * @typedef {object} Job
 * @property {string} id
 * @property {"queued" | "leased" | "completed" | "failed" | "cancelled"} state
 * @property {string} kind
 * @property {number} attempts
 * @property {number} priority
 * @property {string} created_at
 * @property {"both" | "local"} durability
 * @property {string} [name]
 * @property {string[]} [labels]
 * @property {string} [error]
 * @property {string} [run_at]
 * @property {"scheduled" | "retry" | "snoozed" | "held"} [delayed]
 * @property {string} [group]
 * @property {boolean} [unique]
 * @property {boolean} [parallel]
 * @property {string} [finished_at]
 * @property {number} [output_bytes]
 * @property {string} [output_type]
 * @property {string} [owner]
 * @property {string} [node]
 * @property {string} [durability_reason]
 * @property {boolean} [replicated]
 * @property {boolean} [purged]
 * @property {string} [run]
 * @property {boolean} [local_only]
 * @property {number} [retries]
 * @property {string} [max_backoff]
 * @property {number} [input_bytes]
 * @property {string} [preview]
 * @property {boolean} [arriving]
 * @property {string} [arriving_from]
 * @property {string} [worker]
 * @property {number} [progress]
 * @property {number} [run_seconds]
 * @property {Try[]} [tries]
 * @property {Try[]} [stopped]
 * @property {string} [parent]
 * @property {WaitsFor} [waits_for]
 * @property {number} [exit_code]
 * @property {string} [signal]
 * @property {number} [seconds]
 * @property {number} [cpu_seconds]
 * @property {number} [max_rss_bytes]
 * @property {string} [host]
 * @property {string} [value]
 * @property {boolean} [output_expired]
 * @property {boolean} [output_delivered]
 * @property {boolean} [lost]
 * @property {string[]} [command]
 * @property {string[]} [env]
 * @property {string[]} [files]
 * @property {JobContent} [input]
 * @property {JobContent} [output]
 * @property {string} [stderr_tail]
 * @property {string} [error_key]
 * @property {string} [folded_error_key]
 * @property {number} [behind]
 * @property {boolean} [behind_at_least]
 * @property {StepEvent[]} [steps]
 * @property {number} [step_count]
 * @property {string[]} [final_failures]
 * @property {ChildTotals} [children]
 * @property {number} [cost]
 * @property {string} [stdin]
 * @property {string} [dir]
 * @property {number} [iterations]
 * @property {number} [done]
 * @property {number} [rate]
 * @property {number} [eta]
 * @property {number} [checkpoints]
 * @property {number} [resumed_from]
 * @property {boolean} [pulled]
 */

/**
 * What can end a job's snooze early: one of the answers, or the end of its children.
 * @typedef {object} WaitsFor
 * @property {string[]} [answers]
 * @property {number} [children]
 * @property {boolean} [sleep] The answers would only cut sleeps short.
 * @property {string} [until] The first deadline of the waits and sleeps.
 */

/**
 * The description of a saved step.
 * @typedef {object} StepEvent
 * @property {string} id
 * @property {string} name
 * @property {string} event
 * @property {string} at
 * @property {number} [bytes]
 * @property {string} [preview]
 * @property {boolean} [deleted]
 */

/**
 * The number of a job's children in each state.
 * @typedef {object} ChildTotals
 * @property {number} open
 * @property {number} completed
 * @property {number} failed
 * @property {number} cancelled
 */

/**
 * A finished or stopped attempt of a job.
 * @typedef {object} Try
 * @property {number} [attempt]
 * @property {string} at
 * @property {number} seconds
 * @property {string} [worker]
 * @property {string} [error]
 * @property {number} [exit_code]
 * @property {number} [cpu_seconds]
 * @property {number} [max_rss_bytes]
 * @property {string} [host]
 * @property {number} [slot]
 */

/**
 * The description of a job's input or output.
 * @typedef {object} JobContent
 * @property {number} bytes
 * @property {string} [name]
 * @property {string} [type]
 * @property {string} [kept_until]
 */

/**
 * Selects the jobs that meet all its conditions. No value may be empty or undefined.
 * @template {string} [Kind=string]
 * @typedef {object} Filter
 * @property {Job["state"] | "retrying" | "snoozed" | "scheduled" | "held" | "unanswered" | undefined} [state]
 * @property {Kind | undefined} [kind]
 * @property {string | undefined} [group]
 * @property {string | undefined} [label]
 * @property {string | undefined} [owner]
 * @property {string | undefined} [run]
 * @property {string | undefined} [name]
 * @property {string | undefined} [search] The start of the name or the ID.
 * @property {string | undefined} [error] A part of the error of a failed job or, with the state "retrying", of the last attempt.
 * @property {string | string[] | undefined} [errorKey]
 * @property {Date | Duration | undefined} [since] The earliest submission, as a time or as a duration before now.
 */

/**
 * With dryRun, the jobs are only counted.
 * @template {string} [Kind=string]
 * @typedef {Filter<Kind> & {dryRun?: boolean}} ActionOptions
 */

/**
 * The filter or list of cancel, retry and reschedule. Two type parameters of these methods, which no caller sets, let a
 * subclass or a stub implement only the overload for a job:
 *
 * - TypeScript replaces Erased with any when it compares overloads, so any method matches the overload for a filter.
 * - Hidden is any in a call, which selects both branches below. In a stub it selects the first, which no value has.
 *   A parameter without an annotation is then a job or an ID, provided that all overloads have equal type parameters.
 * @template Options
 * @template Hidden
 * @typedef {Hidden extends string ? string & {id: never} : Options & {id?: never}} FilterArgument
 */

/** @typedef {{delay?: Duration, runAt?: Time}} RescheduleOptions */

/** @typedef {{redo?: string | undefined}} RetryOptions redo names failed steps or runs to repeat, even final ones; * matches any text. */

/**
 * The result of cancel, purge, retry or reschedule with a list or a filter.
 * @typedef {object} Action
 * @property {number} matched
 * @property {number} changed
 * @property {number} skipped
 * @property {string} [why] Why the first skipped job was skipped.
 * @property {number} [would_change] Set by a dry run.
 */

/** @typedef {Record<Job["state"], number>} Counts The number of jobs in each state. */

/**
 * One execution of a job, as its handler sees it.
 * @template [Payload=any]
 * @typedef {object} Attempt
 * @property {string} id The job's ID, the same in every attempt. Use it to make side effects idempotent.
 * @property {string} kind
 * @property {string} name
 * @property {number} attempt The number of this attempt, from 1. Snoozes and interrupted runs count.
 * @property {number} [retriesLeft] How often the job can be retried after this attempt. Absent if the node does not report it.
 * @property {string} [group] Absent if the job has none, or belongs to another client.
 * @property {string} [label] Absent if the job has none, or belongs to another client.
 * @property {Record<string, string>} headers Empty if the job has none.
 * @property {string[]} args
 * @property {number | undefined} timeout
 * @property {Buffer} input
 * @property {() => string} text Returns the input as UTF-8 text.
 * @property {() => Payload} json Returns the input as a JSON value, or undefined if it is empty.
 * @property {AbortSignal} signal Aborted when the handler should return. Its result is then discarded.
 * @property {(fraction: number) => void} progress Reports how much is done, from 0 to 1. It never blocks.
 * @property {(text: string | Uint8Array | null | undefined) => void} emit Adds to the text that Client.follow yields
 *   while the job runs. Bytes are a stream of UTF-8. It never blocks or fails.
 * @property {<T>(name: string, action: () => T) => Promise<Saved<Awaited<T>>>} step Calls action and saves its value, or
 *   returns the value that an earlier attempt has saved under name. A name may be used once in an attempt. If action
 *   throws, the attempt ends as in waitFor, and the step is tried again: each has the job's retries. Its last failure,
 *   or a Permanent, is saved, and step throws StepFailed. So catch expected errors and set timeouts inside action.
 * @property {Run & RunKeepingFailures} run Runs a child job for each input, and returns their outputs in order: JSON
 *   values, text, bytes, or null. If a child fails, run throws JobFailed once all have ended. The inputs must be equal
 *   in each attempt. It suspends the job, as waitFor does.
 * @property {<Answer = any>(name: string, options: {timeout: Duration}) => Promise<Answer | null>} waitFor Returns the
 *   value of Client.answer, or null at the timeout. Meanwhile the job has no slot: once no step has run for 50 ms,
 *   signal is aborted and the call rejects. A later attempt runs the handler from the top. So compensate only in steps.
 * @property {(name: string, delay: Duration) => Promise<void>} sleep Continues after delay, or at an answer with that
 *   name. It suspends the job, as waitFor does.
 */

/**
 * The options of the children of Attempt.run.
 * @typedef {object} RunOptions
 * @property {number | undefined} [retries]
 * @property {Duration | undefined} [timeout]
 * @property {Duration | undefined} [maxBackoff]
 * @property {boolean | undefined} [returnExceptions] Each child that has failed gives a JobFailed as its output.
 */

/**
 * @typedef {<Output = any>(name: string, kind: string, inputs: Iterable<unknown> & object,
 *   options?: RunOptions & {returnExceptions?: false | undefined}) => Promise<Output[]>} Run
 */

/**
 * @typedef {<Output = any>(name: string, kind: string, inputs: Iterable<unknown> & object,
 *   options: RunOptions) => Promise<(Output | JobFailed)[]>} RunKeepingFailures
 */

/**
 * What a step returns for a value, also in the first attempt: a Buffer for bytes, and otherwise the value's JSON form.
 * @template T
 * @typedef {0 extends 1 & T ? any : T extends ArrayBufferView | ArrayBuffer | Blob ? Buffer : T extends void ? null : JSONForm<T>} Saved
 */

/**
 * The messages of AI libraries may hold bytes in place of text, or a link. Those stay as declared, so that a saved
 * message is still one for the compiler. Only an array type, unlike a mapped one, may be recursive.
 * @template T
 * @template [Union=T]
 * @typedef {T extends string | number | boolean | bigint | null | undefined | {type: "url", url: object} ? T
 *   : [T, string] extends [ArrayBufferView | ArrayBuffer, Union] ? T
 *   : T extends {toJSON(): infer Form} ? Form
 *   : T extends ReadonlySet<infer Item> ? JSONForm<Item>[]
 *   : T extends ReadonlyMap<string, infer Value> ? Record<string, JSONForm<Value>>
 *   : T extends readonly (infer Item)[] ? (Item[] extends T ? JSONForm<Item>[] : {[Key in keyof T]: JSONForm<T[Key]>})
 *   : T extends Function ? undefined
 *   : T extends object ? {[Key in keyof T]: JSONForm<T[Key]>}
 *   : T} JSONForm
 */

/**
 * A change of the text that a job's handler emits, or the job's end.
 * @typedef {object} TextUpdate
 * @property {string} text All text of the handler's latest call so far.
 * @property {string} added The end of text that is new.
 * @property {boolean} restart The text of earlier updates is void, as after a retry.
 * @property {Job["state"]} state
 * @property {boolean} ended The job has ended, and this is the last update.
 * @property {boolean} whole With ended: text is known to be all that the handler's last call has emitted.
 */

/**
 * @template [Payload=any]
 * @typedef {(job: Attempt<Payload>) => unknown} Handler
 */

/**
 * A handler for each kind.
 * @template [Kinds=Record<string, any>]
 * @typedef {{[Kind in keyof Kinds]: Handler<Kinds[Kind]>}} Handlers
 */

/**
 * The arguments of submit after the kind. The data may be omitted if its type allows undefined.
 * @template Payload
 * @typedef {[data: Payload, options?: SubmitOptions] | (undefined extends Payload ? [] : never)} SubmitArguments
 */

/**
 * A job of submitMany. The data may be omitted if its type allows undefined.
 * @template [Kinds=Record<string, any>]
 * @template {keyof Kinds} [Kind=keyof Kinds]
 * @typedef {{[K in Kind]: {kind: K} & ({data: Kinds[K]} | (undefined extends Kinds[K] ? {data?: undefined} : never)) & Omit<SubmitOptions, "ack">}[Kind]} NewJob
 */

/** @typedef {Record<string, string | undefined>} JobHeaders At most 2 KiB in all. An undefined value is omitted. */

/**
 * @typedef {object} SubmitOptions
 * @property {string | undefined} [key] Submitting again with the same key returns the same job.
 * @property {string | undefined} [name]
 * @property {string | undefined} [label]
 * @property {string[] | undefined} [args]
 * @property {number | undefined} [priority]
 * @property {number | undefined} [retries]
 * @property {Duration | undefined} [timeout]
 * @property {Duration | undefined} [delay]
 * @property {Time | undefined} [runAt]
 * @property {Duration | undefined} [maxBackoff]
 * @property {string | undefined} [group] The jobs of a group run one at a time, in order.
 * @property {boolean | undefined} [unique] The job replaces the unique ones of its group and kind that wait. It takes no key.
 * @property {boolean | undefined} [parallel] The job waits for nothing, and the other jobs of its group wait for it.
 * @property {"both" | "local" | undefined} [ack]
 * @property {JobHeaders | undefined} [headers] For the handler, such as a trace ID. They override those of the client's function.
 */

/**
 * @template {string} [Kind=string]
 * @typedef {object} ScheduleOptions
 * @property {string} cron Five fields, such as "30 2 * * *".
 * @property {string | undefined} [zone] Such as "Europe/Berlin"; UTC by default.
 * @property {Duration | undefined} [catchUp] How late a missed slot still runs; 24 hours by default.
 * @property {boolean | undefined} [overlap] A job does not wait for that of the previous slot.
 * @property {Kind} kind
 * @property {unknown} [data] The input, as for submit.
 * @property {string | undefined} [label]
 * @property {string[] | undefined} [args]
 * @property {number | undefined} [priority]
 * @property {number | undefined} [retries]
 * @property {Duration | undefined} [timeout]
 * @property {Duration | undefined} [maxBackoff]
 * @property {string | undefined} [owner] For operators.
 */

/**
 * @typedef {object} LimitOptions
 * @property {number | undefined} [concurrency] The maximum number of running jobs.
 * @property {number | undefined} [perLabel] The same for each label. It implies fair.
 * @property {string | undefined} [rate] The attempts that may start per period, such as "100/1m".
 * @property {boolean | undefined} [fair] Labels take turns.
 */

/**
 * The limits that a kind has.
 * @typedef {{concurrency?: number, per_label?: number, rate?: string, fair?: boolean}} Limit
 */

/**
 * A cron entry as the API returns it. /docs/api describes the fields.
 * @typedef {object} Schedule
 * @property {string} name
 * @property {string} cron
 * @property {string} zone
 * @property {string} kind
 * @property {string[]} next
 * @property {string} [owner]
 * @property {string} [catch_up]
 * @property {boolean} [overlap]
 * @property {string} [data]
 * @property {string[]} [args]
 * @property {string} [label]
 * @property {number} [priority]
 * @property {number} [retries]
 * @property {number} [timeout]
 * @property {string} [max_backoff]
 * @property {string} [changed_at]
 * @property {string} [error]
 * @property {ScheduleSlot} [last]
 * @property {ScheduleSlot} [last_ended]
 * @property {string[]} [warnings]
 */

/**
 * A scheduled time, and the outcome of its job. /docs/api describes the fields.
 * @typedef {object} ScheduleSlot
 * @property {string} slot
 * @property {string} job
 * @property {"queued" | "held" | "retrying" | "snoozed" | "running" | "completed" | "failed" | "cancelled" | "replaced"} outcome
 * @property {string} at
 * @property {string} [error]
 */

/**
 * @typedef {object} WorkOptions
 * @property {number | undefined} [concurrency] The maximum number of running handlers; 1 by default.
 * @property {Duration | undefined} [shutdownTimeout] How long running handlers may continue after a stop; 25 by default.
 * @property {Duration | undefined} [lease] If the process dies, other workers get its jobs within this time; 30 by default.
 * @property {string | undefined} [name] The worker's name; by default the host name and the process ID.
 * @property {AbortSignal | undefined} [signal] Stops the worker, as SIGTERM does.
 * @property {boolean | undefined} [signals] Whether the worker handles SIGTERM and SIGINT; true by default.
 * @property {((error: unknown, job: Attempt) => unknown) | undefined} [onError] Called once for each attempt that fails or times out.
 *   The failure is final if error is a Permanent or job.retriesLeft is 0.
 */

export {};
