import { setImmediate } from "node:timers/promises";

/** Milliseconds on a clock that nobody sets. */
export const now = (): number => performance.now();

/** Lets one loop sleep. A ring while it is awake cuts its next sleep short, so none is lost. */
export class Alarm {
  #rung = false;
  #wake: (() => void) | undefined;

  readonly ring = (): void => {
    this.#rung = true;
    this.#wake?.();
  };

  async sleep(ms: number): Promise<void> {
    if (!this.#rung && ms > 0) {
      let timer;
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
        timer = setTimeout(resolve, Math.ceil(ms));
      });
      clearTimeout(timer);
      this.#wake = undefined;
    }
    // Whatever else ends in this turn of the event loop shares the next round trip.
    await setImmediate();
    this.#rung = false;
  }
}
