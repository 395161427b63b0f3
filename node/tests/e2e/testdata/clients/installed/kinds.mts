// The test only compiles this. Each expected error is a mistake that the types must catch.
import { type Action, type Attempt, Client, FakeClient, type Handlers, type Job, JobFailed, Permanent, StepFailed } from "workmanager";

interface Kinds {
  mail: { to: string };
  charge: { cents: number };
  sweep: undefined;
}

export async function typed(queue: Client<Kinds>) {
  await queue.submit("mail", { to: "ann@example.com" }, { retries: 5 });
  await queue.submit("sweep");
  // @ts-expect-error unknown kind
  await queue.submit("mial", { to: "ann@example.com" });
  // @ts-expect-error the data of another kind
  await queue.submit("mail", { cents: 5 });
  // @ts-expect-error no data
  await queue.submit("mail");

  await queue.submitMany([{ kind: "mail", data: { to: "ann@example.com" }, retries: 5 }, { kind: "sweep" }], { ack: "both" });
  await queue.submitMany([1, 2].map((cents) => ({ kind: "charge", data: { cents } })));
  // @ts-expect-error the data of another kind
  await queue.submitMany([{ kind: "mail", data: { cents: 5 } }, { kind: "charge", data: { cents: 5 } }]);
  // @ts-expect-error no data
  await queue.submitMany([{ kind: "mail" }]);
  // @ts-expect-error ack belongs to the call
  await queue.submitMany([{ kind: "sweep", ack: "both" }]);

  await queue.work("mail", (job) => job.json().to.toLowerCase());
  await queue.work({ charge: (job) => job.json().cents.toFixed(), sweep: (job) => job.retriesLeft });
  // @ts-expect-error unknown kind
  await queue.work("mial", () => {});
  // @ts-expect-error unknown kind
  await queue.work({ mial() {} });
  // @ts-expect-error a member of another kind's data
  await queue.work("mail", (job) => job.json().cents);
  // @ts-expect-error the handler of another kind
  await queue.work({ mail: (job: Attempt<Kinds["charge"]>) => job.json() });

  await queue.setSchedule("nightly", { cron: "@daily", kind: "sweep" });
  await queue.cancel({ kind: "mail" });
  // @ts-expect-error unknown kind
  await queue.setSchedule("nightly", { cron: "@daily", kind: "swep" });
  // @ts-expect-error unknown kind
  await queue.cancel({ kind: "mial" });
  // @ts-expect-error unknown kind
  queue.jobs({ kind: "mial" });

  const submit = <Kind extends keyof Kinds>(kind: Kind, data: Kinds[Kind]) => queue.submit(kind, data);
  await submit("charge", { cents: 5 });
}

export async function faked() {
  const fake = new FakeClient<Kinds>({ mail: (job) => job.json().to });
  await typed(fake);
  await fake.output(await fake.submit("sweep"));
  // @ts-expect-error the data of another kind
  await fake.submit("mail", { cents: 5 });
  // @ts-expect-error a member of another kind's data
  await fake.work("mail", (job) => job.json().cents);
  await untyped(fake, "any", {});
}

export async function untyped(queue: Client, kind: string, handlers: Handlers) {
  await queue.submit(kind);
  await queue.submitMany([{ kind }, { kind: "any", data: 1 }]);
  await queue.work(kind, (job) => job.json().anything);
  await queue.work(handlers);
  await queue.retry({ kind });
  await queue.setSchedule("nightly", { cron: "@daily", kind });
  await new Client().submit("any", 1, { delay: 5 });
  await new FakeClient({ greet: (job) => job.json().name }).submit("other", {});
}

export async function filters(queue: Client): Promise<[Job[], Action[]]> {
  const jobs = [await queue.retry("id")];
  for await (const job of queue.jobs({ state: "retrying", limit: 5 })) {
    jobs.push(await queue.cancel(job), await queue.reschedule(job, { delay: 5 }));
  }
  // @ts-expect-error unknown filter
  await queue.cancel({ gruop: "acct-7" });
  return [jobs, [await queue.cancel({ group: "acct-7", dryRun: true }), await queue.reschedule({ state: "snoozed", delay: "1m" })]];
}

export async function lists(queue: Client, ids: readonly string[], jobs: Job[]): Promise<Action[]> {
  // @ts-expect-error a list gives no job
  jobs.push(await queue.cancel(ids));
  // @ts-expect-error only reschedule takes a time
  await queue.retry(ids, { delay: 5 });
  return [await queue.cancel([]), await queue.retry(jobs, { dryRun: true }), await queue.reschedule(["id", ...jobs], { delay: 5 })];
}

// A subclass or a stub may know only the overload for a job.
export class Audited extends Client {
  override async cancel(job: Job | string): Promise<Job> {
    return super.cancel(job);
  }

  override async reschedule(job: Job | string, options?: { delay?: number | string; runAt?: Date | string }): Promise<Job> {
    return super.reschedule(job, options);
  }
}

export class AuditedFake extends FakeClient<Kinds> {
  override async cancel(job: Job | string) {
    return this.get(job);
  }
}

