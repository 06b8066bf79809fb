package rdq.worker;

import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Tells the log and the metrics how attempts have ended. Only the exchanger's thread uses it. */
final class Observer {
  private static final Logger LOG = LoggerFactory.getLogger(Worker.class);
  private static final int MOST_KINDS = 100;

  private final Settings settings;
  private final Set<Object> kinds = new HashSet<>();
  private long forgetAt;

  Observer(Settings settings) {
    this.settings = settings;
  }

  /** What the database has made of a report. The texts may be null. */
  record Verdict(boolean stale, String errorClass, String deadReason) {
    static final Verdict NONE = new Verdict(false, null, null);
    static final Verdict STALE = new Verdict(true, null, null);
  }

  /** Takes the answer to an attempt's next report. One that has none was completed by its own transaction. */
  void ended(Attempt attempt, Verdict verdict) {
    if (!attempt.observe()) {
      return;
    }
    Task<?> task = attempt.task();
    String outcome = attempt.outcome() instanceof Outcome.Released ? "RELEASED" : "SUCCEEDED";
    if (attempt.outcome() instanceof Outcome.Snoozed snoozed) {
      outcome = "RELEASED";
      LOG.debug("Task {} has snoozed for {}", task.id(), snoozed.delay());
    } else if (attempt.outcome() instanceof Outcome.Failed failed) {
      outcome = "FAILED";
      Object type = failed.failure().get("type");
      if (settings.logErrors()) {
        LOG.warn("Attempt failed: {}: {}: {}\n{}", task, type, failed.failure().get("message"), failed.failure().get("stack"));
      } else if (isNew(List.of(task.queue(), task.handler(), type))) {
        LOG.warn("First failure of its kind: {}: {}. To see why, set logErrors, or: select * from rdq.history('{}')",
            task, type, task.id());
      }
    }
    if (verdict.stale()) {
      outcome = "STALE";
      LOG.debug("The report of task {} was stale", task.id());
    } else if (verdict.deadReason() != null) {
      LOG.warn("Task {} is a dead letter ({}) of {}/{}", task.id(), verdict.deadReason(), task.queue(), task.handler());
    } else if (verdict.errorClass() != null) {
      LOG.info("Task {} has failed ({}), and will be retried", task.id(), verdict.errorClass());
    }
    if (settings.metrics() != null) {
      measure(attempt, outcome, verdict);
    }
  }

  private void measure(Attempt attempt, String outcome, Verdict verdict) {
    Task<?> task = attempt.task();
    add(task, "rdq_attempts_total", Map.of("outcome", outcome, "error_class", Objects.toString(verdict.errorClass(), "")), 1);
    if (!verdict.stale() && verdict.deadReason() != null) {
      add(task, "rdq_dead_letters_total", Map.of("reason", verdict.deadReason()), 1);
    }
    if (verdict.stale() || outcome.equals("RELEASED")) {
      return;
    }
    add(task, "rdq_attempt_duration_seconds", Map.of(), attempt.seconds());
    if (verdict.deadReason() != null) {
      return;
    }
    if (verdict.errorClass() != null) {
      add(task, "rdq_retries_total", Map.of(), 1);
    } else if (task.attemptNo() > 1) {
      add(task, "rdq_successes_after_retry_total", Map.of(), 1);
    }
  }

  private void add(Task<?> task, String name, Map<String, String> more, double value) {
    boolean known = settings.bodies().containsKey(new Settings.Route(task.queue(), task.handler()));
    var labels = new TreeMap<>(more);
    labels.putAll(Map.of("queue", task.queue(), "handler", known ? task.handler() : "_unknown"));
    try {
      settings.metrics().add(name, labels, value);
    } catch (RuntimeException | LinkageError | AssertionError e) {
      if (isNew("metrics")) {
        LOG.error("The function for metrics has failed", e);
      }
    }
  }

  private boolean isNew(Object kind) {
    if (Clock.now() >= forgetAt) {
      kinds.clear();
      forgetAt = Clock.now() + 3600 * Clock.SECOND;
    }
    return kinds.size() < MOST_KINDS && kinds.add(kind);
  }
}
