package rdq.internal;

import java.util.Collections;
import java.util.Map;
import java.util.WeakHashMap;
import java.util.concurrent.TimeUnit;

/**
 * Decides how long the failed calls of one pool wait. They share the store limit, from the first refusal, so that a restart
 * loses no call and a long outage piles up no requests. Times are those of {@link #now}.
 */
public final class StorePatience {
  /**
   * How long failed calls wait for a database that stores none of them. Without a limit, requests that each hold a
   * connection and need a second one would wait for each other for as long as their pool lets them.
   */
  public static final long STORE_LIMIT_MS = 10_000;
  /** The least time for a step, however long the database has been away. */
  public static final long SHORT_LIMIT_MS = 2_000;
  /** The time without a refusal after which the next one begins a new outage. */
  private static final long RENEW_AFTER_MS = 60_000;
  private static final long NEVER = Long.MIN_VALUE;
  private static final Map<Object, StorePatience> BY_POOL = Collections.synchronizedMap(new WeakHashMap<>());

  private long awaySince = NEVER;
  private long refusedAt = NEVER;
  private long committedAt = NEVER;
  private long longTryAt = NEVER;

  private StorePatience() {}

  /** Returns the one that all clients of a pool share, because an application may make a client for each request. */
  public static StorePatience of(Object pool) {
    return BY_POOL.computeIfAbsent(pool, key -> new StorePatience());
  }

  /** Returns the milliseconds of a monotonic clock. */
  public static long now() {
    return TimeUnit.NANOSECONDS.toMillis(System.nanoTime());
  }

  /** Ends an outage. */
  public synchronized void committed(long now) {
    committedAt = now;
    awaySince = NEVER;
  }

  /** Notes that the database has been away since a time, and tells whether calls still wait. */
  public synchronized boolean refused(long since, long now) {
    if (!isAway(now)) {
      awaySince = since;
    }
    refusedAt = now;
    return !isSpent(now);
  }

  /**
   * Returns how long a try may wait for its connection. In a long outage that is short, because the server may be silent.
   * One try in each store limit stays long, in case logins are slow.
   */
  public synchronized long beginTry(long now) {
    if (isSpent(now) && now < longTryAt + STORE_LIMIT_MS) {
      return SHORT_LIMIT_MS;
    }
    longTryAt = now;
    return STORE_LIMIT_MS;
  }

  /** Returns the end of a try. The commit of another call puts it off, as the queue is moving. */
  public synchronized long deadline(long start, long limit) {
    return hasCommittedSince(start) ? committedAt + STORE_LIMIT_MS : start + limit;
  }

  /** Tells whether a call was stored after a time. */
  public synchronized boolean hasCommittedSince(long time) {
    return committedAt > time;
  }

  private boolean isAway(long now) {
    return awaySince != NEVER && now < refusedAt + RENEW_AFTER_MS;
  }

  private boolean isSpent(long now) {
    return isAway(now) && now >= awaySince + STORE_LIMIT_MS;
  }
}
