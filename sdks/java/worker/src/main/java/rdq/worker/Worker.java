package rdq.worker;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import javax.sql.DataSource;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import rdq.JsonCodec;
import rdq.PermanentException;
import rdq.TaskType;
import rdq.internal.Names;

/**
 * Claims the tasks of its handlers' queues, runs them, and reports the results. It is thread-safe.
 *
 * <pre>{@code
 * Worker worker = Worker.builder(dataSource, codec)
 *     .handle(CHARGE, (task, context) -> bank.charge(task.payload()))
 *     .concurrency(50)
 *     .build()
 *     .start();
 * }</pre>
 *
 * <p>It keeps three {@linkplain Builder#connections connections} while it runs, and up to four more if handlers use
 * checkpoints. It outlasts any outage of the database.
 */
public final class Worker implements AutoCloseable {
  private static final Logger LOG = LoggerFactory.getLogger(Worker.class);

  private final Settings settings;
  private Exchanger exchanger;
  private Thread thread;

  private Worker(Settings settings) {
    this.settings = settings;
  }

  /** Begins to describe a worker. The role of the data source needs the capability {@code worker}. */
  public static Builder builder(DataSource dataSource, JsonCodec codec) {
    return new Builder(dataSource, codec);
  }

  /**
   * Starts to work in the background, and returns this worker. It keeps the JVM alive until it is closed. If the
   * database cannot be reached, it keeps trying. A queue that is dropped or forbidden later is logged, and left out until
   * it is back.
   *
   * @throws rdq.RdqException if the login is refused, the schema is too old, a {@link Policy} has a wrong value, or the
   *     schema, a queue or a right is missing
   * @throws IllegalStateException if it is running
   */
  public synchronized Worker start() {
    launch(false);
    return this;
  }

  /**
   * Works until it runs no task, none can start within a second, and no bulk redrive has one to send. It returns when all
   * results are recorded. It waits for no later retry, so it suits tests and batch jobs. An interrupt shuts it down.
   *
   * @throws rdq.RdqException as {@link #start} does, and if the database cannot be reached at the start
   */
  public void runUntilIdle() throws InterruptedException {
    try {
      launch(true).join();
    } catch (InterruptedException e) {
      close();
      throw e;
    }
  }

  /** Tells whether the worker has started, and has not finished its shutdown. */
  public synchronized boolean isRunning() {
    return thread != null && thread.isAlive();
  }

  /** Tells whether the worker is running, and its last try to report and claim has not failed. */
  public synchronized boolean isHealthy() {
    return isRunning() && !exchanger.isFailing();
  }

  /**
   * Shuts down: claims no more, {@linkplain TaskContext#isCancelled cancels} the handlers, and reports them as they end.
   * After the {@linkplain Builder#grace grace}, it interrupts the rest and hands their tasks back, which costs no attempt.
   * It returns at most ten seconds after that, even in an outage. The worker can then be started again.
   */
  @Override
  public void close() {
    Thread running;
    synchronized (this) {
      if (!isRunning()) {
        return;
      }
      exchanger.stop();
      running = thread;
    }
    if (!join(running, settings.grace().toNanos() + Exchanger.INTERRUPT_GRACE + Exchanger.REPORT_GRACE + 4 * Clock.SECOND)) {
      Thread.currentThread().interrupt();
    }
  }

  private synchronized Thread launch(boolean untilIdle) {
    if (isRunning()) {
      throw new IllegalStateException("the worker is running");
    }
    exchanger = new Exchanger(settings, untilIdle);
    exchanger.check();
    thread = new Thread(exchanger, "rdq-exchanger");
    thread.setDaemon(false);
    thread.start();
    LOG.info("Worker {} serves {} with {} slots", settings.name(), List.of(settings.queues()), settings.concurrency());
    return thread;
  }

  /** Waits for the end of a thread, for at most so many nanoseconds. Returns false if it was interrupted. */
  static boolean join(Thread other, long nanos) {
    try {
      TimeUnit.NANOSECONDS.timedJoin(other, nanos);
      return true;
    } catch (InterruptedException e) {
      return false;
    }
  }

