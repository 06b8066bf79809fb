package rdq.worker;

import java.sql.SQLException;
import java.time.Duration;
import java.util.Collection;
import java.util.HashSet;
import java.util.List;
import java.util.UUID;

/** Renews all leases when one of them is due. Neither a handler nor a report that waits for a lock can delay it. */
final class Renewer implements Runnable {
  /** It looks at the leases so often, and so has to be woken only for a very short one. */
  private static final long LONGEST_SLEEP = Clock.SECOND;

  private final Session session;
  private final Collection<Attempt> held;
  private final Signal signal = new Signal();
  private volatile boolean stopped;

  Renewer(Settings settings, Collection<Attempt> held) {
    this.session = new Session(settings.dataSource());
    this.held = held;
  }

  /** Renews leases, and stops the handlers of those that are lost. They stay in the heartbeats, to keep their places. */
  static void renew(Session session, List<Attempt> attempts) throws SQLException {
    if (attempts.isEmpty()) {
      return;
    }
    long askedAt = Clock.now();
    var kept = new HashSet<>(session.query(row -> row.getObject(1, UUID.class),
        "select rdq.heartbeat(?::text[]::uuid[], ?::text[]::uuid[])", Attempt.ids(attempts), Attempt.tokens(attempts)));
    for (Attempt attempt : attempts) {
      attempt.renewed(askedAt);
      if (!kept.contains(attempt.task().id())) {
        attempt.lose();
      }
    }
  }

  void claimed(Attempt attempt) {
    if (attempt.renewAt() < Clock.now() + LONGEST_SLEEP) {
      signal.raise();
    }
  }

  void stop() {
    stopped = true;
    signal.raise();
  }

  @Override
  public void run() {
    try (session) {
      while (!stopped) {
        try {
          signal.await(Math.min(step(), LONGEST_SLEEP));
        } catch (SQLException | RuntimeException | OutOfMemoryError e) {
          signal.await(Math.min(session.failed("renew leases", e), LONGEST_SLEEP / 2));
        }
      }
    }
  }

  /** Returns the nanoseconds until the next step. */
  private long step() throws SQLException {
    // Connects before there is a lease, because handlers may have drained the pool by then.
    session.call(connection -> null);
    List<Attempt> attempts = List.copyOf(held);
    long wait = attempts.stream().mapToLong(Attempt::renewAt).min().orElse(Clock.NEVER) - Clock.now();
    if (wait <= 0) {
      // Gives up on a silent connection while there is still time to renew on a new one.
      long shortest = attempts.stream().mapToLong(Attempt::lease).min().orElseThrow();
      session.setPatience(Duration.ofNanos(Math.max(2 * Clock.SECOND, Math.min(shortest / 4, 30 * Clock.SECOND))));
      renew(session, attempts);
    }
    session.worked("renew leases");
    return wait;
  }
}
