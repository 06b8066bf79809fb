package rdq;

import static rdq.Outages.isOutage;
import static rdq.internal.StorePatience.SHORT_LIMIT_MS;
import static rdq.internal.StorePatience.STORE_LIMIT_MS;
import static rdq.internal.StorePatience.now;

import java.net.SocketTimeoutException;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLFeatureNotSupportedException;
import java.sql.SQLTimeoutException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import javax.sql.DataSource;
import org.slf4j.LoggerFactory;
import rdq.internal.Borrowed;
import rdq.internal.Sql;
import rdq.internal.StorePatience;

/** Commits the submit of failed calls, and repeats it while the database is away and the patience lasts. */
final class Store {
  /** The mean time between two tries of a call. */
  private static final long STORE_PAUSE_MS = 200;
  /** How long the server has to answer the cancel of a statement, before the connection is closed. */
  private static final int CANCEL_SECONDS = 2;
  private static final String CANCELLED = "57014";
  /**
   * A server that does not notice that its client has gone would keep the task's id locked against the next try. Not
   * {@code set_config}, which a hardened database denies to applications.
   */
  private static final String LIMIT_IDLE = "set local idle_in_transaction_session_timeout = '%s'";
  private static final String IDLE_LIMIT = "5s";
  /** For a submit, because it counts the time in which a large batch is sent. */
  private static final String LONG_IDLE_LIMIT = "1min";
  /** The pools behind a pooler in statement mode. Each is known by its patience, which all its wrappers share. */
  private static final Set<StorePatience> WITHOUT_TRANSACTIONS =
      Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

  private final DataSource source;
  private final StorePool pool;
  private final boolean isLimited;
  private final Submit submit;
  private List<Submitted> answers = List.of();

  /** A guard limits the time of each try. For a submit, only the pool and the driver do. */
  Store(DataSource source, boolean isLimited, Submit submit) {
    this.source = source;
    this.pool = StorePool.of(source);
    this.isLimited = isLimited;
    this.submit = submit;
  }

  List<Submitted> run() {
    long giveUpAt = Long.MAX_VALUE;
    while (true) {
      try {
        tryOnce();
        return answers;
      } catch (SQLException e) {
        long now = now();
        // The commits of other calls renew the patience, so this call needs an end of its own.
        giveUpAt = Math.min(giveUpAt, now + STORE_LIMIT_MS);
        if (!isOutage(e) || !pool.patience.refused(now, now) || now > giveUpAt || !pause()) {
          throw new RdqException(e);
        }
      }
    }
  }

  /** Goes on past the pool's idle connections, which may be left from an outage that is over. */
  private void tryOnce() throws SQLException {
    long start = now();
    long limit = pool.patience.beginTry(start);
    for (int stale = pool.idle(); ; stale--) {
      Borrowed borrowed = new PoolWait(pool, isLimited, start, limit).borrow(source);
      boolean autoCommit = WITHOUT_TRANSACTIONS.contains(pool.patience);
      try (borrowed) {
        commit(borrowed, autoCommit, start);
        return;
      } catch (SQLException e) {
        if (!autoCommit && Outages.refusesTransactions(e)) {
          WITHOUT_TRANSACTIONS.add(pool.patience);
        } else if (!isOutage(e) || stale <= 0) {
          throw e;
        }
      }
    }
  }

  private void commit(Borrowed borrowed, boolean autoCommit, long start) throws SQLException {
    long end = Math.max(now() + SHORT_LIMIT_MS, pool.patience.deadline(start, STORE_LIMIT_MS));
    // Rounded up, and never zero, which JDBC takes for no limit.
    int seconds = (int) TimeUnit.MILLISECONDS.toSeconds(Math.max(0, end - now() - 1)) + 1;
    Connection connection = borrowed.connection();
    try {
      if (isLimited) {
        limitNetwork(borrowed, seconds + CANCEL_SECONDS);
      }
      if (autoCommit) {
        borrowed.setAutoCommit(true);
      } else {
        begin(borrowed);
      }
      note(submit.run(connection, isLimited ? seconds : Sql.NO_TIMEOUT));
      if (!autoCommit) {
        Sql.commit(connection);
      }
      pool.patience.committed(now());
    } catch (SQLException e) {
      if (isOutage(e)) {
        // The pool would keep lending a session that stays read-only.
        Sql.discard(connection);
      }
      boolean isSilent = e.getCause() instanceof SocketTimeoutException && now() >= end;
      if (isLimited && (isSilent || CANCELLED.equals(e.getSQLState()))) {
        throw new SQLTimeoutException("the failed call was not stored in time: "
            + "the database is slow, or an open transaction has the task's id or dedupe key", CANCELLED, e);
      }
      throw e;
    }
  }

  /** A task that an earlier try has committed is still new to the caller. */
  private void note(List<Submitted> next) {
    List<Submitted> earlier = answers;
    answers = new ArrayList<>(next);
    for (int i = 0; i < Math.min(earlier.size(), next.size()); i++) {
      if (next.get(i).outcome() == Submitted.Outcome.KNOWN && earlier.get(i).outcome() == Submitted.Outcome.NEW) {
        answers.set(i, earlier.get(i));
      }
    }
  }

  private void begin(Borrowed borrowed) throws SQLException {
    Connection connection = borrowed.connection();
    // The driver ignores this flag under auto-commit. Spring's connection still has it after a read-only transaction.
    if (connection.getAutoCommit() && connection.isReadOnly()) {
      borrowed.onReturn(() -> connection.setReadOnly(true));
      connection.setReadOnly(false);
    }
    borrowed.setAutoCommit(false);
    Sql.execute(connection, LIMIT_IDLE.formatted(isLimited ? IDLE_LIMIT : LONG_IDLE_LIMIT));
  }

  private static void limitNetwork(Borrowed borrowed, int seconds) throws SQLException {
    Connection connection = borrowed.connection();
    try {
      int before = connection.getNetworkTimeout();
      int limit = (int) TimeUnit.SECONDS.toMillis(seconds);
      connection.setNetworkTimeout(Runnable::run, before == 0 ? limit : Math.min(before, limit));
      borrowed.onReturn(() -> connection.setNetworkTimeout(Runnable::run, before));
    } catch (SQLFeatureNotSupportedException e) {
      LoggerFactory.getLogger(Store.class).debug("Cannot limit the wait for the network", e);
    }
  }

  /** Returns false after an interrupt, which ends this wait as it ends that for a pool. */
  private static boolean pause() {
    try {
      Thread.sleep(STORE_PAUSE_MS / 2 + ThreadLocalRandom.current().nextLong(STORE_PAUSE_MS));
      return true;
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      return false;
    }
  }

  /** The statement that stores the calls, with its timeout. */
  @FunctionalInterface
  interface Submit {
    List<Submitted> run(Connection connection, int seconds) throws SQLException;
  }
}
