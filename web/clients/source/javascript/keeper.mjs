// Renews a worker's leases from a thread while a handler blocks the event loop, as execFileSync does.

import { Buffer } from "node:buffer";
import process from "node:process";
import { Worker as Thread } from "node:worker_threads";

import { now } from "./encoding.mjs";

/** @import { Lease } from "./leasing.mjs" */
/** @import { Transport } from "./transport.mjs" */

const MAX_BLOCK = 3600; // after which a blocked worker counts as dead
const FIRST_RECORDS = 64;

// The thread's code is text, so that no bundler, minifier or coverage tool changes it.
const KEEPER_CODE = String.raw`
  const load = process.getBuiltinModule;
  const { parentPort } = load("node:worker_threads");
  const TICKETS_PER_REQUEST = 100;
  const CHECKS_PER_INTERVAL = 4;
  const now = () => performance.now() / 1000;

  const watches = new Map();
  parentPort.on("message", ({ id, table, settings }) => {
    clearInterval(watches.get(id));
    if (settings?.defaultCAs) trust(settings.defaultCAs);
    if (table) watches.set(id, watch(id, table, settings));
    else watches.delete(id);
  });

  // An equal list is not set, since it would replace OpenSSL's store, which no list shows.
  function trust(certificates) {
    const tls = load("node:tls");
    if (certificates.join() !== tls.getCACertificates().join()) tls.setDefaultCACertificates(certificates);
  }

  // Renews a worker's leases whenever its heartbeat stands still.
  function watch(id, table, settings) {
    const times = new Float64Array(table.times);
    let beat = times[0];
    let beatSeenAt = now();
    let renewedAt = -Infinity;
    let hasWarned = false;

    return setInterval(async () => {
      if (times[0] !== beat) {
        beat = times[0];
        beatSeenAt = now();
        hasWarned = false;
        return;
      }

      const blockedFor = now() - beatSeenAt;
      if (blockedFor > settings.maxBlock || now() < renewedAt + settings.interval) return;
      renewedAt = now();
      try {
        await renew(readTickets(table, beat + blockedFor), settings);
      } catch (error) {
        if (!hasWarned) parentPort.postMessage({ id, reason: (error.errors ?? [error]).join("; ") });
        hasWarned = true;
      }
    }, (1000 * settings.interval) / CHECKS_PER_INTERVAL);
  }

  // Returns the tickets of a table, or none once a job has timed out, since that job may be the one that blocks.
  function readTickets({ times, texts, width }, time) {
    const tickets = [];
    for (const [record, deadline] of new Float64Array(times).subarray(1).entries()) {
      if (deadline === 0) continue;
      if (deadline < time) return [];
      const bytes = new Uint8Array(texts, record * width, width);
      tickets.push(String.fromCharCode(...bytes.subarray(0, bytes.indexOf(0))));
    }
    return tickets;
  }

  // Sends each request to all nodes, so that a frozen one delays nothing.
  async function renew(tickets, { urls, path, token, ca }) {
    const headers = { "Content-Type": "application/json" };
    if (token) headers.Authorization = "Bearer " + readToken(token);
    while (tickets.length > 0) {
      const body = JSON.stringify({ leases: tickets.splice(0, TICKETS_PER_REQUEST) });
      await Promise.any(urls.map((url) => post(url + path, { headers, ca }, body)));
    }
  }

  // A token is ASCII, so dropping all other bytes decodes any file that the client accepts.
  function readToken(token) {
    if (!token.startsWith("@")) return token;
    const text = load("node:fs").readFileSync(token.slice(1), "latin1").replace(/[^ -~]/g, "");
    return text.trim().replace(/^(["'])(.*)\1$/, "$2");
  }

  function post(url, options, body) {
    return new Promise((resolve, reject) => {
      const protocol = load(url.startsWith("https:") ? "node:https" : "node:http");
      const request = protocol.request(url, { ...options, method: "POST", agent: false, timeout: 5000 });
      request.on("error", reject);
      request.on("timeout", () => request.destroy(new Error("timed out")));
      request.on("response", (response) => {
        response.on("error", reject).resume();
        if (response.statusCode === 200) resolve();
        else reject(new Error("HTTP " + response.statusCode));
      });
      request.end(body);
    });
  }`;

/**
 * Shares a worker's leases with the thread. A message for each job would cost short jobs a fifth more CPU time, so
 * they are in shared memory, which the thread reads only while the event loop is blocked. Neither side locks it: a
 * torn read means that the loop runs again, and at worst a node refuses a ticket.
 */
export class LeaseKeeper {
  /** @type {Thread | undefined} It serves all workers, from the first job until the last of them closes. */
  static #thread;
  /** @type {Map<number, LeaseKeeper>} The keepers that use the thread, by ID. */
  static #keepers = new Map();
  static #lastID = 0;

