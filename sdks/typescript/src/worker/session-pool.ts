import { now } from "./alarm.js";
import { type Row, Session } from "./session.js";
import type { Settings } from "./settings.js";

/** With several connections, saves share the wait for the disk, and one locked task holds up no other. */
const MOST_SESSIONS = 4;
/** Without a limit, each call in the line would wait out a silent network in its turn. */
const LONGEST_WAIT_MS = 60_000;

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

  /** Runs a statement that is safe to repeat. */
  async query(text: string, values: unknown[]): Promise<Row[]> {
    const giveUpAt = now() + LONGEST_WAIT_MS;
    if (this.#busy < MOST_SESSIONS) this.#busy++;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));
    const session = this.#idle.pop() ?? new Session(this.#settings);
    try {
      if (now() > giveUpAt) throw new Error(`no connection for the checkpoint was free within ${LONGEST_WAIT_MS} ms`);
      return await session.query(text, values).catch((error: unknown) => {
        if (session.isConnected()) throw error;
        // The connection may have broken while it was idle.
        return session.query(text, values);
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
