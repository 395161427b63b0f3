// The requests that renew leases.

import { isTooLarge } from "./errors.mjs";
import { objectWith, RESPONSE_TIMEOUT } from "./transport.mjs";

/** @import { Transport } from "./transport.mjs" */

const MAX_RENEWALS = 1000; // per request

/** Renews leases. It tries each node once, and then throws. */
export class Renewals {
  #request;
  #lease;
  #perRequest = MAX_RENEWALS;

  /**
   * @param {Transport["request"]} request
   * @param {number} lease In seconds.
   */
  constructor(request, lease) {
    this.#request = request;
    this.#lease = lease;
  }

  /**
   * Renews leases in batches, and yields the refused tickets after each. It empties tickets.
   * @param {string[]} tickets
   * @param {(ticket: string) => number | undefined} progressOf
   * @returns {AsyncGenerator<string>}
   */
  async *renewAll(tickets, progressOf) {
    while (tickets.length > 0) {
      const leases = tickets.splice(0, this.#perRequest);
      const done = leases.map((ticket) => progressOf(ticket) ?? null);
      const hasProgress = done.some((fraction) => fraction !== null);
      try {
        const renewed = await this.#send("/v1/renewals", hasProgress ? { leases, done } : { leases }, "refused");
        yield* renewed.refused ?? [];
      } catch (error) {
        if (!isTooLarge(error) || leases.length === 1) throw error;
        this.#perRequest = Math.ceil(leases.length / 2);
        tickets.unshift(...leases);
      }
    }
  }

  /** @type {(ticket: string, done?: number) => Promise<unknown>} */
  renewOne(ticket, done) {
    return this.#send(`/v1/leases/${ticket}`, { done }, "id");
  }

  /** @type {(path: string, body: object, expectedMember: string) => Promise<any>} */
  #send(path, body, expectedMember) {
    const timeout = Math.min(this.#lease / 4, RESPONSE_TIMEOUT); // a frozen node must leave time to renew at the other
    const headers = { "Content-Type": "application/json" };
    const parse = objectWith(expectedMember);
    return this.#request("POST", path, { query: { lease: this.#lease }, body: JSON.stringify(body), headers, timeout, retryFor: 0, parse });
  }
}
