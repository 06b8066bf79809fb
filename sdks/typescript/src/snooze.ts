import { SnoozeError } from "./errors.js";
import { isMark, onlyOf } from "./failure.js";

/**
 * Returns the snooze for which a worker takes an error, so that middleware need not record it as a failure.
 *
 * A snooze may be anywhere in a chain of causes, as a `TaskError` may, and the outermost of them counts. An
 * `AggregateError` is one only if all its members are, so that no failure is hidden, and then the longest counts.
 */
export function snoozeIn(thrown: unknown): SnoozeError | undefined {
  return onlyOf(thrown, SnoozeError, isMark).sort((a, b) => b.delayMs - a.delayMs)[0];
}

/** Passes on what a function has returned, but throws a `SnoozeError`, since its work is not done. */
export function unlessSnooze(answer: unknown): unknown {
  if (answer instanceof SnoozeError) throw answer;
  return answer instanceof Promise ? answer.then(unlessSnooze) : answer;
}
