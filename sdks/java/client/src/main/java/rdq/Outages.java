package rdq;

import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.util.regex.Pattern;
import org.postgresql.util.PSQLException;

/** Tells an outage of the database from an error that no wait can mend. */
final class Outages {
  static final String READ_ONLY = "25006";

  /**
   * The connection is lost or was ended, or the server is stopping, starting, full or read-only. With 08004 the driver gives
   * up a login, as when it has no password.
   */
  private static final Pattern OUTAGE_STATES = Pattern.compile("(?!08004)08...|57P0[1235]|25P03|53300|25006");
  /** PgBouncer has the one SQLSTATE 08P01 for these and for an outage. */
  private static final Pattern WRONG_LOGIN = Pattern.compile("authentication failed|no such (database|user)|does not exist");

  private Outages() {}

  /** Tells whether the database is away, so that the same submit may soon succeed. */
  static boolean isOutage(SQLException error) {
    if (error instanceof GaveUp) {
      return false;
    }
    String state = error.getSQLState();
    // A pool wraps the error of the driver.
    if (error.getCause() instanceof SQLException cause && (state == null || state.equals(cause.getSQLState()))) {
      return isOutage(cause);
    } else if (state == null) {
      return error instanceof SQLTransientConnectionException;
    }
    // At a login, this is a database whose allow_connections is off.
    boolean isClosed = state.equals("55000") && error instanceof PSQLException known && known.getServerErrorMessage() != null
        && "CheckMyDatabase".equals(known.getServerErrorMessage().getRoutine());
    return isClosed || OUTAGE_STATES.matcher(state).matches() && !WRONG_LOGIN.matcher(String.valueOf(error.getMessage())).find();
  }

  /** Tells whether PgBouncer has ended the connection for beginning a transaction, as its statement mode does. */
  static boolean refusesTransactions(SQLException error) {
    return String.valueOf(error.getMessage()).contains("transaction blocks not allowed");
  }

  /** A wait for a connection that has used up its time. */
  static final class GaveUp extends SQLTransientConnectionException {
    private static final long serialVersionUID = 1;

    GaveUp(String message, Throwable cause) {
      super(message, "08001", cause);
    }
  }
}
