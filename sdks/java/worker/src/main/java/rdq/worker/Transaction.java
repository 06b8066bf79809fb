package rdq.worker;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.postgresql.PGConnection;
import org.postgresql.core.BaseConnection;
import org.slf4j.LoggerFactory;
import rdq.PermanentException;
import rdq.Rdq;
import rdq.RdqException;
import rdq.internal.Borrowed;
import rdq.internal.Failure;
import rdq.internal.Sql;

/** The transaction of a handler, which also completes its task. */
final class Transaction {
  /**
   * The setting ends with the transaction, and so shows whether it is still ours. Unlike a query for the transaction's id,
   * it takes no snapshot, so the handler may still choose another level.
   */
  private static final String BEGIN =
      "set transaction isolation level read committed; set local rdq.handling = 'on'; show transaction_read_only";
  /** The SQLSTATEs of a transaction's timeouts, and of an operator's intervention. */
  private static final String SESSION_ENDED = "25P0[34]|57P..";
  private static final int BEGIN_MILLIS = 30_000;
  private static final int MOST_READ_ONLY = 20;

  private final Attempt attempt;
  private Connection open;
  private boolean begun;
  private boolean rolledBack;
  private SQLException sessionEnd;

  Transaction(Attempt attempt) {
    this.attempt = attempt;
  }

  static TransactionScope on(DataSource dataSource) {
    return work -> {
      try (var borrowed = new Borrowed(dataSource.getConnection())) {
        borrowed.setAutoCommit(false);
        work.run(borrowed.connection(), () -> {});
        borrowed.connection().commit();
      }
    };
  }

  <T> void run(TransactionScope scope, TransactionalHandler<T> handler, Task<T> task) throws Exception {
    attempt.markTransactional();
    for (int tries = 1; !begun; tries++) {
      attempt.stopClock();
      try {
        scope.run((connection, flush) -> within(connection, () -> {
          attempt.runOwnCode(() -> handler.handle(task, attempt, guarded(connection)));
          // Now, so that the lease is locked only for the commit.
          flush.run();
        }));
        if (!begun) {
          throw new IllegalStateException("the TransactionScope has not run its work");
        }
      } catch (Exception e) {
        if (begun || Failure.chain(e).stream().noneMatch(SQLException.class::isInstance)) {
          throw e;
        } else if (tries == MOST_READ_ONLY || !(e instanceof SQLException own && "25006".equals(own.getSQLState()))) {
          throw new NoConnection(e);
        }
      }
    }
  }

  private void within(Connection connection, Rdq.Work work) throws Exception {
    setOpen(connection);
    try {
      attempt.onInterrupt(() -> Dispatcher.daemons("rdq-abort").newThread(this::abort).start());
      begin(connection);
      begun = true;
      attempt.startClock();
      try {
        work.run();
      } catch (Exception e) {
        throw hasEnded(connection) ? ended(e) : e;
      }
      if (rolledBack || hasEnded(connection)) {
        throw ended(null);
      }
      if (sessionEnd != null) {
        // The SQLSTATE of a lost connection tells the database that this is an outage, and no bug.
        throw new RdqException(new SQLException("the server has ended the session", "08003", sessionEnd));
      }
      attempt.complete(connection);
    } finally {
      setOpen(null);
    }
  }

  /** Behind a pooler, this is what waits for a server connection, and so the handler's timeout does not run yet. */
  private static void begin(Connection connection) throws SQLException {
    int given = connection.getNetworkTimeout();
    // The connection may have gone silent in its pool.
    connection.setNetworkTimeout(Runnable::run, given > 0 ? given : BEGIN_MILLIS);
    try {
      if (!"off".equals(Sql.execute(connection, BEGIN))) {
        throw new SQLException("the connection is read-only", "25006");
      }
      connection.setNetworkTimeout(Runnable::run, given);
    } catch (SQLException e) {
      // After a failover, for example, a pool may keep connections to a server that has become a standby.
      Sql.discard(connection);
      throw e;
    }
  }

  /** Waits for an abort that is under way, which must not hit the next borrower of the connection. */
  private synchronized void setOpen(Connection connection) {
    open = connection;
  }

  /** JDBC ignores interrupts, and the server notices a closed connection only when its statement has ended. */
  private synchronized void abort() {
    if (open != null) {
      try {
        open.unwrap(PGConnection.class).cancelQuery();
      } catch (SQLException e) {
        LoggerFactory.getLogger(Worker.class).debug("Cannot cancel the statement of {}", attempt.task(), e);
      }
      Sql.discard(open);
    }
  }

  private boolean hasEnded(Connection connection) {
    try {
      return !"on".equals(Sql.execute(connection, "select current_setting('rdq.handling', true)"));
    } catch (SQLException e) {
      // The transaction has failed, and so will its completion. But only this statement hears why a session has ended.
      if (String.valueOf(e.getSQLState()).matches(SESSION_ENDED)) {
        sessionEnd = e;
      }
      return false;
    }
  }

  /** It is permanent, because another attempt could repeat what this one has committed. */
  private static PermanentException ended(Exception cause) {
    return new PermanentException("the handler must not end rdq's transaction; check what it has written", cause);
  }

  /** Returns the connection as a handler gets it. A rollback takes effect when the handler has ended. */
  private Connection guarded(Connection connection) {
    InvocationHandler guard = (proxy, method, arguments) -> {
      String name = method.getName();
      if (name.equals("commit") || name.equals("setAutoCommit") && (boolean) arguments[0]) {
        throw new PermanentException("the handler must not end rdq's transaction; for a nested one, use a savepoint");
      } else if (name.equals("close") || name.equals("rollback") && arguments == null) {
        rolledBack |= name.equals("rollback");
        return null;
      }
      try {
        return name.equals("equals") ? proxy == arguments[0] : method.invoke(connection, arguments);
      } catch (InvocationTargetException e) {
        throw e.getCause();
      }
    };
    // A connection that no pool has wrapped can be cast to the driver's interfaces.
    Class<?>[] types = {connection instanceof BaseConnection ? BaseConnection.class : Connection.class};
    return (Connection) Proxy.newProxyInstance(getClass().getClassLoader(), types, guard);
  }

  /** The handler could not start, which is not the task's fault. */
  static final class NoConnection extends RuntimeException {
    private static final long serialVersionUID = 1;

    NoConnection(Exception cause) {
      super(cause);
    }
  }
}
