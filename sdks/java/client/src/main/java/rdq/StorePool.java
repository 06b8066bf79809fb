package rdq;

import com.zaxxer.hikari.HikariDataSource;
import com.zaxxer.hikari.pool.HikariPool;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Collections;
import java.util.Map;
import java.util.Optional;
import java.util.WeakHashMap;
import java.util.concurrent.CompletableFuture;
import javax.sql.DataSource;
import rdq.internal.Sql;
import rdq.internal.StorePatience;

/** What storing a failed call can learn about the pool behind a data source. JDBC itself tells nothing. */
class StorePool {
  final StorePatience patience;

  private StorePool(DataSource source) {
    patience = StorePatience.of(source);
  }

  /** Must be called by the thread that borrows, because a data source may choose its database by the thread. */
  static StorePool of(DataSource source) {
    try {
      return Hikari.behind(source);
    } catch (SQLException | RuntimeException | NoClassDefFoundError e) {
      // It is another pool, and Hikari may be missing altogether.
      return new StorePool(source);
    }
  }

  /** Returns the number of idle connections. A pool that hides them is taken to have one. */
  int idle() {
    return 1;
  }

  /** Asks the server, if the pool may be hiding its refusals. It does not block, and may return a probe begun since then. */
  Optional<Probe> probe(long since) {
    return Optional.empty();
  }

  /** A login beside the pool. Its result is empty if the server is there, so that the pool is worth waiting for. */
  record Probe(long start, CompletableFuture<Optional<SQLException>> refusal) {}

  /**
   * Hikari connects in the background, and a borrower learns of an error only after 30 seconds. It also pauses for up to
   * five seconds between tries, so it would return from an outage of just over five seconds only after ten.
   */
  private static final class Hikari extends StorePool {
    private static final Map<HikariDataSource, Probe> LATEST = Collections.synchronizedMap(new WeakHashMap<>());
    /** How long the pool has to show that it can log in, although a probe cannot. */
    private static final long CONFIRM_MS = 100;

    private final HikariDataSource source;

    private Hikari(HikariDataSource source) {
      super(source);
      this.source = source;
    }

    static StorePool behind(DataSource source) throws SQLException {
      HikariDataSource pool = source.unwrap(HikariDataSource.class);
      return pool == null ? new StorePool(source) : new Hikari(pool);
    }

    @Override
    int idle() {
      return source.getHikariPoolMXBean() instanceof HikariPool pool ? pool.getIdleConnections() : 0;
    }

    @Override
    Optional<Probe> probe(long since) {
      if (source.getHikariPoolMXBean() instanceof HikariPool pool && pool.getTotalConnections() < source.getMaximumPoolSize()) {
        return Optional.of(LATEST.compute(source, (key, last) ->
            last != null && (last.start() >= since || !last.refusal().isDone()) ? last : start(pool)));
      }
      return Optional.empty();
    }

    private Probe start(HikariPool pool) {
      return new Probe(StorePatience.now(), CompletableFuture.supplyAsync(() -> logIn(pool), work -> {
        var thread = new Thread(work, "rdq-probe");
        thread.setDaemon(true);
        thread.start();
      }));
    }

    private Optional<SQLException> logIn(HikariPool pool) {
      DataSource plain = pool.getUnwrappedDataSource();
      String user = source.getUsername();
      try (Connection connection = user == null ? plain.getConnection() : plain.getConnection(user, source.getPassword())) {
        connection.setNetworkTimeout(Runnable::run, (int) StorePatience.STORE_LIMIT_MS);
        if (source.getConnectionInitSql() != null) {
          Sql.execute(connection, source.getConnectionInitSql());
        }
        boolean isReadOnly = "on".equals(Sql.execute(connection, "show transaction_read_only"));
        return isReadOnly ? Optional.of(new SQLException("the database is read-only", Outages.READ_ONLY)) : Optional.empty();
      } catch (SQLException e) {
        return Outages.isOutage(e) || failsAlike(pool, e) ? Optional.of(e) : Optional.empty();
      }
    }

    /** The pool may have another way to log in, such as a provider of credentials. */
    private static boolean failsAlike(HikariPool pool, SQLException error) {
      try {
        pool.getConnection(CONFIRM_MS).close();
        return false;
      } catch (SQLException e) {
        return e.getSQLState() != null && e.getSQLState().equals(error.getSQLState());
      }
    }
  }
}
