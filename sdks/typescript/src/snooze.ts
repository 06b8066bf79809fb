import { PermanentError, SnoozeError } from "./errors.js";
import { isErrorLike, members, MOST_CAUSES } from "./failure.js";

/**
 * Returns the snooze for which a worker takes an error, so that middleware need not record it as a failure.
 *
 * A snooze may be the `cause` of any error but a `PermanentError`. An `AggregateError` is one only if all its members
 * are, so that no failure is hidden, and then the longest counts.
 */
export function snoozeIn(thrown: unknown): SnoozeError | undefined {
  let longest: SnoozeError | undefined;
  const onlySnoozes = (error: unknown, depth: number): boolean => {
    if (error instanceof SnoozeError) {
      if (!longest || error.delayMs > longest.delayMs) longest = error;
      return true;
    }
    if (!isErrorLike(error) || error instanceof PermanentError || depth >= MOST_CAUSES) return false;
    return (members(error).length ? members(error) : [error.cause]).every((inner) => onlySnoozes(inner, depth + 1));
  };
  try {
    return onlySnoozes(thrown, 0) ? longest : undefined;
  } catch {
    // One of its getters has thrown.
    return undefined;
  }
}
