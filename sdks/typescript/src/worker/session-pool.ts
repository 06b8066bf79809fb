import { setTimeout as sleep } from "node:timers/promises";
import { codeOf } from "../database.js";
import { now } from "./alarm.js";
import { type Row, Session } from "./session.js";
import type { Settings } from "./settings.js";

/** With several connections, saves share the wait for the disk, and one locked task holds up no other. */
const MOST_SESSIONS = 4;
/** That outlasts a restart, and is time to give up on a silent connection and use a new one. */
const LONGEST_WAIT_MS = 60_000;
const PAUSE_MS = 100;
const LONGEST_PAUSE_MS = 1000;
/**
 * The refusals that may be gone at the next try: a statement that was prepared before an upgrade, a read-only server, a
 * rollback, a shortage, a lock, a cancel and a fault of the system.
 */
const PASSING_STATES = /^(0A|25|26|40|53|55|57|58)/;

/** The database is away, which is not the task's fault. */
export class UnavailableError extends Error {
  static readonly REASON = "the database was unavailable for the checkpoint";

  constructor(cause?: unknown) {
    super(UnavailableError.REASON, { cause });
  }
}

/**
 * The connections on which handlers load and save checkpoints. It opens one only when all that it has are busy. Claims
 * and heartbeats have others, so no save delays them.
 */
export class SessionPool {
  readonly #settings: Settings;
  readonly #idle: Session[] = [];
  readonly #waiting: (() => void)[] = [];
  #busy = 0;
  #closed = false;

  constructor(settings: Settings) {
    this.#settings = settings;
  }

  /**
   * Runs a statement that is safe to repeat. It waits through an outage, because a handler that failed instead would
   * spend an attempt, and repeat the step that it has just done.
   */
  async query(text: string, values: unknown[]): Promise<Row[]> {
    const giveUpAt = now() + LONGEST_WAIT_MS;
    // The first repeat comes at once, because the connection may have broken while it was idle.
    for (let pause = 0; ; pause = Math.min(pause + PAUSE_MS, LONGEST_PAUSE_MS)) {
      try {
        return await this.#try(text, values, giveUpAt);
      } catch (error) {
        if (!(error instanceof UnavailableError) || this.#closed || now() + pause >= giveUpAt) throw error;
      }
      await sleep(pause);
    }
  }

  async #try(text: string, values: unknown[], giveUpAt: number): Promise<Row[]> {
    if (this.#busy < MOST_SESSIONS) this.#busy++;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));
    const session = this.#idle.pop() ?? new Session(this.#settings);
    try {
      // Otherwise each call in the line would wait out a silent network in its turn.
      if (now() > giveUpAt) throw new UnavailableError();
      return await session.query(text, values).catch((error: unknown) => {
        throw !session.isConnected() || PASSING_STATES.test(codeOf(error)) ? new UnavailableError(error) : error;
      });
    } finally {
      if (this.#closed) await session.close();
      else if (session.isConnected()) this.#idle.push(session);
      // The next in the line takes over this call's place.
      const next = this.#waiting.shift();
      if (next) next();
      else this.#busy--;
    }
  }

  /** Keeps no connection from now on. A handler that outlasts the shutdown still holds its task, and can save. */
  async close(): Promise<void> {
    this.#closed = true;
    await Promise.all(this.#idle.splice(0).map((session) => session.close()));
  }
}
