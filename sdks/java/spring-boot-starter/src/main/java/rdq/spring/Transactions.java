package rdq.spring;

import java.sql.Connection;
import java.util.Optional;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Finds the connection that a transaction manager for JDBC or JPA has bound to this thread. */
final class Transactions {
  private Transactions() {}

  /** Returns the data source behind a proxy that would pass off a transaction's connection as a new one. */
  static DataSource target(DataSource dataSource) {
    return dataSource instanceof TransactionAwareDataSourceProxy proxy ? proxy.getTargetDataSource() : dataSource;
  }

  static Optional<Connection> current(DataSource target) {
    // A connection can be bound without a transaction, and then nobody would commit it.
    return TransactionSynchronizationManager.isActualTransactionActive()
        && TransactionSynchronizationManager.getResource(target) instanceof ConnectionHolder holder
        ? Optional.of(holder.getConnection())
        : Optional.empty();
  }
}
