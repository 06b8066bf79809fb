package rdq.worker;

import java.time.Duration;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import rdq.Rdq;
import rdq.internal.Running;

/** Gives each attempt a thread and a timeout. It never uses the database, so timeouts also work in an outage. */
final class Dispatcher implements AutoCloseable {
  private final Settings settings;
  private final Runnable changed;
  private final Checkpoints checkpoints;
  private final ExecutorService threads = Executors.newCachedThreadPool(daemons("rdq-handler"));
  private final ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, daemons("rdq-timer"));

  /** Calls {@code changed} whenever a handler has ended or timed out. */
  Dispatcher(Settings settings, Checkpoints checkpoints, Runnable changed) {
    this.checkpoints = checkpoints;
    this.settings = settings;
    this.changed = changed;
    timer.setRemoveOnCancelPolicy(true);
  }

  /** Daemons, so that a handler that never returns cannot keep the JVM from exiting. */
  static ThreadFactory daemons(String name) {
    var count = new AtomicInteger();
    return work -> {
      var thread = new Thread(work, name + "-" + count.incrementAndGet());
      thread.setDaemon(true);
      return thread;
    };
  }

  /** Starts the handler, or ends the attempt if that is impossible. The timeout may be null. */
  void start(Attempt attempt, Duration timeout) {
    Task<byte[]> task = attempt.task();
    Settings.Body body = settings.bodies().get(new Settings.Route(task.queue(), task.handler()));
    if (body == null) {
      attempt.end(Outcome.Released.forNewerWorker("no handler '" + task.handler() + "' in this worker"));
      return;
    }
    try {
      threads.execute(() -> run(attempt, body, timeout));
    } catch (OutOfMemoryError e) {
      attempt.end(new Outcome.Released("the worker had no thread for the handler", Duration.ofSeconds(10), e.getMessage()));
    }
  }

  private void run(Attempt attempt, Settings.Body body, Duration timeout) {
    Task<byte[]> task = attempt.task();
    // A copy, because the handler may change the bytes by which a guard knows its task.
    var running = new Running(task.id(), task.queue(), task.handler(), task.lane().orElse(null), task.payload().clone(),
        task.redriveCount() > 0, task.headers().getOrDefault(Running.HANDED_BY, ""));
    try {
      Rdq.Work handler = () -> running.during(from(0, attempt, body)::run);
      attempt.run(handler, checkpoints, () -> timeout == null ? null : timer.schedule(() -> {
        attempt.timeOut(timeout);
        changed.run();
      }, timeout.toMillis(), TimeUnit.MILLISECONDS));
    } finally {
      changed.run();
    }
  }

  /** Returns the middleware from this index on, with the handler inside. */
  private Rdq.Work from(int index, Attempt attempt, Settings.Body body) {
    return index == settings.middleware().size()
        ? () -> body.run(attempt)
        : () -> settings.middleware().get(index)
            .around(attempt.task(), new MiddlewareContext(attempt), from(index + 1, attempt, body));
  }

  @Override
  public void close() {
    threads.shutdown();
    timer.shutdownNow();
  }
}