  #id = ++LeaseKeeper.#lastID;
  #transport;
  #path;
  #interval;
  /** @type {unknown} Why the thread does not run. */
  #error;

  /** @type {number[]} */
  #freeRecords = [];
  /** @type {Float64Array<ArrayBufferLike>} The last heartbeat, and then each record's deadline, or 0 if it is free. */
  #times = Float64Array.of(now());
  /** @type {Buffer} Each record's ticket, which a zero byte ends. */
  #texts = Buffer.alloc(0);
  #width = 0; // of a record in #texts

  /**
   * @param {Transport} transport
   * @param {string} path The path and query of a renewal.
   * @param {number} interval The time between renewals.
   */
  constructor(transport, path, interval) {
    this.#transport = transport;
    this.#path = path;
    this.#interval = interval;
  }

  /** Shows that the event loop runs. It warns after a block during which no thread ran. */
  beat() {
    const time = now();
    if (this.#error && time - this.#times[0] > this.#interval) {
      this.#warn(this.#error);
      this.#error = undefined;
    }
    this.#times[0] = time;
  }

  /**
   * Keeps a lease until it is deleted.
   * @param {Lease} lease
   */
  add(lease) {
    if (lease.record !== undefined) return;
    const { ticket } = lease;
    if (this.#freeRecords.length === 0 || ticket.length >= this.#width) this.#grow(ticket.length);

    const record = /** @type {number} */ (this.#freeRecords.pop());
    const start = record * this.#width;
    this.#texts.write(ticket, start, "latin1");
    this.#texts[start + ticket.length] = 0;
    this.#times[1 + record] = Infinity;
    lease.record = record;
  }

  /**
   * Sets when a job times out. A block that lasts beyond then lets all leases expire.
   * @param {Lease} lease
   * @param {number} deadline
   */
  setDeadline({ record }, deadline) {
    if (record !== undefined) this.#times[1 + record] = deadline;
  }

  /** @param {Lease} lease */
  delete(lease) {
    if (lease.record === undefined) return;

    this.#times[1 + lease.record] = 0;
    this.#freeRecords.push(lease.record);
    lease.record = undefined;
  }

  close() {
    if (!LeaseKeeper.#keepers.delete(this.#id)) return;
    LeaseKeeper.#thread?.postMessage({ id: this.#id });
    if (LeaseKeeper.#keepers.size > 0) return;

    LeaseKeeper.#thread?.terminate();
    LeaseKeeper.#thread = undefined;
  }

  /**
   * Moves the records to memory that has room for another ticket, and passes that to the thread.
   * @param {number} ticketLength
   */
  #grow(ticketLength) {
    const oldCount = this.#times.length - 1;
    const count = this.#freeRecords.length > 0 ? oldCount : Math.max(2 * oldCount, FIRST_RECORDS);
    for (let record = oldCount; record < count; record++) this.#freeRecords.push(record);

    const times = new Float64Array(new SharedArrayBuffer((1 + count) * Float64Array.BYTES_PER_ELEMENT));
    times.set(this.#times);
    this.#times = times;

    const width = ticketLength < this.#width ? this.#width : 2 * ticketLength;
    const texts = Buffer.from(new SharedArrayBuffer(count * width));
    for (let record = 0; record < oldCount; record++) {
      this.#texts.copy(texts, record * width, record * this.#width, (record + 1) * this.#width);
    }
    this.#texts = texts;
    this.#width = width;

    try {
      this.#share();
    } catch (error) {
      this.#error = error; // as under --permission without --allow-worker
    }
  }

  #share() {
    const table = { times: this.#times.buffer, texts: this.#texts.buffer, width: this.#width };
    const settings = { ...this.#transport.access(), path: this.#path, interval: this.#interval, maxBlock: MAX_BLOCK };
    LeaseKeeper.#thread ??= LeaseKeeper.#startThread();
    LeaseKeeper.#keepers.set(this.#id, this);
    LeaseKeeper.#thread.postMessage({ id: this.#id, table, settings });
  }

  static #startThread() {
    // Without the flags and NODE_OPTIONS, the thread loads none of the application's --import modules.
    const thread = new Thread(KEEPER_CODE, { eval: true, execArgv: [], env: { ...process.env, NODE_OPTIONS: "" } });
    thread.on("message", ({ id, reason }) => {
      const keeper = LeaseKeeper.#keepers.get(id);
      if (keeper) keeper.#warn(reason);
    });
    thread.on("error", (error) => {
      for (const keeper of LeaseKeeper.#keepers.values()) keeper.#error = error;
    });
    thread.unref();
    return thread;
  }

  /** @param {unknown} reason */
  #warn(reason) {
    this.#transport.warn(`cannot renew leases while the event loop is blocked, so jobs may run twice: ${reason}`);
  }
}
