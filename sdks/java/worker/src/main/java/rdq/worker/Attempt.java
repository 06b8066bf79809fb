package rdq.worker;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.Future;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import rdq.PermanentException;
import rdq.Rdq;
import rdq.RdqException;
import rdq.SnoozeException;
import rdq.internal.Borrowed;
import rdq.internal.Failure;
import rdq.internal.Json;
import rdq.internal.Sql;
import rdq.internal.StopException;

/**
 * One claim of a task, known by its token: a worker may hold two of the same task, of which the older one is lost.
 *
 * <p>It has one outcome to report, or none if the handler's transaction has completed the task. After a timeout it has
 * two: the timeout, which keeps the task's place in its lane, and then the handler's end, which frees that place.
 *
 * <p>It is the context of the handler's own code, and notes whether that was told to stop. Such a handler may return with
 * its work half done, so it cannot succeed. Middleware gets a {@link MiddlewareContext}.
 */
final class Attempt implements TaskContext {
  private static final Logger LOG = LoggerFactory.getLogger(Worker.class);
  /** The wait of a task for which the worker had no connection. */
  private static final Duration SHORTAGE_DELAY = Duration.ofSeconds(10);
  /** Even a long lease is renewed so often, because that is how a handler learns of an operator's cancel. */
  private static final long LONGEST_RENEWAL = 5 * Clock.SECOND;
  private static final Outcome CANCELLED = new Outcome.Released("the worker has stopped the handler", Duration.ZERO);

  private final Task<byte[]> task;
  private final UUID token;
  private final long lease;
  private final double waited;
  private final long claimedAt = Clock.now();
  private final Deque<Outcome> outcomes = new ArrayDeque<>(2);
  private volatile long renewedAt;
  private volatile boolean cancelled;
  private volatile boolean told;
  private volatile boolean transactional;
  private volatile Thread inHandler;
  private Checkpoints checkpoints;
  private Thread thread;
  private Runnable onInterrupt = () -> {};
  private Supplier<Future<?>> clock;
  private Future<?> alarm;
  private long endedAt = Clock.NEVER;
  private boolean begun;
  private boolean observed;
  private boolean interrupted;
  private boolean timedOut;
  private boolean lost;
  private boolean completing;
  private boolean ended;

  /** Takes the length of the lease and how much of it has passed, in nanoseconds, and the seconds of {@link #waited}. */
  Attempt(Task<byte[]> task, UUID token, long lease, long passed, double waited) {
    this.task = task;
    this.token = token;
    this.lease = lease;
    this.waited = waited;
    this.renewedAt = Clock.now() - passed;
  }

  static String[] ids(List<Attempt> attempts) {
    return attempts.stream().map(attempt -> attempt.task.id().toString()).toArray(String[]::new);
  }

  static String[] tokens(List<Attempt> attempts) {
    return attempts.stream().map(attempt -> attempt.token.toString()).toArray(String[]::new);
  }

  Task<byte[]> task() {
    return task;
  }

  /** Returns the seconds that the task had been due when its claim began. In a lane, where it waits for a turn, infinity. */
  double waited() {
    return waited;
  }

  long lease() {
    return lease;
  }

  long renewAt() {
    return renewedAt + Math.min(lease / 3, LONGEST_RENEWAL);
  }

  void renewed(long at) {
    renewedAt = at;
  }

  /** Runs the handler in this thread, and ends the attempt whatever happens. The timer sets a timeout, or gives null. */
  void run(Rdq.Work handler, Checkpoints store, Supplier<Future<?>> timer) {
    checkpoints = store;
    clock = timer;
    Outcome outcome = new Outcome.Failed(Map.of("type", "unknown", "message", "the error could not be described"));
    try {
      takeThread();
      startClock();
      handler.run();
      outcome = isCompleting() ? null : mayBeUnfinished() ? CANCELLED : new Outcome.Succeeded();
    } catch (Throwable error) {
      outcome = judge(error);
    } finally {
      stopClock();
      end(outcome);
    }
  }

  /** Runs the handler's own code, which comes after the middleware, the decoding and the start of a transaction. */
  void runOwnCode(Rdq.Work code) throws Exception {
    begin();
    inHandler = Thread.currentThread();
    try {
      code.run();
    } finally {
      inHandler = null;
    }
  }

