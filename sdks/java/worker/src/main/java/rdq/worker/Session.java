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
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import rdq.RdqException;
import rdq.internal.Sql;

/**
 * The connection of one thread, which is opened again after it has broken. It is kept between calls, so that handlers
 * that drain the pool cannot keep the worker from renewing and reporting.
 */
final class Session implements AutoCloseable {
  private static final Logger LOG = LoggerFactory.getLogger(Worker.class);

  private final DataSource dataSource;
  private Connection connection;
  private Duration patience = Duration.ofSeconds(30);
  private int failures;
  /** A worker that starts in an outage does not know when that began, and assumes a day ago. */
  private long answeredAt = -Duration.ofDays(1).toNanos();

  Session(DataSource dataSource) {
    this.dataSource = dataSource;
  }

  <T> List<T> query(Sql.Call<ResultSet, T> reader, String sql, Object... arguments) throws SQLException {
    List<T> rows = call(open -> Sql.query(open, reader, sql, arguments));
    answeredAt = Clock.now();
    return rows;
  }

  void execute(String sql, Object... arguments) throws SQLException {
    query(row -> null, sql, arguments);
  }

  <T> T call(Sql.Call<Connection, T> call) throws SQLException {
    boolean opening = connection == null;
    try {
      if (opening) {
        connection = dataSource.getConnection();
        connection.setAutoCommit(true);
      }
      // Without a limit, a network that goes silent would block this thread for ever.
      connection.setNetworkTimeout(Runnable::run, (int) patience.toMillis());
      if (opening && connection.getTransactionIsolation() != Connection.TRANSACTION_READ_COMMITTED) {
        connection.setTransactionIsolation(Connection.TRANSACTION_READ_COMMITTED);
      }
      opening = false;
      return call.apply(connection);
    } catch (SQLException e) {
      // 25006 comes from a primary that has become a standby.
      if (opening || Objects.toString(e.getSQLState(), "08").matches("08.*|57P.*|25006") || connection.isClosed()) {
        close();
      }
      throw e;
    }
  }

  /** After an error, true means that the database has refused the call, and false that its fate is unknown. */
  boolean isConnected() {
    return connection != null;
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
    try {
      if (connection != null) {
        connection.close();
      }
    } catch (SQLException e) {
      LOG.debug("Cannot close a connection", e);
    } finally {
      connection = null;
    }
  }
}
