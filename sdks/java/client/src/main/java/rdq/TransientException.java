package rdq;

/** Another attempt may succeed, so the task is retried. */
public non-sealed class TransientException extends TaskException {
  private static final long serialVersionUID = 1;

  /** Describes a failure that has no other exception behind it. */
  public TransientException(String message) {
    super(message, null);
  }

  /** Gives this class to another exception. */
  public TransientException(String message, Throwable cause) {
    super(message, cause);
  }

  @Override
  public final String errorClass() {
    return "TRANSIENT";
  }
}
