/**
 * How long failed calls wait for a database that stores none of them. By default pg waits for ever, and so would
 * requests that each hold a connection and need a second one.
 */
export const STORE_LIMIT_MS = 10_000;
/** The least time for a step, however long the database has been away. */
export const SHORT_LIMIT_MS = 2000;
/** The time without a refusal after which the next one begins a new outage. */
const RENEW_AFTER_MS = 60_000;

/**
 * Decides how long the failed calls of one pool wait. They share the store limit, from the first refusal, so that a
 * restart loses no call and a long outage piles up no requests. Times are those of `performance.now()`.
 */
export class StorePatience {
  static readonly #byPool = new WeakMap<object, StorePatience>();

  #awaySince = Infinity;
  #refusedAt = -Infinity;
  #committedAt = -Infinity;
  #longTryAt = -Infinity;

  /** All clients of a pool share one, because an application may make a client for each request. */
  static of(pool: object): StorePatience {
    const patience = this.#byPool.get(pool) ?? new StorePatience();
    this.#byPool.set(pool, patience);
    return patience;
  }

  /** Ends an outage. */
  committed(now: number): void {
    this.#committedAt = now;
    this.#awaySince = Infinity;
  }

  /** Notes that the database has been away since a time, and tells whether calls still wait. */
  refused(since: number, now: number): boolean {
    if (!this.#isAway(now)) this.#awaySince = since;
    this.#refusedAt = now;
    return !this.#isSpent(now);
  }

  /**
   * Returns how long a try may wait for its connection. In a long outage that is short, because the server may be
   * silent. One try in each store limit stays long, in case logins are slow.
   */
  beginTry(now: number): number {
    if (this.#isSpent(now) && now - this.#longTryAt < STORE_LIMIT_MS) return SHORT_LIMIT_MS;
    this.#longTryAt = now;
    return STORE_LIMIT_MS;
  }

  /** Returns the end of a try. The commit of another call puts it off, as the queue is moving. */
  deadline(start: number, limit: number): number {
    return this.#committedAt > start ? this.#committedAt + STORE_LIMIT_MS : start + limit;
  }

  #isAway(now: number): boolean {
    return this.#awaySince <= now && now - this.#refusedAt < RENEW_AFTER_MS;
  }

  #isSpent(now: number): boolean {
    return this.#isAway(now) && now - this.#awaySince >= STORE_LIMIT_MS;
  }
}