  boolean isCalledByHandler() {
    return inHandler == Thread.currentThread();
  }

  /** Gives the handler its whole timeout from now on. */
  synchronized void startClock() {
    alarm = clock.get();
  }

  synchronized void stopClock() {
    if (alarm != null) {
      alarm.cancel(false);
    }
  }

  synchronized double seconds() {
    return (Math.min(endedAt, Clock.now()) - claimedAt) / (double) Clock.SECOND;
  }

  /** Returns true once, although an attempt that has timed out has two reports. */
  synchronized boolean observe() {
    boolean first = !observed;
    observed = true;
    return first;
  }

  @Override
  public boolean isCancelled() {
    if (!shouldStop()) {
      return false;
    }
    told = true;
    return true;
  }

  /** Answers as {@link #isCancelled} does, for those whose question leaves the outcome as it is. */
  boolean shouldStop() {
    // A lease that has run out unrenewed may be somebody else's by now. But its result may still count, so no interrupt.
    if (Clock.now() > renewedAt + lease) {
      cancelled = true;
    }
    return cancelled;
  }

  @Override
  public void complete(Connection connection) {
    try {
      if (connection.getAutoCommit()) {
        throw new IllegalStateException("complete needs a transaction, and the connection is in autocommit mode");
      }
      String sql = "select rdq.complete(?::uuid, ?::uuid)";
      if (!beginCompleting() || !Sql.query(connection, row -> row.getBoolean(1), sql, task.id(), token).get(0)) {
        cancelled = true;
        throw new StopException("this attempt was told to stop, or no longer holds the task");
      }
    } catch (SQLException e) {
      throw new RdqException(e);
    }
  }

  @Override
  public <T> Optional<T> loadCheckpoint(Class<T> type) {
    return withCheckpoints(store -> store.load(task.id(), token, type));
  }

  @Override
  public void saveCheckpoint(Object value) {
    withCheckpoints(store -> {
      store.save(task.id(), token, value);
      return null;
    });
  }

  private <T> T withCheckpoints(Sql.Call<Checkpoints, T> call) {
    if (transactional || isCompleting()) {
      throw new PermanentException("a transactional handler has no checkpoint, because a failure rolls back all its work;"
          + " use a plain handler, and commit each step");
    }
    try {
      return call.apply(checkpoints);
    } catch (SQLException e) {
      if ("RD004".equals(e.getSQLState())) {
        lose();
        throw new StopException("this attempt no longer holds the task");
      }
      throw new RdqException(e);
    }
  }

  void markTransactional() {
    transactional = true;
  }

  /** Tells whether a redrive has changed the payload. If the database cannot say, any redrive may have. */
  boolean mayBeEdited(DataSource source) {
    if (task.redriveCount() == 0) {
      return false;
    }
    try (var borrowed = new Borrowed(source.getConnection())) {
      String sql = "select rdq.is_edited(?::uuid, ?::uuid)";
      return Sql.query(borrowed.connection(), row -> row.getBoolean(1), sql, task.id(), token).get(0);
    } catch (SQLException e) {
      LOG.debug("Cannot tell whether {} was edited", task, e);
      return true;
    }
  }

  /** Asks the handler to stop. It can still succeed if it does not look. */
  void cancel() {
    cancelled = true;
  }

  /** Makes the handler stop, as far as Java can. */
  synchronized void interrupt() {
    cancelled = true;
    if (interrupted) {
      return;
    }
    interrupted = true;
    if (thread != null) {
      thread.interrupt();
    }
    onInterrupt.run();
  }

  /** Notes that the lease is gone, which is no loss if this attempt has ended it. */
  synchronized void lose() {
    if (!ended && !completing && !interrupted) {
      LOG.warn("Stopping {}, which was cancelled or has lost its lease", task);
      lost = true;
      interrupt();
    }
  }

  /** Fails the attempt if its handler still runs, with the stack that shows where. */
  synchronized void timeOut(Duration timeout) {
    if (ended) {
      return;
    }
    var where = new CancellationException("the handler has not ended within " + Sql.seconds(timeout) + " s");
    where.setStackTrace(thread == null ? new StackTraceElement[0] : thread.getStackTrace());
    Map<String, Object> failure = Failure.of(where);
    // The type is that of every runner, so that one error rule fits all. The name keeps the stack from splitting the cause.
    failure.putAll(Map.of("type", "rdq_runner.TimedOut", "class", "AMBIGUOUS", "cause", "timeout", "still_running", true));
    outcomes.add(new Outcome.Failed(failure));
    timedOut = true;
    interrupt();
  }

