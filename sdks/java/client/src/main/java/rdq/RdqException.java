package rdq;

import java.sql.SQLException;
import java.util.Arrays;
import java.util.Optional;
import org.postgresql.util.PSQLException;
import org.postgresql.util.ServerErrorMessage;

/** A call that rdq has refused, or that has failed in the database. As any SQL error, it aborts a transaction. */
public final class RdqException extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** Wraps the driver's exception. The message has the server's message and hint, without its call stack. */
  public RdqException(SQLException cause) {
    super(fromServer(cause)
        .map(server -> server.getMessage() + (server.getHint() == null ? "" : ". " + server.getHint()))
        .orElse(cause.getMessage()), cause);
  }

  /** Returns why the call has failed. */
  public Reason reason() {
    return Arrays.stream(Reason.values())
        .filter(reason -> reason.sqlState.equals(getCause().getSQLState()))
        .findAny()
        .orElse(Reason.OTHER);
  }

  @Override
  public synchronized SQLException getCause() {
    return (SQLException) super.getCause();
  }

  private static Optional<ServerErrorMessage> fromServer(SQLException error) {
    return Optional.ofNullable(error instanceof PSQLException known ? known.getServerErrorMessage() : null);
  }

  /** The SQLSTATEs of class RD. */
  public enum Reason {
    /** The queue does not exist. */
    UNKNOWN_QUEUE("RD001"),
    /** An argument is invalid. */
    INVALID_ARGUMENT("RD002"),
    /** The task does not exist, or is hidden from your role. */
    NOT_FOUND("RD003"),
    /** The task or queue is in the wrong state. */
    WRONG_STATE("RD004"),
    /** The id exists in another queue. */
    ID_CONFLICT("RD005"),
    /** The payload exceeds the queue's {@code max_payload_bytes}. */
    PAYLOAD_TOO_LARGE("RD006"),
    /** Your role lacks the capability. */
    FORBIDDEN("RD007"),
    /** A live task holds the dedupe key of a task to redrive. */
    DEDUPE_KEY_HELD("RD008"),
    /** A claim has arrived too late. */
    CLAIM_TOO_LATE("RD009"),
    /** Another transaction holds a lock; try again. */
    BUSY("RD010"),
    /** The id exists with another handler or payload. */
    ID_REUSED("RD011"),
    /** An error of PostgreSQL or of the connection; the cause has its SQLSTATE. */
    OTHER("");

    private final String sqlState;

    Reason(String sqlState) {
      this.sqlState = sqlState;
    }
  }
}
