// HTTP requests to the nodes: failover, retries, TLS and the parsing of responses.

import { Buffer } from "node:buffer";
import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import process from "node:process";
import tls from "node:tls";

import { now, sleep } from "./encoding.mjs";
import { duration, Unavailable, WorkmanagerError } from "./errors.mjs";
import { withOwnSignal } from "./signals.mjs";

export const RESPONSE_TIMEOUT = 5; // a node that is silent for this long, beyond a long poll, counts as frozen
const WARNING_INTERVAL = 60; // between the warnings about one kind of refusal
const STALE_PROBE_TIMEOUT = 1; // for the response of a stale node's peer
const STALE_PROBE_PAUSE = 5; // after a probe has found no alternative to a stale node
const REPEAT_WINDOW = 5; // how long after its start a call may repeat at once, so that slow refusals do not add up

const MAX_REPEATS = 12; // of one call; see web/client/repeat.go
const LARGE_BODY = 1 << 20;
const TIMEOUT_MESSAGE = "timed out";

export const TEMPORARY_STATUSES = [408, 429, 502, 503, 504];
const GATEWAY_STATUSES = [502, 503, 504]; // from a proxy that cannot reach its node
export const NODE_STATUSES = [401, 405, 421, 500, 507]; // waiting does not help, but the other node may

/**
 * Returns a parser for a JSON response that has the given member.
 * @param {string} name
 * @returns {(body: Buffer) => any}
 */
export function objectWith(name) {
  return (body) => {
    const value = JSON.parse(String(body));
    if (!(name in value)) throw new Error(`no member ${name}`);
    return value;
  };
}

/**
 * @typedef {object} RequestOptions
 * @property {Record<string, string | number | boolean | string[] | undefined>} [query]
 * @property {Buffer | string} [body]
 * @property {Record<string, string>} [headers]
 * @property {number} [wait] The length of a long poll.
 * @property {boolean} [prefersWait] wait is in whole seconds, and is sent in the header Prefer.
 * @property {number} [timeout] How long a node may be silent beyond wait.
 * @property {number} [retryFor]
 * @property {AbortSignal} [signal]
 * @property {(body: Buffer, status: number) => any} [parse] Decodes a successful response, or throws if it is
 *   not a node's. With parse, any response of a proxy but 413 means that the node is unavailable.
 * @property {boolean} [isSubmit] A successful response shows that the node is not frozen.
 * @property {boolean} [isServed] A node has served the worker or the feed that sends the request. See asOutage.
 * @property {{node: Node, failure: Failure}} [tried] A failure that counts as the first try at its node.
 * @property {(failure: Failure) => void} [onFailure] Called after each failed try.
 * @property {(headers: http.IncomingHttpHeaders) => void} [onSuccess] Called with the headers of the successful response.
 */

/** @typedef {{method: string, headers: Record<string, string>, timeout: number}} HTTPOptions */

/**
 * Why one node did not serve a request.
 * @typedef {object} Failure
 * @property {WorkmanagerError} error
 * @property {number} [retryAfter]
 * @property {boolean} [mayPeerServe] The node has indicated that its refusal does not hold for its peer.
 */

/**
 * Returns the addresses in a text. It follows SplitURLs in web/client/workloop/urls.go.
 * @param {string | undefined} nodes
 */
export function splitNodes(nodes) {
  const text = trim(String(nodes ?? ""));
  const isURLWithUser = /^(\w+:\/\/)?[^/@]*@[^@,\s]*$/.test(text); // its password may contain a separator
  return isURLWithUser ? [text] : text.split(/[\s,]+/).filter(Boolean);
}

/**
 * Returns a node's URL, or throws an error that omits any user and password.
 * @param {string} address
 * @param {string} defaultScheme
 */
function parseNodeURL(address, defaultScheme) {
  try {
    const url = new URL(address.includes("://") ? address : `${defaultScheme}://${address}`);
    if (url.protocol === "http:" || url.protocol === "https:") return url;
  } catch {
    // The error quotes the whole address.
  }
  const redacted = address.replace(/^(\w+:\/\/)?.*@/s, "$1***@");
  const error = new TypeError(`invalid node URL "${redacted}"; example: https://10.0.0.1:5000`);
  throw Object.assign(error, { code: "ERR_INVALID_URL" });
}

