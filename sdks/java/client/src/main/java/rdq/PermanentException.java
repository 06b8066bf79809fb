package rdq;

/** No attempt can succeed with this input, so the task is a dead letter at once. */
public non-sealed class PermanentException extends TaskException {
  private static final long serialVersionUID = 1;

  /** Describes a failure that has no other exception behind it. */
  public PermanentException(String message) {
    super(message, null);
  }

  /** Gives this class to another exception. */
  public PermanentException(String message, Throwable cause) {
    super(message, cause);
  }

  @Override
  public final String errorClass() {
    return "PERMANENT";
  }
}
