package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.atomic.AtomicInteger;
import org.postgresql.core.BaseConnection;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import rdq.internal.Sql;

/** A pool that resets nothing. Its connections differ from the defaults, so that a reset to those is noticed too. */
final class CarelessPool extends DelegatingDataSource implements AutoCloseable {
  private final boolean autoCommit;
  private final Map<Connection, List<Object>> opened = new ConcurrentHashMap<>();
  private final Deque<Connection> idle = new ConcurrentLinkedDeque<>();
  private final AtomicInteger lent = new AtomicInteger();

  CarelessPool(boolean autoCommit) {
    super(DatabaseTest.direct("careless"));
    this.autoCommit = autoCommit;
  }

  @Override
  public Connection getConnection() throws SQLException {
    Connection waiting = idle.poll();
    Connection real = waiting == null ? open() : waiting;
    lent.incrementAndGet();
    return (Connection) Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {Connection.class},
        (proxy, method, arguments) -> {
          if (method.getName().equals("close")) {
            if (!real.isClosed()) {
              idle.push(real);
            }
            lent.decrementAndGet();
            return null;
          }
          try {
            return method.invoke(real, arguments);
          } catch (InvocationTargetException e) {
            throw e.getCause();
          }
        });
  }

  /** Checks that all connections are back and as they came, but for so many broken ones. */
  void assertUntouched(int broken) throws Exception {
    DatabaseTest.waitUntil(() -> lent.get() == 0);
    assertFalse(idle.isEmpty());
    assertEquals(broken, opened.size() - idle.size());
    for (Connection connection : idle) {
      assertEquals(opened.get(connection), state(connection));
    }
  }

  @Override
  public void close() throws SQLException {
    for (Connection connection : opened.keySet()) {
      connection.close();
    }
  }

  private Connection open() throws SQLException {
    Connection connection = super.getConnection();
    Sql.execute(connection, "set statement_timeout = '7 min'; set lock_timeout = '8 min'");
    connection.setTransactionIsolation(Connection.TRANSACTION_REPEATABLE_READ);
    connection.setNetworkTimeout(Runnable::run, autoCommit ? 0 : 540_000);
    connection.unwrap(BaseConnection.class).setPrepareThreshold(3);
    connection.setAutoCommit(autoCommit);
    opened.put(connection, state(connection));
    return connection;
  }

  private static List<Object> state(Connection connection) throws SQLException {
    BaseConnection driver = connection.unwrap(BaseConnection.class);
    // Loading PL/pgSQL adds settings of its own.
    List<Object> state = List.of(connection.getAutoCommit(), connection.isReadOnly(), connection.getNetworkTimeout(),
        driver.getPrepareThreshold(), driver.getTransactionState(), driver.getNotifications().length, Sql.execute(connection, """
            select (current_user, array(select pg_listening_channels()),
              array(select (name, setting) from pg_settings where name !~ '^plpgsql' order by name),
              array(select objid from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()))"""));
    if (!connection.getAutoCommit()) {
      connection.rollback();
    }
    return state;
  }
}
