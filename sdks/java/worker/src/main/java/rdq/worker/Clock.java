package rdq.worker;

/** Monotonic nanoseconds. They begin at zero, so that they can be compared and a time can be {@link #NEVER}. */
final class Clock {
  static final long SECOND = 1_000_000_000;
  static final long NEVER = Long.MAX_VALUE;

  private static final long ORIGIN = System.nanoTime();

  private Clock() {}

  static long now() {
    return System.nanoTime() - ORIGIN;
  }
}