  /** Gives up on a handler that still runs at the end of a shutdown. After a timeout, it keeps its place. */
  synchronized void abandon() {
    if (thread != null) {
      LOG.warn("The handler of {} ignores its interrupt, and the task may run again. End this process.", task);
    }
    end(timedOut ? null : CANCELLED);
  }

  /** Ends the attempt, unless it has ended. A null outcome needs no report. */
  synchronized void end(Outcome outcome) {
    if (!ended && outcome != null) {
      outcomes.add(begun && outcome instanceof Outcome.Released released ? released.begun() : outcome);
      // After a timeout or a loss, the release only frees the task's place.
      if (outcome instanceof Outcome.Released released && !timedOut && !lost) {
        LOG.warn("Handing back {}: {}{}", task, released.reason(), released.cause() == null ? "" : ": " + released.cause());
      }
    }
    ended = true;
    endedAt = Math.min(endedAt, Clock.now());
    thread = null;
  }

  /** Returns what has to be reported next, or null. */
  synchronized Outcome outcome() {
    return outcomes.peek();
  }

  /** Puts another outcome in place of the next, which the database would refuse for ever. */
  synchronized void replaceOutcome(Outcome other) {
    outcomes.pop();
    outcomes.push(other);
  }

  synchronized void reported() {
    outcomes.remove();
  }

  synchronized boolean isRunning() {
    return !ended;
  }

  synchronized boolean takesSlot() {
    return !ended && !timedOut;
  }

  synchronized boolean isSettled() {
    return ended && outcomes.isEmpty();
  }

  private synchronized void takeThread() {
    throwIfInterrupted();
    thread = Thread.currentThread();
  }

  /** An attempt is interrupted before it is abandoned, so no handler begins after a release has said that it had not. */
  private synchronized void begin() {
    throwIfInterrupted();
    begun = true;
  }

  /** Many handlers answer an interrupt or a cancel by returning, and middleware may skip the handler for that reason. */
  private synchronized boolean mayBeUnfinished() {
    return interrupted || told || cancelled && !begun;
  }

  /** The action must not block. */
  synchronized void onInterrupt(Runnable action) {
    throwIfInterrupted();
    onInterrupt = action;
  }

  private synchronized void throwIfInterrupted() {
    if (interrupted) {
      throw new StopException("the attempt is cancelled");
    }
  }

  private synchronized boolean beginCompleting() {
    completing = !interrupted && !told;
    return completing;
  }

  private synchronized boolean isCompleting() {
    return completing;
  }

  private synchronized boolean isInterrupted() {
    return interrupted;
  }

  private synchronized boolean hasTimedOut() {
    return timedOut;
  }

  private Outcome judge(Throwable error) {
    SnoozeException snooze = SnoozeException.in(error).orElse(null);
    if (snooze != null && !hasTimedOut()) {
      return new Outcome.Snoozed(Json.storable(Objects.toString(snooze.getMessage(), "")), snooze.delay());
    }
    List<Throwable> chain = Failure.chain(error);
    // After an interrupt, libraries throw all kinds of exceptions, and none is the task's fault.
    if (isInterrupted() || cancelled && chain.stream().anyMatch(CancellationException.class::isInstance)) {
      return CANCELLED;
    }
    if (chain.stream().anyMatch(Transaction.NoConnection.class::isInstance)) {
      String cause = chain.get(chain.size() - 1).toString();
      return new Outcome.Released("the worker had no connection for the handler", SHORTAGE_DELAY, cause);
    }
    if (chain.get(chain.size() - 1) instanceof SessionPool.Unavailable away) {
      return new Outcome.Released("the database was unavailable for the checkpoint", SHORTAGE_DELAY, away.getMessage());
    }
    if (chain.get(chain.size() - 1) instanceof UnknownField unknown) {
      return Outcome.Released.forNewerWorker(unknown.getMessage());
    }
    return Outcome.Failed.by(error);
  }
}
