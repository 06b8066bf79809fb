package rdq.worker;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.Set;
import org.postgresql.PGConnection;
import org.postgresql.PGNotification;
import org.slf4j.LoggerFactory;
import rdq.internal.Sql;

/** Tells the exchanger when tasks may be due. Notifications are hints: without them, it still polls. */
final class Listener implements Runnable {
  /** A connection that only listens would never notice a network that has gone silent. */
  private static final long PROBE_INTERVAL = 15 * Clock.SECOND;
  /** The driver's wait cannot be interrupted. Waiting again costs no round trip. */
  private static final int WAIT_MILLIS = 200;

  private final Session session;
  private final Set<String> queues;
  private final Runnable notified;
  private final Signal signal = new Signal();
  private volatile boolean stopped;

  Listener(Settings settings, Runnable notified) {
    this.session = new Session(settings.dataSource());
    this.queues = Set.of(settings.queues());
    this.notified = notified;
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
          if (session.isShared()) {
            // LISTEN would stay on a session that others get.
            LoggerFactory.getLogger(Worker.class).warn("Cannot listen behind this pooler: the worker polls");
            session.close();
            signal.await(3600 * Clock.SECOND);
          } else {
            session.listen("rdq_due");
            session.call(this::relay);
          }
        } catch (SQLException | RuntimeException | OutOfMemoryError e) {
          session.close();
          signal.await(session.failed("listen", e));
        }
      }
    }
  }

  private Void relay(Connection connection) throws SQLException {
    PGConnection driver = connection.unwrap(PGConnection.class);
    session.worked("listen");
    // What was announced before this moment is lost.
    notified.run();
    long probeAt = Clock.now() + PROBE_INTERVAL;
    while (!stopped) {
      if (Arrays.stream(driver.getNotifications(WAIT_MILLIS)).map(PGNotification::getParameter).anyMatch(queues::contains)) {
        notified.run();
      }
      if (Clock.now() >= probeAt) {
        Sql.execute(connection, "select");
        probeAt = Clock.now() + PROBE_INTERVAL;
      }
    }
    return null;
  }
}
