package rdq;

/** The attempt failed, but its effect may have happened. The queue's {@code ambiguous_attempts} limits these. */
public non-sealed class AmbiguousException extends TaskException {
  private static final long serialVersionUID = 1;

  /** Describes a failure that has no other exception behind it. */
  public AmbiguousException(String message) {
    super(message, null);
  }

  /** Gives this class to another exception. */
  public AmbiguousException(String message, Throwable cause) {
    super(message, cause);
  }

  @Override
  public final String errorClass() {
    return "AMBIGUOUS";
  }
}
