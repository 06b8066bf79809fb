package rdq;

import java.time.Duration;
import java.util.Optional;
import rdq.internal.Failure;

/**
 * Ends the attempt without a failure, and makes the same task due after a delay. It spends no attempt. But a task becomes
 * a dead letter if it snoozes past its deadline, or more than 1,000 times.
 */
public final class SnoozeException extends RuntimeException {
  private static final long serialVersionUID = 1;
  private static final Duration LONGEST = Duration.ofDays(365);

  private final Duration delay;

  /** Snoozes without a reason. */
  public SnoozeException(Duration delay) {
    this(delay, null);
  }

  /**
   * Takes what the task waits for, which the history shows to every viewer of the queue. A negative delay counts as zero.
   *
   * @throws IllegalArgumentException if the delay is longer than 365 days
   */
  public SnoozeException(Duration delay, String reason) {
    super(reason);
    if (delay.compareTo(LONGEST) > 0) {
      throw new IllegalArgumentException("the delay of a snooze is " + delay + ", and the limit is 365 days");
    }
    this.delay = delay.isNegative() ? Duration.ZERO : delay;
  }

  /**
   * Returns the snooze for which a worker takes an exception, so that middleware need not record it as a failure. A snooze
   * may be anywhere in a chain of causes, but not beneath a {@link PermanentException}.
   */
  public static Optional<SnoozeException> in(Throwable error) {
    return Failure.chain(error).stream().takeWhile(link -> !(link instanceof PermanentException))
        .filter(SnoozeException.class::isInstance).map(SnoozeException.class::cast).findFirst();
  }

  /** Returns how long the task waits. */
  public Duration delay() {
    return delay;
  }
}
