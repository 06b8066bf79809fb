package rdq.worker;

import com.zaxxer.hikari.HikariDataSource;
import com.zaxxer.hikari.util.DriverDataSource;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Properties;
import javax.sql.DataSource;
import rdq.internal.Sql;

/** Opens the worker's own connections beside a Hikari pool. In it, a renewal could wait for the handler that it is for. */
final class OwnConnections {
  private OwnConnections() {}

  static Connection open(DataSource source) throws SQLException {
    return areBeside(source) ? Hikari.beside(source) : source.getConnection();
  }

  /** Tells whether connections are opened beside this source, and not borrowed from it. */
  static boolean areBeside(DataSource source) {
    // By name, because Hikari may be missing.
    for (Class<?> type = source.getClass(); type != null; type = type.getSuperclass()) {
      if (type.getName().equals("com.zaxxer.hikari.HikariDataSource")) {
        return Hikari.hasKnownLogin(source);
      }
    }
    return false;
  }

  private static final class Hikari {
    static boolean hasKnownLogin(DataSource source) {
      var pool = (HikariDataSource) source;
      return pool.getDataSourceClassName() == null && (pool.getDataSource() != null || pool.getJdbcUrl() != null);
    }

    /** Reads the settings each time, because a password may have been rotated. */
    static Connection beside(DataSource source) throws SQLException {
      var pool = (HikariDataSource) source;
      DataSource plain = pool.getDataSource();
      if (plain == null) {
        var properties = new Properties();
        properties.put("loginTimeout", "30");
        properties.putAll(pool.getDataSourceProperties());
        plain = new DriverDataSource(pool.getJdbcUrl(), pool.getDriverClassName(), properties, null, pool.getPassword());
      }
      Connection connection = null;
      try {
        String user = pool.getUsername();
        connection = user == null ? plain.getConnection() : plain.getConnection(user, pool.getPassword());
        if (pool.getConnectionInitSql() != null) {
          Sql.execute(connection, pool.getConnectionInitSql());
        }
        return connection;
      } catch (SQLException e) {
        if (connection != null) {
          connection.close();
        } else if (String.valueOf(e.getSQLState()).matches("28.*|08004|53300")) {
          // The pool may have another way to log in, or the last connections that the server allows.
          return pool.getConnection();
        }
        throw e;
      }
    }
  }
}
