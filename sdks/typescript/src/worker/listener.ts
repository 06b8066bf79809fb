import { Alarm } from "./alarm.js";
import { Session } from "./session.js";
import type { Settings } from "./settings.js";

/** A connection that only listens would never notice a network that has gone silent. */
const PROBE_INTERVAL_MS = 15_000;
const DEAF_MS = 3_600_000;

/** Tells the exchanger when tasks may be due. Notifications are hints: without them, it still polls. */
export class Listener {
  readonly #alarm = new Alarm();
  readonly #session: Session;
  readonly #settings: Settings;
  #other: Session | undefined;
  readonly #notified: () => void;
  #listening = false;
  #stopped = false;

  constructor(settings: Settings, queues: readonly string[], notified: () => void) {
    this.#settings = settings;
    this.#notified = notified;
    this.#session = new Session(settings);
    this.#session.onNotification = (queue) => {
      if (queues.includes(queue)) notified();
    };
    this.#session.onBreak = () => {
      if (this.#listening) this.#alarm.ring();
      this.#listening = false;
    };
  }

  async run(): Promise<void> {
    while (!this.#stopped) {
      let wait = PROBE_INTERVAL_MS;
      try {
        if (!this.#listening && !(await this.#keepsSession())) {
          this.#settings.log("warn", "Cannot listen behind this pooler: the worker polls");
          await this.#alarm.sleep(DEAF_MS);
          continue;
        }
        // On a connection that listens already, this is the probe.
        await this.#session.query("listen rdq_due");
        this.#session.worked("listen");
        // What was announced before this moment is lost.
        if (!this.#listening) this.#notified();
        this.#listening = this.#session.isConnected();
        if (!this.#listening) wait = 0;
      } catch (error) {
        wait = this.#session.failed("listen", error);
      }
      await this.#alarm.sleep(wait);
    }
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    this.#alarm.ring();
    await Promise.all([this.#session.close(), this.#other?.close()]);
  }

  /**
   * Behind a transaction pooler, LISTEN would stay on a session that others get. Such a pooler shows itself by giving one
   * client two server processes, or two clients the same.
   */
  async #keepsSession(): Promise<boolean> {
    const pid = async (session: Session) => (await session.query("select pg_backend_pid()"))[0]?.[0];
    const ours = await pid(this.#session);
    if (this.#session.isDirect) return true;
    const other = (this.#other = new Session(this.#settings));
    try {
      for (let round = 0; round < 5; round++) {
        if ((await pid(this.#session)) !== ours || (await pid(other)) === ours) return false;
      }
      return true;
    } finally {
      await other.close();
    }
  }
}