export function stubs(queue: Client, known: Job): Pick<Client, "cancel" | "reschedule" | "retry">[] {
  queue.cancel = async (job) => ({ ...known, id: typeof job === "string" ? job : job.id });
  return [
    { cancel: async () => known, reschedule: async () => known, retry: async () => known },
    { cancel: (job: Job | string) => queue.get(job), reschedule: (job: Job | string) => queue.get(job), retry: (job: Job) => queue.get(job) },
    { cancel: (job) => queue.cancel(job), reschedule: (job, options) => queue.reschedule(job, options), retry: (job) => queue.get(job) },
    { cancel: (job) => queue.get(job), reschedule: (job) => queue.reschedule(job), retry: (job) => queue.retry(job) },
  ];
}

export async function results(queue: Client, ids: string[]) {
  const jobs: Job[] = await Promise.all(ids.map(queue.cancel, queue));
  const { changed } = await queue.cancel({ label: "acct-7" });
  // @ts-expect-error a filter gives no job
  jobs.push(await queue.cancel({ label: "acct-7" }));
  // @ts-expect-error unknown filter
  await queue.reschedule({ state: "snoozed", dealy: 5 });
  return changed;
}

export async function unset(text: string | undefined, count: number | undefined) {
  const queue = new Client({ token: text });
  await queue.submit("any", 1, { key: text, retries: count });
  await queue.work("any", () => {}, { concurrency: count });
  await queue.cancel({ kind: "any", label: text });
}

export async function monitored(requestID: string | undefined) {
  const headers = () => ({ requestID });
  const queue = new Client<Kinds>({ headers });
  await new FakeClient({}, { headers }).submit("sweep", undefined, { headers: { a: "b" } });
  // @ts-expect-error the function must not be async
  new Client({ headers: async () => ({ a: "b" }) });
  await queue.work("sweep", (job) => job.headers.requestID, { onError: (error, job) => error instanceof Permanent || job.retriesLeft === 0 });
}

type Json = string | number | boolean | null | readonly Json[] | { [key: string]: Json | undefined };
type Dated = Date | Dated[] | { [key: string]: Dated };

// As in the AI SDK.
type Source = string | Uint8Array | ArrayBuffer | Buffer | URL | { type: "url"; url: URL };
type Message = { role: "tool"; output: Json } | { role: "user"; content: string | { type: "file"; data: Source }[] };

export async function savedTypes(job: Attempt, json: Json, dated: Dated, messages: Message[]) {
  json = await job.step("json", () => json);
  json = await job.step("dated", () => dated);
  messages.push(...(await job.step("reply", async () => ({ messages }))).messages);

  const pair: [string, number] = await job.step("pair", (): [Date, number] => [new Date(), 1]);
  const { links, bytes } = await job.step("page", () => ({ links: [new URL("https://example.com")], bytes: new Uint8Array() }));
  const texts: string[] = links;
  // @ts-expect-error bytes inside a saved object are JSON
  bytes.subarray(1);
}

export async function redo(queue: Client, job: Job): Promise<[Job, Action, Action]> {
  const { retries, max_backoff, waits_for } = job;
  const wait: [boolean | undefined, string | undefined] = [waits_for?.sleep, waits_for?.until];
  await queue.count({ state: "unanswered" });
  // @ts-expect-error only retry takes redo
  await queue.cancel({ kind: "order", redo: "ship" });
  return [await queue.retry(job, { redo: "ship" }), await queue.retry([job], { redo: "ship" }), await queue.retry({ kind: "order", redo: "page *" })];
}

export async function steps(job: Attempt<Kinds["mail"]>, fake: FakeClient<Kinds>) {
  const plan = await job.step("plan", async () => ({ topics: ["a"], at: new Date(), seen: new Set([1]) }));
  const saved: { topics: string[]; at: string; seen: number[] } = plan;
  // @ts-expect-error a saved date is text
  plan.at.getTime();
  const bytes: string = (await job.step("file", () => new Uint8Array())).toString("hex");
  const nothing: null = await job.step("send", async () => {});
  (await job.step("any", () => JSON.parse("{}"))).anything;
  await job.step("a", () => 1).catch((error) => error instanceof StepFailed && error.step.length);

  const parts: string[] = await job.run<string>("research", "dig", plan.topics, { retries: 5 });
  const mixed: (string | JobFailed)[] = await job.run<string>("b", "dig", [], { returnExceptions: true });
  // @ts-expect-error an output may be a JobFailed
  parts.push(...(await job.run<string>("c", "dig", [], { returnExceptions: true })));
  // @ts-expect-error a text is no list of inputs
  await job.run("d", "dig", "topic");
  // @ts-expect-error a child takes its parent's label
  await job.run("e", "dig", [], { label: "acct-7" });

  const answer = await job.waitFor<{ ok: boolean }>("approval", { timeout: "3d" });
  // @ts-expect-error null at the timeout
  answer.ok;
  await job.sleep("cool off", "1h");

  await fake.answer(job.id, "approval", { ok: true });
  await fake.drain({ advance: "1d" });
  await fake.drain({ mail: (attempt) => attempt.json().to }, { advance: 5 });
  await new FakeClient().drain({ any: (attempt) => attempt.json() });
}
