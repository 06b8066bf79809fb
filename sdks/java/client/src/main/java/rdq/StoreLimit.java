package rdq;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLFeatureNotSupportedException;
import java.sql.SQLTimeoutException;
import java.sql.SQLTransientConnectionException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import javax.sql.DataSource;
import org.slf4j.LoggerFactory;
import rdq.internal.Borrowed;
import rdq.internal.Sql;

/**
 * The time in which this thread must store one failed call on a borrowed connection. Without a limit, requests that each
 * hold a connection and need a second one would wait for each other for as long as their pool lets them.
 */
final class StoreLimit {
  private static final int SECONDS = 10;
  /** How long the server has to answer the cancel of a statement, before the connection is closed. */
  private static final int CANCEL_SECONDS = 2;
  private static final String NO_CONNECTION = "08001";
  private static final String CANCELLED = "57014";

  private final Thread caller = Thread.currentThread();
  private final long start = System.nanoTime();
  private boolean waiting = true;
  private boolean interrupted;

  /**
   * Borrows a connection. JDBC has no timeout for that, but pools obey an interrupt. No other thread can do the waiting,
   * because a data source may choose its database by the thread.
   */
  Borrowed borrow(DataSource source) throws SQLException {
    var alarm = new CompletableFuture<Void>().completeOnTimeout(null, SECONDS, TimeUnit.SECONDS);
    alarm.thenRun(this::interrupt);
    try {
      return limitNetwork(new Borrowed(source.getConnection()));
    } catch (SQLException e) {
      boolean expired = stopWaiting();
      if (!expired && !(e instanceof SQLTransientConnectionException)) {
        throw e;
      }
      throw new SQLTransientConnectionException("the failed call was not stored: the pool gave no connection "
          + (expired ? "within " + SECONDS + " s" : "(" + e.getMessage() + ")")
          + ". If callers hold all its connections, give rdq a pool of its own, or pass the held connection to guard",
          expired ? NO_CONNECTION : e.getSQLState(), e);
    } finally {
      stopWaiting();
      alarm.complete(null);
    }
  }

  /** Runs a statement, which gets its timeout in seconds. */
  <T> T run(Sql.Call<Integer, T> statement) throws SQLException {
    try {
      return statement.apply(secondsLeft());
    } catch (SQLException e) {
      throw CANCELLED.equals(e.getSQLState()) ? new SQLTimeoutException("the failed call was not stored in time: "
          + "the database is slow, or an open transaction has the task's id or dedupe key", CANCELLED, e) : e;
    }
  }

  /** Never zero, which JDBC takes for no limit. */
  private int secondsLeft() {
    return (int) Math.max(1, SECONDS - TimeUnit.NANOSECONDS.toSeconds(System.nanoTime() - start));
  }

  private Borrowed limitNetwork(Borrowed borrowed) throws SQLException {
    Connection connection = borrowed.connection();
    try {
      // A lazy proxy takes its connection from the pool only here.
      int before = connection.getNetworkTimeout();
      int limit = (int) TimeUnit.SECONDS.toMillis(secondsLeft() + CANCEL_SECONDS);
      connection.setNetworkTimeout(Runnable::run, before == 0 ? limit : Math.min(before, limit));
      borrowed.onReturn(() -> connection.setNetworkTimeout(Runnable::run, before));
    } catch (SQLFeatureNotSupportedException e) {
      LoggerFactory.getLogger(StoreLimit.class).debug("Cannot limit the wait for the network", e);
    } catch (SQLException | RuntimeException e) {
      connection.close();
      throw e;
    }
    return borrowed;
  }

  private synchronized void interrupt() {
    if (waiting && !caller.isInterrupted()) {
      interrupted = true;
      caller.interrupt();
    }
  }

  /** Takes back the alarm's interrupt, and tells whether there was one. */
  private synchronized boolean stopWaiting() {
    if (waiting && interrupted) {
      Thread.interrupted();
    }
    waiting = false;
    return interrupted;
  }
}
