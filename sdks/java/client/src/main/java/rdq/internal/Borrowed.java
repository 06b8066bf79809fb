package rdq.internal;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayDeque;
import java.util.Deque;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * A connection that goes back as it came, or else broken. Many pools lend a connection as its last borrower has left it,
 * and an application whose connection has lost its auto-commit loses its writes without an error.
 */
public final class Borrowed implements AutoCloseable {
  private static final Logger LOG = LoggerFactory.getLogger(Borrowed.class);

  private final Connection connection;
  private final Deque<Undo> undos = new ArrayDeque<>();

  /** Takes a connection that has just come from its data source. */
  public Borrowed(Connection connection) {
    this.connection = connection;
  }

  /** Returns the connection, whose settings must be changed only through this object. */
  public Connection connection() {
    return connection;
  }

  /** Sets auto-commit until the connection goes back. */
  public void setAutoCommit(boolean wanted) throws SQLException {
    if (connection.getAutoCommit() != wanted) {
      onReturn(() -> connection.setAutoCommit(!wanted));
      connection.setAutoCommit(wanted);
    }
  }

  /** Notes how to undo a change. The last change is undone first. */
  public void onReturn(Undo undo) {
    undos.push(undo);
  }

  /** Rolls back what is not committed, and gives the connection back. It never throws, because the work may have committed. */
  @Override
  public void close() {
    try (connection) {
      restore();
    } catch (SQLException e) {
      LOG.debug("Cannot close a connection", e);
    }
  }

  private void restore() {
    try {
      // First, because turning auto-commit on would commit.
      if (!connection.getAutoCommit()) {
        connection.rollback();
      }
      while (!undos.isEmpty()) {
        undos.pop().run();
      }
    } catch (SQLException | RuntimeException e) {
      LOG.debug("Cannot restore a connection", e);
      Sql.discard(connection);
    }
  }

  /** Takes back one change of a connection. */
  @FunctionalInterface
  public interface Undo {
    /** Restores what was there before. */
    void run() throws SQLException;
  }
}
