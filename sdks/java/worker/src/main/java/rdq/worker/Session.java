package rdq.worker;

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import javax.sql.DataSource;
import org.postgresql.PGConnection;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import rdq.RdqException;
import rdq.internal.Borrowed;
import rdq.internal.Sql;

/**
 * The connection of one thread, which is opened again after it has broken. It is kept between calls, so that handlers
 * that drain the pool cannot keep the worker from renewing and reporting.
 */
final class Session implements AutoCloseable {
  private static final Logger LOG = LoggerFactory.getLogger(Worker.class);
  private static final String INSUFFICIENT_PRIVILEGE = "42501";

  private final DataSource dataSource;
  private Borrowed borrowed;
  private boolean direct;
  private boolean needsTransactions;
  private Duration patience = Duration.ofSeconds(30);
  private volatile int failures;
  /** A worker that starts in an outage does not know when that began, and assumes a day ago. */
  private long answeredAt = -Duration.ofDays(1).toNanos();

  Session(DataSource dataSource) {
    this.dataSource = dataSource;
  }

  <T> List<T> query(Sql.Call<ResultSet, T> reader, String sql, Object... arguments) throws SQLException {
    List<T> rows = call(open -> {
      if (!needsTransactions) {
        return Sql.query(open, reader, sql, arguments);
      }
      Sql.execute(open, "begin isolation level read committed");
      try {
        return Sql.query(open, reader, sql, arguments);
      } finally {
        // After an error, this rolls back.
        Sql.execute(open, "commit");
      }
    });
    answeredAt = Clock.now();
    return rows;
  }

  void execute(String sql, Object... arguments) throws SQLException {
    query(row -> null, sql, arguments);
  }

  <T> T call(Sql.Call<Connection, T> call) throws SQLException {
    boolean opening = borrowed == null;
    try {
      if (opening) {
        open();
      }
      opening = false;
      return call.apply(patient());
    } catch (SQLException e) {
      // 25006 comes from a primary that has become a standby.
      if (borrowed != null && (opening || Objects.toString(e.getSQLState(), "08").matches("08.*|57P.*|25006")
          || borrowed.connection().isClosed())) {
        Sql.discard(borrowed.connection());
        close();
      } else if (!opening && INSUFFICIENT_PRIVILEGE.equals(e.getSQLState())) {
        // It has no cause, because the history of a task would show that one's message.
        throw new SQLException(new RdqException(e).getMessage() + "; give this role the capability worker with rdq.grant_access",
            INSUFFICIENT_PRIVILEGE);
      }
      throw e;
    }
  }

  /** Listens on a channel until the session is closed. */
  void listen(String channel) throws SQLException {
    call(connection -> {
      borrowed.onReturn(() -> {
        Sql.execute(connection, "unlisten " + channel);
        // The driver would keep what has arrived for the next borrower.
        connection.unwrap(PGConnection.class).getNotifications();
      });
      return Sql.execute(connection, "listen " + channel);
    });
  }

  /** Sees to it that calls run at read committed, and leave nothing in a session that a pooler may lend to others. */
  private void open() throws SQLException {
    Connection connection = OwnConnections.open(dataSource);
    borrowed = new Borrowed(connection);
    int timeout = connection.getNetworkTimeout();
    borrowed.onReturn(() -> connection.setNetworkTimeout(Runnable::run, timeout));
    patient();
    borrowed.setAutoCommit(true);
    PGConnection driver = connection.unwrap(PGConnection.class);
    // A pooler makes up the process id that it tells at the login.
    direct = serverProcess() == driver.getBackendPID();
    boolean isStricter = !"read committed".equals(Sql.execute(connection, "show transaction_isolation"));
    needsTransactions = isStricter && !direct;
    if (!direct) {
      int threshold = driver.getPrepareThreshold();
      borrowed.onReturn(() -> driver.setPrepareThreshold(threshold));
      driver.setPrepareThreshold(0);
    } else if (isStricter) {
      int level = connection.getTransactionIsolation();
      borrowed.onReturn(() -> connection.setTransactionIsolation(level));
      connection.setTransactionIsolation(Connection.TRANSACTION_READ_COMMITTED);
    }
  }

  /** Returns the connection with a limit, without which a network that goes silent would block this thread for ever. */
  private Connection patient() throws SQLException {
    borrowed.connection().setNetworkTimeout(Runnable::run, (int) patience.toMillis());
    return borrowed.connection();
  }

  private int serverProcess() throws SQLException {
    return Integer.parseInt(call(open -> Sql.execute(open, "select pg_backend_pid()")));
  }

  /** Detects a transaction pooler, which gives one client two server processes, or two clients the same. */
  boolean isShared() throws SQLException {
    int ours = serverProcess();
    try (var other = new Session(dataSource)) {
      for (int round = 0; round < 5 && !direct; round++) {
        if (serverProcess() != ours || other.serverProcess() == ours) {
          return true;
        }
      }
      return false;
    }
  }

  /** After an error, true means that the database has refused the call, and false that its fate is unknown. */
  boolean isConnected() {
    return borrowed != null;
  }

  /** Any thread may ask this. */
  boolean isFailing() {
    return failures > 0;
  }

  long answeredAt() {
    return answeredAt;
  }

  void setPatience(Duration limit) {
    patience = limit;
  }

  /** Logs the first of a series of errors and every thirtieth, and returns the nanoseconds until the next try. */
  long failed(String doing, Throwable error) {
    if (failures % 30 == 0 && error instanceof SQLException known) {
      // Not the exception itself: its details may quote the arguments.
      LOG.warn("Cannot {}, and will try again: {} ({})", doing, new RdqException(known).getMessage(), known.getSQLState());
    } else if (failures % 30 == 0) {
      LOG.error("Cannot {}, and will try again", doing, error);
    }
    long millis = 125L << Math.min(failures++, 4);
    return TimeUnit.MILLISECONDS.toNanos(ThreadLocalRandom.current().nextLong(millis / 2, millis));
  }

  /** Ends a series of errors. */
  void worked(String doing) {
    if (failures > 0) {
      LOG.info("Can {} again", doing);
    }
    failures = 0;
  }

  @Override
  public void close() {
    if (borrowed != null) {
      borrowed.close();
      borrowed = null;
    }
  }
}
