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

  /** The task is handed back, which costs it no attempt. The history gets the reason, and the log also its cause, if any. */
  record Released(String reason, Duration delay, String cause) implements Outcome {
    Released(String reason, Duration delay) {
      this(reason, delay, null);
    }

    /** During a deploy, a newer worker may be able to run the task. Without the delay, we would claim it again at once. */
    static Released forNewerWorker(String reason) {
      return new Released(reason, Duration.ofMinutes(1));
    }
  }
}