/** What this process knows of a node or a pair. All its clients share it, so that each change is logged once. */
class Availability {
  /** @type {Map<string, Availability>} */
  static #byURLs = new Map();
  #isDown = false;
  /** @type {string | undefined} The node that has responded last. */
  #url;
  #changedAt = -Infinity; // a request that began earlier says nothing about the present state
  /** @type {Map<string, number>} By status and code. */
  #warnedAt = new Map();

  /** @param {string[]} urls */
  static of(urls) {
    const key = urls.toSorted().join();
    const availability = Availability.#byURLs.get(key) ?? new Availability();
    Availability.#byURLs.set(key, availability);
    return availability;
  }

  /**
   * Records that a node has served a request.
   * @param {string} url
   * @param {WorkmanagerError | undefined} cause Why the client has switched to this node, if it has.
   * @param {number} start When the request began.
   * @param {(message: string) => void} warn
   */
  recordSuccess(url, cause, start, warn) {
    if (start < this.#changedAt) return;
    const hasSwitched = cause && url !== this.#url;
    this.#url = url;
    if (this.#isDown) {
      this.#change(false, `${url} is reachable again`, warn);
    } else if (hasSwitched) {
      const message = `switched to ${url}: ${cause.message}`;
      if (isUnreachable(cause)) this.#change(false, message, warn);
      else this.recordRefusal(cause, message, warn);
    }
  }

  /**
   * Records that a request has failed at every node.
   * @param {Failure[]} failures
   * @param {number} start When the request began.
   * @param {(message: string) => void} warn
   */
  recordFailure(failures, start, warn) {
    const errors = failures.map((failure) => failure.error);
    const { message } = combine(failures);
    const refusal = errors.find((error) => !isUnreachable(error));
    if (refusal) this.recordRefusal(refusal, `requests are refused for now: ${message}`, warn);
    else if (!this.#isDown && start >= this.#changedAt) this.#change(true, `no node is reachable: ${message}`, warn);
  }

  /**
   * Warns of a refusal, unless one of its kind was logged within WARNING_INTERVAL.
   * @param {{status: number, code: string}} refusal
   * @param {string} message
   * @param {(message: string) => void} warn
   */
  recordRefusal({ status, code }, message, warn) {
    const key = `${status} ${code}`;
    if (now() < (this.#warnedAt.get(key) ?? -Infinity) + WARNING_INTERVAL) return;
    this.#warnedAt.set(key, now());
    warn(message);
  }

  /**
   * @param {boolean} isDown
   * @param {string} message
   * @param {(message: string) => void} warn
   */
  #change(isDown, message, warn) {
    this.#isDown = isDown;
    this.#changedAt = now();
    warn(message);
  }
}

/**
 * Reports whether a request did not reach a node, directly or through a proxy.
 * @param {WorkmanagerError} error
 */
function isUnreachable({ status, code }) {
  return code === "" && (status === 0 || GATEWAY_STATUSES.includes(status));
}

/** Sends requests to whichever node is available. */
export class Transport {
  #nodes;
  #token;
  #ca;
  #availability;
  #nextStaleProbe = -Infinity;
  /** When a node last served a request. */
  servedAt = -Infinity;

  /**
   * @param {string[]} urls
   * @param {string} token
   * @param {string | undefined} ca
   * @param {number} retryFor
   * @param {(message: string) => void} warn
   */
  constructor(urls, token, ca, retryFor, warn) {
    if (urls.length === 0) throw new TypeError("no node is given; example: https://10.0.0.1:5000");
    this.#nodes = urls.map((url) => new Node(url, ca, warn));
    /** The node that is tried first. */
    this.preferred = this.#nodes[0];
    this.#token = trim(token);
    this.#ca = ca;
    this.#availability = Availability.of(this.#nodes.map((node) => node.url));
    this.retryFor = retryFor;
    this.warn = warn;
    const exposed = this.#nodes.find((node) => !node.isPrivate);
    if (this.#token && exposed) throw new TypeError(`${exposed.url}: a token is sent without TLS only to loopback; use https`);
  }

  /** Returns what another thread needs to reach the nodes. A token that begins with @ names a file. */
  access() {
    const urls = this.#nodes.map((node) => node.url);
    const hasTLS = urls.some((url) => url.startsWith("https:"));
    const ca = hasTLS ? readCA(this.#ca) : undefined;
    const defaultCAs = hasTLS && !ca ? tls.getCACertificates?.() : undefined; // each thread has its own
    return { urls, token: this.#token, ca, defaultCAs };
  }

  /**
   * Like request, but decodes the response. An empty response is undefined.
   * @param {string} method
   * @param {string} path
   * @param {RequestOptions} [options]
   * @returns {Promise<any>}
   */
  async json(method, path, options) {
    const send = (/** @type {AbortSignal | undefined} */ signal) => this.request(method, path, signal ? { ...options, signal } : options);
    const text = String(await withOwnSignal(options?.signal, send));
    try {
      return text ? JSON.parse(text) : undefined;
    } catch {
      throw new WorkmanagerError(`the response is not JSON; check the node's URL: ${text.slice(0, 100)}`);
    }
  }

  /**
   * Sends a request, which must be safe to repeat, to each node in turn until one accepts it.
   * @param {string} method
   * @param {string} path
   * @param {RequestOptions} [options]
   * @returns {Promise<any>} The body as a Buffer, or the result of options.parse.
   */
  async request(method, path, options = {}) {
    const { query, body = "", wait = 0, retryFor = this.retryFor, signal } = options;
    let { tried } = options;
    const target = path + queryString(wait && !options.prefersWait ? { ...query, wait: duration(wait) } : query);
    const deadline = now() + retryFor;
    let timeout = options.timeout ?? RESPONSE_TIMEOUT;
    if (body.length >= LARGE_BODY) timeout *= 3; // the node copies the body to its peer before it responds
    const mayRepeat = this.#nodes.length === 1 && Buffer.byteLength(body) < LARGE_BODY;
    let repeatsLeft = mayRepeat ? MAX_REPEATS : 0;
    const repeatDeadline = now() + REPEAT_WINDOW;
    for (let backoff = 0.1; ; backoff = Math.min(backoff * 2, 5)) {
      /** @type {Failure[]} */
      const failures = [];
      const first = this.#nodes.indexOf(this.preferred);
      const start = now();
      for (let step = 0; step < this.#nodes.length; step++) {
        const node = this.#nodes[(first + step) % this.#nodes.length];
        let result = tried?.node === node ? tried.failure : await this.send(node, method, target, options, wait + timeout);
        while ("error" in result && result.mayPeerServe && repeatsLeft > 0 && now() < repeatDeadline) {
          repeatsLeft--; // behind a proxy, the next try may reach the peer
          result = await this.send(node, method, target, options, wait + timeout);
        }
        if ("error" in result) {
          failures.push(result);
          options.onFailure?.(result);
          continue;
        }
        // A stale node is better only than one that does not respond.
        if (failures.length > 0 && (!node.isStale || !failures[0].error.status)) this.preferred = node;
        this.#availability.recordSuccess(node.url, failures[0]?.error, start, this.warn);
        this.servedAt = now();
        options.onSuccess?.(result.headers);
        if (!node.isStale || failures.length > 0) return result.value;
        return (await this.#readAgain(node, method, path, options)) ?? result.value;
      }
      tried = undefined;
      if (options.isServed) asOutage(failures);
      const error = combine(failures);
      if (!(error instanceof Unavailable)) throw error;
      this.#availability.recordFailure(failures, start, this.warn);
      const jittered = (backoff * (1 + Math.random())) / 2;
      const delay = Math.max(jittered, ...failures.map((failure) => failure.retryAfter ?? 0));
      if (now() + delay > deadline) throw error;
      await sleep(delay, signal);
      timeout = Math.min(timeout * 2, 60); // the nodes may be slow rather than frozen
    }
  }

  /**
   * Tries a request once, at one node.
   * @param {Node} node
   * @param {string} method
   * @param {string} target The path and the query.
   * @param {RequestOptions} options
   * @param {number} timeout
   */
  async send(node, method, target, options, timeout) {
    const token = this.#token.startsWith("@") ? trim(readText(this.#token.slice(1))) : this.#token;
    /** @type {Record<string, string>} */
    const headers = token ? { Authorization: `Bearer ${token}`, ...options.headers } : { ...options.headers };
    if (options.prefersWait && options.wait) headers.Prefer = `wait=${options.wait}`;
    try {
      return await node.request(target, { method, headers, timeout: timeout * 1000 }, options);
    } finally {
      if (node.isStale && !options.signal?.aborted) await this.#leaveStale(node);
    }
  }

  /**
   * Switches from a stale node to one that responds and is not stale.
   * @param {Node} node
   */
  async #leaveStale(node) {
    if (node !== this.preferred || now() < this.#nextStaleProbe) return;

    for (const other of this.#nodes) {
      if (other === node || !(await other.isCurrent())) continue;
      this.preferred = other;
      const cause = node.cannotStore ? new Unavailable(`${node.url}: cannot store, and is behind`) : undefined; // a catch-up is routine
      this.#availability.recordSuccess(other.url, cause, now(), this.warn);
      return;
    }
    this.#nextStaleProbe = now() + STALE_PROBE_PAUSE;
  }

  /**
   * Repeats a read of jobs at the node that has replaced a stale one, since the caller may not ask again.
   * @param {Node} node The stale node.
   * @param {string} method
   * @param {string} path
   * @param {RequestOptions} options
   * @returns {Promise<any>} The result, or undefined if the stale one stands.
   */
  async #readAgain(node, method, path, options) {
    const readsJobs = method === "GET" ? /^\/v1\/(jobs|ended)/.test(path) : path === "/v1/watch";
    if (node === this.preferred || !readsJobs) return undefined;

    const target = path + queryString(options.query);
    const result = await this.send(this.preferred, method, target, { ...options, wait: 0 }, RESPONSE_TIMEOUT).catch((error) => ({ error }));
    return "error" in result ? undefined : result.value;
  }

  /**
   * Warns of a refusal that the caller will retry. An Unavailable has been logged by request.
   * @param {{status: number, code: string}} refusal
   * @param {string} message
   */
  warnOfRefusal(refusal, message) {
    if (!(refusal instanceof Unavailable)) this.#availability.recordRefusal(refusal, message, this.warn);
  }
}

/**
 * Returns the error of a request that failed at every node. It is Unavailable if waiting may help.
 * @param {Failure[]} failures
 */
function combine(failures) {
  const errors = failures.map((failure) => failure.error);
  const busy = errors.find((error) => error instanceof Unavailable && error.status !== 0);
  const rejected = errors.find((error) => !(error instanceof Unavailable));
  const cause = busy ?? rejected ?? errors[0];
  const Type = cause instanceof Unavailable ? Unavailable : WorkmanagerError;
  return new Type(errors.map((error) => error.message).join("; "), cause.status, cause.code);
}

/**
 * Makes each failure of TLS Unavailable, and each 401 unless every node gave it. The settings of a caller that has
 * been served are right, so the fault is a node's.
 * @param {Failure[]} failures
 */
function asOutage(failures) {
  if (failures.every(({ error }) => error.status === 401)) return;

  for (const failure of failures) {
    const { message, status } = failure.error;
    if (failure.error instanceof Unavailable || ![0, 401].includes(status)) continue;
    failure.error = new Unavailable(message, status, "rejected"); // with a code, the warning repeats
  }
}

/** A node's address and its idle connections. */
class Node {
  /** Whether the last submit got no response in time. Submits are then sent alone, so that each fails over by itself. */
  isFrozen = false;
  /** Whether the last response said that the node is behind its peer. */
  isStale = false;
  /** Whether the node is stale because it cannot store. Otherwise it is catching up. */
  cannotStore = false;
  #protocol;
  #agent;
  #host;
  #port;
  #prefix;
  #warn;

  /**
   * @param {string} address
   * @param {string | undefined} ca
   * @param {(message: string) => void} warn
   */
  constructor(address, ca, warn) {
    const url = parseNodeURL(address, caPath(ca) ? "https" : "http");
    const isTLS = url.protocol === "https:";
    this.#host = url.hostname.replace(/^\[|\]$/g, "");
    this.#port = url.port;
    this.#prefix = url.pathname.replace(/\/+$/, "");
    this.url = url.origin + this.#prefix;
    /** Whether other machines cannot read the traffic. */
    this.isPrivate = isTLS || /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname);
    this.#protocol = isTLS ? https : http;
    this.#agent = isTLS ? newTLSAgent(readCA(ca)) : new http.Agent({ keepAlive: true });
    this.#warn = warn;
  }

  #closeIdleConnections() {
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
  }

  /** Reports whether the node responds to a probe, and is not stale. */
  async isCurrent() {
    const probe = this.request("/healthz", { method: "GET", headers: {}, timeout: STALE_PROBE_TIMEOUT * 1000 }, {});
    const result = await probe.catch(() => ({})); // a proxy may serve only the API
    return !("error" in result) && !this.isStale;
  }

  /**
   * Returns the body of a successful response, or a failure. It throws if the request is at fault.
   * @param {string} path
   * @param {HTTPOptions} settings
   * @param {RequestOptions} options
   * @returns {Promise<{value: any, headers: http.IncomingHttpHeaders} | Failure>}
   */
  async request(path, settings, options) {
    const { method, timeout } = settings;
    const { body = "", parse, signal } = options;
    signal?.throwIfAborted();
    // node:http would parse a URL for each request, and copy each of its parts several times.
    const request = this.#protocol.request({
      agent: this.#agent,
      host: this.#host,
      port: this.#port,
      method,
      path: this.#prefix + path,
      headers: settings.headers,
      timeout,
      signal,
    });

    // Deno resends a request whose reused connection closes, even after a timeout or an abort, and then
    // waits without a timeout. It does so only if reusedSocket is set.
    const { reusedSocket } = request;
    if (reusedSocket && "Deno" in globalThis) request.reusedSocket = false;

    let response, content;
    try {
      ({ response, content } = await exchange(request, body));
    } catch (error) {
      signal?.throwIfAborted();
      const { code = "", message } = /** @type {NodeJS.ErrnoException} */ (error);
      if (reusedSocket && (code === "ECONNRESET" || code === "EPIPE")) {
        return this.request(path, settings, options); // the node had closed the idle connection
      }
      if (reusedSocket && (message === TIMEOUT_MESSAGE || code === "ETIMEDOUT")) {
        this.#closeIdleConnections(); // a NAT may have forgotten them too
      }
      if (/wrong version number|packet length too long/.test(message)) {
        return { error: new Unavailable(`${this.url}: the server does not use TLS; use http://, or start the node with --keys`) };
      }
      if (/CERT|SIGNATURE/.test(code)) {
        let hint = "check the address and WORKMANAGER_CA";
        if (code === "CERT_HAS_EXPIRED") hint = "repeat workmanager init with --renew, and copy the new certificate to the node";
        return { error: new WorkmanagerError(`${this.url}: ${message}; ${hint}`) };
      }
      return { error: new Unavailable(`${this.url}: ${message || code}`) };
    }
    const { statusCode: status = 0, headers } = response;
    this.isStale = Boolean(headers["workmanager-stale"]);
    this.cannotStore = headers["workmanager-stale"] === "true";
    if (headers.connection === "close") {
      // The node may be full or stale. Through a TCP balancer, only a new connection can reach its peer.
      this.#closeIdleConnections();
    }
    if (headers["workmanager-warning"]) this.#warn(String(headers["workmanager-warning"]));
    if (status >= 200 && status < 300) {
      if (options.isSubmit) this.isFrozen = false;
      try {
        return { value: parse ? parse(content, status) : content, headers };
      } catch {
        // The response is from a proxy.
      }
    }
    const { detail, code } = parseProblem(status, String(content));
    const isProxyOutage = parse && code === "" && status !== 413;
    const isPeerInSync = headers["workmanager-peer-in-sync"] === "true";
    if (TEMPORARY_STATUSES.includes(status) || isProxyOutage) {
      const retryAfter = Number(headers["retry-after"]) || 0;
      const mayPeerServe = status === 503 && (isPeerInSync || this.cannotStore);
      return { error: new Unavailable(`${this.url}: ${detail}`, status, code), retryAfter, mayPeerServe };
    }
    if (NODE_STATUSES.includes(status) || code === "no_route") {
      const hint = code === "no_route" || code === "method" ? " (the node may need an upgrade)" : "";
      const mayPeerServe = status === 507 && isPeerInSync;
      return { error: new WorkmanagerError(`${this.url}: ${detail}${hint}`, status, code), mayPeerServe };
    }
    throw new WorkmanagerError(detail, status, code);
  }
}

/** @param {string | undefined} ca A certificate, or undefined for the system's. */
function newTLSAgent(ca) {
  // With the option ca, each request would build the pool's key from the whole certificate, several times.
  return new https.Agent({ keepAlive: true, secureContext: ca ? tls.createSecureContext({ ca }) : undefined });
}

/**
 * Sends a request's body and reads the whole response.
 * @param {http.ClientRequest} request
 * @param {Buffer | string} body
 * @returns {Promise<{response: http.IncomingMessage, content: Buffer}>}
 */
function exchange(request, body) {
  return new Promise((resolve, reject) => {
    request.on("error", reject);
    request.on("timeout", () => request.destroy(new Error(TIMEOUT_MESSAGE)));
    request.on("response", (response) => {
      /** @type {Buffer[]} */
      const chunks = [];
      response.on("error", reject);
      response.on("data", (chunk) => chunks.push(chunk));
      response.on("end", () => resolve({ response, content: chunks.length === 1 ? chunks[0] : Buffer.concat(chunks) }));
    });
    request.end(body);
  });
}

/**
 * @param {number} status
 * @param {string} text
 * @returns {{detail: string, code: string}}
 */
function parseProblem(status, text) {
  try {
    const { detail, code } = JSON.parse(text);
    if (typeof detail === "string" && typeof code === "string") return { detail, code };
  } catch {
    // The response is from a proxy.
  }
  return { detail: `HTTP ${status} ${text.slice(0, 200).trim()}`, code: "" };
}

/**
 * Reads a file in UTF-8, or in UTF-16 with a byte order mark.
 * @param {string} path
 */
function readText(path) {
  const bytes = readFileSync(path);
  const units = bytes.subarray(0, bytes.length - (bytes.length % 2));
  const isBigEndian = bytes[0] === 0xfe && bytes[1] === 0xff;
  if (isBigEndian) units.swap16();
  const isUTF16 = bytes[0] === 0xff && bytes[1] === 0xfe;
  const text = isUTF16 ? units.toString("utf16le") : bytes.toString();
  return text.replace(/^\ufeff/, "");
}

/**
 * Removes a byte order mark, the surrounding whitespace, and the quotes that Docker's --env-file keeps.
 * @param {string} text
 */
function trim(text) {
  return text.trim().replace(/^(["'])(.*)\1$/s, "$2");
}

/** @param {string | undefined} ca */
function caPath(ca) {
  const path = ca || process.env.WORKMANAGER_CA;
  return typeof path === "string" ? trim(path) : path; // JavaScript callers also pass a file URL
}

/**
 * Returns the CA certificate, or undefined for the system's.
 * @param {string | undefined} ca
 */
function readCA(ca) {
  const path = caPath(ca);
  const copy = ca ? undefined : process.env.WORKMANAGER_CA_DATA;
  try {
    if (path) return readText(path);
  } catch (error) {
    if (!copy) throw new TypeError(`cannot load the CA certificate: ${error}`, { cause: error });
  }
  return copy ? new X509Certificate(Buffer.from(copy, "base64")).toString() : undefined;
}

/** @param {RequestOptions["query"]} query */
export function queryString(query = {}) {
  /** @type {[string, string][]} */
  const parameters = [];
  for (const name of Object.keys(query)) {
    const values = query[name];
    if (values === undefined || values === null) continue;
    for (const value of Array.isArray(values) ? values : [values]) parameters.push([name, String(value)]);
  }
  return parameters.length > 0 ? `?${new URLSearchParams(parameters)}` : "";
}
