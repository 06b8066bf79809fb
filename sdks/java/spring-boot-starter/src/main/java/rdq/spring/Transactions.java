package rdq.spring;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Map;
import java.util.Optional;
import java.util.WeakHashMap;
import javax.sql.DataSource;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.jta.JtaTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import rdq.worker.TransactionScope;

/**
 * Finds the connection that a transaction manager for JDBC or JPA has bound to this thread.
 *
 * <p>While Spring runs what was to follow a commit, it still calls the transaction active, although nobody will commit
 * again. So this listens to the managers, and notes which transactions have ended.
 */
final class Transactions implements BeanPostProcessor, TransactionExecutionListener {
  private static final Map<ConnectionHolder, End> ENDS = Collections.synchronizedMap(new WeakHashMap<>());

  /** Returns the data source behind a proxy that would pass off a transaction's connection as a new one. */
  static DataSource target(DataSource dataSource) {
    return dataSource instanceof TransactionAwareDataSourceProxy proxy ? proxy.getTargetDataSource() : dataSource;
  }

  /** Returns the connection of this thread's transaction, if somebody will still commit it. */
  static Optional<Connection> current(DataSource target) {
    return bound(target).filter(holder -> !hasEnded(holder)).map(ConnectionHolder::getConnection);
  }

  /**
   * Returns the source of connections for what commits by itself. A thread that still holds the connection of an ended
   * transaction gets that one, because threads that each hold one and wait for another could drain the pool.
   * But not if it is closed or read-only, as after a restart or a failover.
   */
  static DataSource outside(DataSource target) {
    return new DelegatingDataSource(target) {
      @Override
      public Connection getConnection() throws SQLException {
        Optional<ConnectionHolder> ended = bound(target).filter(Transactions::hasEnded);
        End end = ended.map(ENDS::get).orElse(null);
        boolean canLend = end != null && !end.discarded && !ended.get().getConnection().isClosed();
        return canLend ? lend(ended.get().getConnection(), end) : target.getConnection();
      }
    };
  }

  private static Optional<ConnectionHolder> bound(DataSource target) {
    // A connection can be bound without a transaction, and then nobody would commit it.
    if (!TransactionSynchronizationManager.isActualTransactionActive()
        || !(TransactionSynchronizationManager.getResource(target) instanceof ConnectionHolder holder)) {
      return Optional.empty();
    }
    if (!ENDS.containsKey(holder) && (!TransactionSynchronizationManager.isSynchronizationActive()
        || TransactionSynchronizationManager.getSynchronizations().stream().anyMatch(End.class::isInstance))) {
      // A manager that is no bean has completed its transaction, or the connection has joined that of another data source.
      return Optional.empty();
    }
    return Optional.of(holder);
  }

  private static boolean hasEnded(ConnectionHolder holder) {
    End end = ENDS.get(holder);
    return end != null && end.reached;
  }

  /**
   * Lends Spring's connection in auto-commit mode, so that a failure undoes no write of the application. Closing it only
   * restores the mode, on which the next transaction of a JPA session relies.
   */
  private static Connection lend(Connection connection, End end) throws SQLException {
    boolean autoCommit = connection.getAutoCommit();
    connection.setAutoCommit(true);
    InvocationHandler lent = (proxy, method, arguments) -> {
      if (method.getName().equals("abort")) {
        end.discarded = true;
        return null;
      } else if (method.getName().equals("close")) {
        connection.setAutoCommit(autoCommit);
        return null;
      }
      try {
        return method.invoke(connection, arguments);
      } catch (InvocationTargetException e) {
        throw e.getCause();
      }
    };
    return (Connection) Proxy.newProxyInstance(Transactions.class.getClassLoader(), new Class<?>[] {Connection.class}, lent);
  }

  static TransactionScope scope(PlatformTransactionManager manager, DataSource target) {
    return work -> {
      TransactionStatus status = manager.getTransaction(TransactionDefinition.withDefaults());
      try {
        work.run(current(target).orElseThrow(() ->
            new IllegalStateException("the primary transaction manager is not that of rdq's data source")), status::flush);
      } catch (Throwable error) {
        try {
          manager.rollback(status);
        } catch (RuntimeException e) {
          error.addSuppressed(e);
        }
        throw error;
      }
      manager.commit(status);
    };
  }

  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    // Not JTA, whose connections join a transaction after its beginning.
    if (bean instanceof ConfigurableTransactionManager manager && !(bean instanceof JtaTransactionManager)) {
      var listeners = new ArrayList<>(manager.getTransactionExecutionListeners());
      listeners.add(this);
      manager.setTransactionExecutionListeners(listeners);
    }
    return bean;
  }

  @Override
  public void afterBegin(TransactionExecution transaction, Throwable failure) {
    if (failure == null && TransactionSynchronizationManager.isSynchronizationActive()) {
      var end = new End();
      TransactionSynchronizationManager.registerSynchronization(end);
      for (Object resource : TransactionSynchronizationManager.getResourceMap().values()) {
        if (resource instanceof ConnectionHolder holder) {
          // One that is known belongs to a transaction around this one.
          ENDS.putIfAbsent(holder, end);
        }
      }
    }
  }

  /** Learns of the end of a transaction before the application does. */
  private static final class End implements TransactionSynchronization {
    private boolean reached;
    private boolean discarded;

    @Override
    public int getOrder() {
      return HIGHEST_PRECEDENCE;
    }

    @Override
    public void afterCommit() {
      reached = true;
    }

    @Override
    public void afterCompletion(int status) {
      reached = true;
    }
  }
}
