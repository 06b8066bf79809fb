import { Alarm, now } from "./alarm.js";
import type { Attempt } from "./attempt.js";
import { claimsOf } from "./calls.js";
import { Session } from "./session.js";
import type { Settings } from "./settings.js";

/** It looks at the leases so often, and so has to be woken only for a very short one. */
const LONGEST_SLEEP_MS = 1000;

/** Renews leases, and stops the handlers of those that are lost. They stay in the heartbeats, to keep their places. */
export async function renew(session: Session, attempts: readonly Attempt[]): Promise<void> {
  if (attempts.length === 0) return;
  const askedAt = now();
  const rows = await session.query("select rdq.heartbeat($1::uuid[], $2::uuid[])", claimsOf(attempts));
  const kept = new Set(rows.flat());
  for (const attempt of attempts) {
    attempt.renewedAt = askedAt;
    if (!kept.has(attempt.task.id)) attempt.lose();
  }
}

/** Renews all leases when one of them is due, on a connection on which no report can wait for a lock. */
export class Renewer {
  readonly #alarm = new Alarm();
  readonly #session: Session;
  readonly #held: ReadonlySet<Attempt>;
  #stopped = false;

  constructor(settings: Settings, held: ReadonlySet<Attempt>) {
    this.#session = new Session(settings);
    this.#held = held;
  }

  async run(): Promise<void> {
    // It has a timer of its own, because the loop may be waiting for a silent network.
    const watch = setInterval(() => this.#warnOfExpiry(), LONGEST_SLEEP_MS);
    while (!this.#stopped) {
      const wait = await this.#step().catch((error: unknown) =>
        Math.min(this.#session.failed("renew leases", error), 500),
      );
      await this.#alarm.sleep(Math.min(wait, LONGEST_SLEEP_MS));
    }
    clearInterval(watch);
  }

  claimed(attempts: readonly Attempt[]): void {
    const nextLook = now() + LONGEST_SLEEP_MS;
    if (attempts.some(({ renewAt }) => renewAt < nextLook)) this.#alarm.ring();
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    this.#alarm.ring();
    await this.#session.close();
  }

  /** Returns the milliseconds until the next step. */
  async #step(): Promise<number> {
    // Connects before there is a lease, because the database may have no connection to spare by then.
    if (!this.#session.isConnected()) await this.#session.query("select");
    const attempts = [...this.#held];
    const wait = attempts.reduce((first, { renewAt }) => Math.min(first, renewAt), Infinity) - now();
    if (wait <= 0) {
      // Gives up on a silent connection while there is still time to renew on a new one.
      const patience = attempts.reduce((least, { leaseMs }) => Math.min(least, leaseMs / 4), 30_000);
      this.#session.patienceMs = Math.max(2000, patience);
      await renew(this.#session, attempts);
    }
    this.#session.worked("renew leases");
    return wait;
  }

  /** A lease that has run out may be somebody else's by now. But the result may still count, so this only asks. */
  #warnOfExpiry(): void {
    for (const attempt of this.#held) {
      if (now() > attempt.renewedAt + attempt.leaseMs) attempt.cancel("the lease has run out");
    }
  }
}