  /** Collects the handlers and options of a worker. A wrong one is an {@link IllegalArgumentException} at once. */
  public static final class Builder {
    private static final Duration LONGEST = Duration.ofDays(365);

    private final DataSource dataSource;
    private final JsonCodec codec;
    private final Map<Settings.Route, Settings.Body> bodies = new HashMap<>();
    private final Map<Settings.Route, Map<String, ?>> policies = new HashMap<>();
    private final List<Middleware> middleware = new ArrayList<>();
    private String name;
    private String codeVersion;
    private int concurrency = 8;
    private Duration pollInterval = Duration.ofSeconds(5);
    private Duration timeout;
    private Duration grace = Duration.ofSeconds(20);
    private boolean shutdownHook;
    private boolean logErrors;
    private Metrics metrics;
    private DataSource connections;

    private Builder(DataSource dataSource, JsonCodec codec) {
      this.dataSource = Objects.requireNonNull(dataSource, "dataSource");
      this.codec = Objects.requireNonNull(codec, "codec");
    }

    /**
     * Registers the handler of a type, and serves its queue. A payload that cannot be decoded is a dead letter. Java drops
     * what a lambda returns here, so use {@link #handleAsync} if that is a future.
     */
    public <T> Builder handle(TaskType<T> type, Handler<T> handler) {
      Objects.requireNonNull(handler, "handler");
      return register(type, attempt -> {
        Task<T> task = decode(attempt, type);
        attempt.runOwnCode(() -> handler.handle(task, attempt));
      });
    }

    /** Registers a handler that returns a future, for which its slot waits. */
    public <T> Builder handleAsync(TaskType<T> type, AsyncHandler<T> handler) {
      Objects.requireNonNull(handler, "handler");
      return handle(type, (task, context) -> {
        Future<?> work = handler.handle(task, context);
        try {
          work.get();
        } finally {
          // Cancelling a future need not stop its work, so the attempt keeps its place until that has ended.
          while (!work.isDone()) {
            Thread.sleep(20);
          }
        }
      });
    }

    /** Registers a handler that gets a connection of the data source, in a transaction that also completes the task. */
    public <T> Builder handleInTransaction(TaskType<T> type, TransactionalHandler<T> handler) {
      return handleInTransaction(type, Transaction.on(dataSource), handler);
    }

    /** Registers such a handler, with the transactions of a framework. */
    public <T> Builder handleInTransaction(TaskType<T> type, TransactionScope scope, TransactionalHandler<T> handler) {
      Objects.requireNonNull(scope, "scope");
      Objects.requireNonNull(handler, "handler");
      return register(type, attempt -> new Transaction(attempt).run(scope, handler, decode(attempt, type)));
    }

    /**
     * Gives the handler of a type its own policy. The worker declares it when it starts, and the database keeps it for all
     * workers, until one starts with another or with none. Only a ban on repeats outlives its code. The queue's setting
     * {@code handlers} overrules it.
     */
    public Builder policy(TaskType<?> type, Policy policy) {
      require(policy.settings().isEmpty()
          || policies.putIfAbsent(new Settings.Route(type.queue(), type.handler()), policy.settings()) == null,
          "the handler " + type.handler() + " of the queue " + type.queue() + " has a policy already");
      return this;
    }

    /** Wraps every attempt. The first middleware is the outermost, and all are outside a handler's transaction. */
    public Builder use(Middleware next) {
      middleware.add(Objects.requireNonNull(next, "middleware"));
      return this;
    }

    /** Sets how many handlers run at once, from 1 to 10,000. The default is 8. */
    public Builder concurrency(int slots) {
      require(slots >= 1 && slots <= 10_000, "concurrency is " + slots + "; give 1 to 10000");
      concurrency = slots;
      return this;
    }

    /**
     * Limits the time of a handler, in place of its queue's {@code handler_timeout}. Then the attempt fails as ambiguous,
     * the handler is interrupted, and another may take its slot. At most 64 such handlers run on beside the slots.
     */
    public Builder timeout(Duration limit) {
      timeout = span("timeout", limit, 1);
      return this;
    }

    /** Sets how often an idle worker looks for tasks that no notification has announced. The default is 5 seconds. */
    public Builder pollInterval(Duration interval) {
      pollInterval = span("pollInterval", interval, 1);
      return this;
    }

