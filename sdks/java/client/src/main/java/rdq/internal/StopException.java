package rdq.internal;

import java.util.concurrent.CancellationException;

/** Tells a running handler to stop. It is no failure of a call, so a guard lets it pass. */
public final class StopException extends CancellationException {
  private static final long serialVersionUID = 1;

  /** Says why the handler should stop. */
  public StopException(String message) {
    super(message);
  }
}
