package rdq.worker;

import java.time.Duration;
import java.util.Map;
import rdq.internal.Failure;

/** What the database has to be told about an attempt. */
sealed interface Outcome {
  /** The handler has returned. */
  record Succeeded() implements Outcome {}

  /** The attempt has failed. The failure has the keys of {@code rdq.report}. */
  record Failed(Map<String, Object> failure) implements Outcome {
    /** Returns the outcome of a handler that has ended with this error. */
    static Failed by(Throwable error) {
      Map<String, Object> failure = Failure.of(error);
      failure.put("still_running", false);
      return new Failed(failure);
    }
  }

  /** The handler has asked to wait. The reason may be empty. */
  record Snoozed(String reason, Duration delay) implements Outcome {}

  /**
   * The task is handed back. The history gets the reason, and the log also its cause, if any. Once the handler's own code
   * has begun, the database does not repeat a task that must run only once.
   */
  record Released(String reason, Duration delay, String cause, boolean hasBegun) implements Outcome {
    Released(String reason, Duration delay, String cause) {
      this(reason, delay, cause, false);
    }

    Released(String reason, Duration delay) {
      this(reason, delay, null);
    }

    /** During a deploy, a newer worker may be able to run the task. Without the delay, we would claim it again at once. */
    static Released forNewerWorker(String reason) {
      return new Released(reason, Duration.ofMinutes(1));
    }

    Released begun() {
      return new Released(reason, delay, cause, true);
    }
  }
}
