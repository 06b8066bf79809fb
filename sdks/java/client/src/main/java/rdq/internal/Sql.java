package rdq.internal;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.SQLWarning;
import java.sql.Statement;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.postgresql.util.PSQLWarning;
import org.slf4j.LoggerFactory;

/** Calls rdq's functions through JDBC. */
public final class Sql {
  /** The timeout that leaves a statement as its connection makes it. */
  public static final int NO_TIMEOUT = 0;

  private Sql() {}

  /** Runs a query and reads all its rows. Arguments may be null, or arrays of strings or of {@code byte[]}. */
  public static <T> List<T> query(Connection connection, Call<ResultSet, T> reader, String sql, Object... arguments)
      throws SQLException {
    return queryWithin(NO_TIMEOUT, connection, reader, sql, arguments);
  }

  /** Runs a {@linkplain #query query}, and cancels it after so many seconds. */
  public static <T> List<T> queryWithin(int seconds, Connection connection, Call<ResultSet, T> reader, String sql,
      Object... arguments) throws SQLException {
    try (PreparedStatement statement = connection.prepareStatement(sql)) {
      if (seconds != NO_TIMEOUT) {
        statement.setQueryTimeout(seconds);
      }
      for (int i = 0; i < arguments.length; i++) {
        statement.setObject(i + 1, arguments[i]);
      }
      try (ResultSet rows = statement.executeQuery()) {
        requireReplicated(statement.getWarnings());
        var result = new ArrayList<T>();
        while (rows.next()) {
          result.add(reader.apply(rows));
        }
        return result;
      }
    }
  }

  /** Runs statements as they are, and returns the first value that they give, or null. */
  public static String execute(Connection connection, String sql) throws SQLException {
    try (Statement statement = connection.createStatement()) {
      statement.setEscapeProcessing(false);
      boolean hasRows = statement.execute(sql);
      requireReplicated(statement.getWarnings());
      while (!hasRows && statement.getUpdateCount() >= 0) {
        hasRows = statement.getMoreResults();
      }
      ResultSet rows = statement.getResultSet();
      return hasRows && rows.next() && rows.getMetaData().getColumnCount() > 0 ? rows.getString(1) : null;
    }
  }

  /** Commits, and throws if a failover could undo that. */
  public static void commit(Connection connection) throws SQLException {
    connection.clearWarnings();
    connection.commit();
    requireReplicated(connection.getWarnings());
  }

  /** Breaks a connection, so that its pool does not lend it again. It still has to be closed. */
  public static void discard(Connection connection) {
    try {
      connection.abort(Runnable::run);
    } catch (SQLException e) {
      LoggerFactory.getLogger(Sql.class).debug("Cannot abort a connection", e);
    }
  }

  /** A failover can undo a commit that was cancelled while it waited for the standby, so its fate is unknown. */
  private static void requireReplicated(SQLWarning first) throws SQLException {
    for (SQLWarning warning = first; warning != null; warning = warning.getNextWarning()) {
      if (warning instanceof PSQLWarning ours && "SyncRepWaitForLSN".equals(ours.getServerErrorMessage().getRoutine())) {
        throw new SQLException("the commit was cancelled before the standby had it", "08007");
      }
    }
  }

  /** Returns a duration as {@code make_interval} takes it. */
  public static double seconds(Duration duration) {
    return duration.getSeconds() + duration.getNano() / 1e9;
  }

  /** A function that uses the database. */
  @FunctionalInterface
  public interface Call<A, R> {
    /** Applies the function. */
    R apply(A argument) throws SQLException;
  }
}
