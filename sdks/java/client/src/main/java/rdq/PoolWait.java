package rdq;

import static rdq.internal.StorePatience.SHORT_LIMIT_MS;
import static rdq.internal.StorePatience.STORE_LIMIT_MS;
import static rdq.internal.StorePatience.now;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import javax.sql.DataSource;
import rdq.internal.Borrowed;

/**
 * This thread's wait for one connection. JDBC has no timeout for that, but pools obey an interrupt. No other thread can do
 * the waiting, because a data source may choose its database by the thread.
 */
final class PoolWait {
  private static final long CHECK_EVERY_MS = 250;
  private static final String NO_CONNECTION = "the failed call was not stored: the pool gave no connection %s. "
      + "If callers hold all its connections, give rdq a pool of its own, or pass the held connection to guard";

  private final Thread caller = Thread.currentThread();
  private final long earliestEnd = now() + SHORT_LIMIT_MS;
  private final StorePool pool;
  private final boolean isLimited;
  private final long start;
  private long limit;
  private StorePool.Probe probe;
  private SQLException refusal;
  private boolean waiting = true;
  private boolean interrupted;

  /** Takes the start and the limit of the try. A wait that is not limited ends only at a refusal, or by the pool's limit. */
  PoolWait(StorePool pool, boolean isLimited, long start, long limit) {
    this.pool = pool;
    this.isLimited = isLimited;
    this.start = start;
    this.limit = limit;
  }

  Borrowed borrow(DataSource source) throws SQLException {
    checkLater();
    try {
      return new Borrowed(connect(source));
    } catch (SQLException e) {
      throw explain(e);
    } finally {
      stopWaiting();
    }
  }

  private static Connection connect(DataSource source) throws SQLException {
    Connection connection = source.getConnection();
    try {
      // A lazy proxy takes its connection from the pool only here.
      connection.getMetaData();
      return connection;
    } catch (SQLException | RuntimeException e) {
      connection.close();
      throw e;
    }
  }

  private synchronized SQLException explain(SQLException error) {
    if (!interrupted) {
      return error instanceof SQLTransientConnectionException ? new SQLTransientConnectionException(
          NO_CONNECTION.formatted("(" + error.getMessage() + ")"), error.getSQLState(), error) : error;
    } else if (refusal != null) {
      return refusal;
    }
    long now = now();
    pool.patience.refused(now - limit, now);
    return new Outages.GaveUp(NO_CONNECTION.formatted("within " + TimeUnit.MILLISECONDS.toSeconds(limit) + " s"), error);
  }

  private void checkLater() {
    CompletableFuture.delayedExecutor(CHECK_EVERY_MS, TimeUnit.MILLISECONDS, Runnable::run).execute(this::check);
  }

  private synchronized void check() {
    if (!waiting) {
      return;
    }
    if (isLimited && now() >= Math.max(earliestEnd, pool.patience.deadline(start, limit))) {
      interrupt();
      return;
    }
    checkLater();
    long lastCheck = now() - CHECK_EVERY_MS;
    if (!pool.patience.hasCommittedSince(lastCheck)) {
      pool.probe(lastCheck).filter(latest -> latest != probe).ifPresent(latest -> {
        probe = latest;
        // On the timer's thread, so that no thread holds the locks of two waits.
        latest.refusal().thenAcceptAsync(this::hear, CompletableFuture.delayedExecutor(0, TimeUnit.SECONDS, Runnable::run));
      });
    }
  }

  private synchronized void hear(Optional<SQLException> answer) {
    if (answer.isPresent()) {
      refusal = answer.get();
      interrupt();
    } else {
      limit = STORE_LIMIT_MS;
    }
  }

  private void interrupt() {
    if (waiting && !caller.isInterrupted()) {
      interrupted = true;
      caller.interrupt();
    }
  }

  /** Takes back the interrupt of this wait. */
  private synchronized void stopWaiting() {
    if (interrupted) {
      Thread.interrupted();
    }
    waiting = false;
  }
}
