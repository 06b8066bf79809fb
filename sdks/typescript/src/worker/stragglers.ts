import { setTimeout } from "node:timers/promises";
import { now } from "./alarm.js";
import type { Attempt } from "./attempt.js";
import { alike, type Calls } from "./calls.js";
import { renew } from "./renewer.js";

const LOOK_MS = 200;

/**
 * Keeps the leases of handlers that outlast a shutdown, and reports them as they end. Nothing can stop such a handler, and
 * it keeps the process alive, so a task that was handed back would run twice at once.
 *
 * This does not keep the process alive itself: between its calls it has no connection.
 */
export async function keepStragglers(attempts: readonly Attempt[], connect: () => Calls): Promise<void> {
  // With an empty event loop, no handler can go on.
  const lastChance = () => {
    for (const attempt of attempts) attempt.abandon();
    void setTimeout(2 * LOOK_MS);
  };
  process.once("beforeExit", lastChance);
  let retryAt = 0;
  while ((attempts = attempts.filter(({ isSettled }) => !isSettled)).length > 0) {
    await setTimeout(LOOK_MS, undefined, { ref: false });
    if (now() < retryAt || attempts.every(({ renewAt, outcomes }) => now() < renewAt && outcomes.length === 0))
      continue;
    const calls = connect();
    try {
      await renew(calls.session, attempts);
      for (const group of alike(attempts)) {
        await calls.report(group);
        for (const { outcomes } of group) outcomes.shift();
      }
    } catch (error) {
      calls.session.failed("keep the tasks of handlers that still run", error);
      retryAt = now() + 10 * LOOK_MS;
    }
    await calls.session.close();
  }
  process.off("beforeExit", lastChance);
}
