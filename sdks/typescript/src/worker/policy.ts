import { checkOptions } from "../options.js";

/**
 * A handler's own values for settings of its queue. A worker stores them before it claims, and does not start if one is
 * wrong. A task's own `maxAttempts`, and the queue's setting `handlers`, overrule them.
 */
export interface HandlerOptions {
  /** How many attempts a task has. */
  maxAttempts?: number | undefined;
  /** How many attempts may fail as ambiguous. With 1, no doubtful call is repeated. */
  ambiguousAttempts?: number | undefined;
  /** How many attempts in a row may end without a report, as in a crash. */
  vanishLimit?: number | undefined;
  /** The wait after the first failure. */
  backoffBaseMs?: number | undefined;
  /** How many times as long as the last one each further wait is. */
  backoffFactor?: number | undefined;
  /** The longest wait. */
  backoffCapMs?: number | undefined;
  /** The waits, in place of the backoff. The last one repeats. */
  ladderMs?: readonly number[] | undefined;
  /** The share, from 0 to 1, by which a wait varies. */
  jitter?: number | undefined;
}

/** The values of a handler by setting, with times in seconds. */
export type Policy = Readonly<Record<string, number | number[]>>;
/** The policy of every handler, by queue and name. */
export type Policies = ReadonlyMap<string, Readonly<Record<string, Policy>>>;

/** The setting of each option. */
const SETTINGS: Readonly<Record<keyof HandlerOptions, string>> = {
  maxAttempts: "max_attempts",
  ambiguousAttempts: "ambiguous_attempts",
  vanishLimit: "vanish_limit",
  backoffBaseMs: "backoff_base",
  backoffFactor: "backoff_factor",
  backoffCapMs: "backoff_cap",
  ladderMs: "ladder",
  jitter: "jitter",
};

/** Refuses a value that would be lost on its way to the database, which checks the ranges. */
export function policyOf(handler: string, options: HandlerOptions): Policy {
  checkOptions(`the handler ${handler}`, options, SETTINGS);
  const given = Object.entries<unknown>({ ...options }).filter(([, value]) => value !== undefined);
  return Object.fromEntries(
    given.map(([option, value]) => {
      const amount = (each: unknown) => {
        if (typeof each === "number" && Number.isFinite(each)) return option.endsWith("Ms") ? each / 1000 : each;
        throw new TypeError(`${option} of the handler ${handler} has a value that is no finite number`);
      };
      return [SETTINGS[option as keyof HandlerOptions], Array.isArray(value) ? value.map(amount) : amount(value)];
    }),
  );
}