    /** Sets how long a shutdown waits for handlers. The default is 20 seconds, which fits the 30 of Kubernetes. */
    public Builder grace(Duration wait) {
      grace = span("grace", wait, 0);
      return this;
    }

    /** Names the worker in the history. Each needs its own name; the default has the host and the process. */
    public Builder name(String runner) {
      name = label("name", runner);
      return this;
    }

    /** Records the version of your code with each attempt, so that the history shows which deploy has mended a cause. */
    public Builder codeVersion(String version) {
      codeVersion = label("codeVersion", version);
      return this;
    }

    /**
     * Takes the worker's own connections from a source that handlers do not use. By default, they are opened beside a
     * {@code HikariDataSource}, and borrowed from any other, where handlers that drain the pool can delay a reconnect.
     */
    public Builder connections(DataSource source) {
      connections = Objects.requireNonNull(source, "source");
      return this;
    }

    /** Logs every failure with its message and stack, which may quote secrets. By default, only the first of each type. */
    public Builder logErrors(boolean all) {
      logErrors = all;
      return this;
    }

    /** Sets what gets the metrics of attempts. */
    public Builder metrics(Metrics receiver) {
      metrics = Objects.requireNonNull(receiver, "receiver");
      return this;
    }

    /** Closes the worker when the JVM shuts down, as on SIGTERM. */
    public Builder registerShutdownHook() {
      shutdownHook = true;
      return this;
    }

    /**
     * Returns the worker, which has not started.
     *
     * @throws IllegalStateException if there is no handler, or a policy lacks its handler
     */
    public Worker build() {
      if (bodies.isEmpty()) {
        throw new IllegalStateException("a worker needs a handler");
      }
      for (Settings.Route route : policies.keySet()) {
        if (!bodies.containsKey(route)) {
          throw new IllegalStateException("there is a policy, but no handler, for " + route.queue() + "/" + route.handler());
        }
      }
      String runner = name != null ? name
          : Calls.hostName() + ":" + ProcessHandle.current().pid() + ":" + UUID.randomUUID().toString().substring(0, 6);
      var worker = new Worker(new Settings(connections != null ? connections : dataSource, Map.copyOf(bodies),
          Map.copyOf(policies), List.copyOf(middleware), runner, codeVersion, concurrency, pollInterval, timeout, grace,
          logErrors, metrics, codec));
      if (shutdownHook) {
        Runtime.getRuntime().addShutdownHook(new Thread(worker::close, "rdq-shutdown"));
      }
      return worker;
    }

    private Builder register(TaskType<?> type, Settings.Body body) {
      Names.check("handler", type.handler());
      require(bodies.putIfAbsent(new Settings.Route(type.queue(), type.handler()), body) == null,
          "the queue " + type.queue() + " has a handler " + type.handler() + " already");
      return this;
    }

    private <T> Task<T> decode(Attempt attempt, TaskType<T> type) {
      Task<byte[]> task = attempt.task();
      Class<T> wanted = type.payloadType();
      try {
        return task.withPayload(wanted == byte[].class ? wanted.cast(task.payload()) : codec.decode(task.payload(), wanted));
      } catch (IllegalArgumentException e) {
        var unknown = UnknownField.in(e);
        // A redrive may have edited the payload, and a misspelt edit must halt its run.
        if (unknown.isPresent() && !attempt.mayBeEdited(dataSource)) {
          throw unknown.get();
        }
        throw new PermanentException("the payload is malformed", e);
      }
    }

    private static Duration span(String option, Duration value, int leastMillis) {
      require(value.compareTo(Duration.ofMillis(leastMillis)) >= 0 && value.compareTo(LONGEST) <= 0,
          option + " is " + value + "; give " + leastMillis + " ms to 365 days");
      return value;
    }

    private static String label(String option, String value) {
      require(value.matches("\\P{Cntrl}{1,240}"), option + " must have 1 to 240 characters, and no control characters");
      return value;
    }

    private static void require(boolean condition, String complaint) {
      if (!condition) {
        throw new IllegalArgumentException(complaint);
      }
    }
  }
}
