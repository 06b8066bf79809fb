import { Alarm } from "./alarm.js";
import { Session } from "./session.js";
import type { Settings } from "./settings.js";

/** A connection that only listens would never notice a network that has gone silent. */
const PROBE_INTERVAL_MS = 15_000;

/** Tells the exchanger when tasks may be due. Notifications are hints: without them, it still polls. */
export class Listener {
  readonly #alarm = new Alarm();
  readonly #session: Session;
  readonly #notified: () => void;
  #listening = false;
  #stopped = false;

  constructor(settings: Settings, queues: readonly string[], notified: () => void) {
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
    await this.#session.close();
  }
}
