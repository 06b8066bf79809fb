package rdq;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.reflect.UndeclaredThrowableException;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import rdq.NewTask.Encoded;
import rdq.internal.Borrowed;
import rdq.internal.Failure;
import rdq.internal.Json;
import rdq.internal.Repeats;
import rdq.internal.Running;
import rdq.internal.Sql;
import rdq.internal.StopException;

/**
 * Submits tasks. It is immutable and thread-safe, so an application needs one.
 *
 * <pre>{@code
 * static final TaskType<Charge> CHARGE = TaskType.of("payments", "charge", Charge.class);
 *
 * rdq.submit(connection, CHARGE.with(new Charge(42)).lane("acme"));
 * }</pre>
 *
 * <p>A method that takes a connection works in its transaction, and neither commits nor closes it. Every method throws
 * {@link RdqException} if the database refuses the call or cannot be reached.
 */
public final class Rdq {
  private static final Logger LOG = LoggerFactory.getLogger(Rdq.class);

  private static final String SUBMIT = """
      select h.task_id, h.outcome
      from jsonb_to_record(coalesce(?::jsonb, '{}')) as o (
        headers jsonb, run_at timestamptz, delay float8, give_up_at timestamptz, max_attempts integer, dedupe_key text,
        handler_version text, task_id uuid, lane text, error jsonb
      )
      cross join rdq.hand_over(
        ?::text, ?::text, ?::bytea, content_type => ?::text, error => coalesce(?::jsonb, o.error), headers => o.headers,
        run_at => greatest(o.run_at, clock_timestamp() + make_interval(secs => o.delay)), give_up_at => o.give_up_at,
        max_attempts => o.max_attempts, dedupe_key => o.dedupe_key, handler_version => o.handler_version,
        task_id => o.task_id, lane => o.lane
      ) h""";
  private static final String SUBMIT_ALL = """
      select task_id, outcome
      from rdq.hand_over_many(?::text, ?::text[], ?::bytea[], ?::text[], (
        select array_agg(case when o -> 'delay' is null then o else o - 'delay' || jsonb_build_object('run_at', greatest(
          (o ->> 'run_at')::timestamptz, clock_timestamp() + make_interval(secs => (o -> 'delay')::float8)
        )) end order by place)
        from unnest(?::text[]::jsonb[]) with ordinality as given (o, place)
      ))""";

  private final DataSource dataSource;
  private final JsonCodec codec;
  private final Consumer<Map<String, String>> tracing;
  private final Supplier<Optional<Connection>> transaction;

  private Rdq(DataSource dataSource, JsonCodec codec, Consumer<Map<String, String>> tracing,
      Supplier<Optional<Connection>> transaction) {
    this.dataSource = Objects.requireNonNull(dataSource, "dataSource");
    this.codec = Objects.requireNonNull(codec, "codec");
    this.tracing = Objects.requireNonNull(tracing, "tracing");
    this.transaction = Objects.requireNonNull(transaction, "transaction");
    Payload.register(codec);
  }

  /** Returns a client of the database that has rdq. It does not connect yet. */
  public static Rdq create(DataSource dataSource, JsonCodec codec) {
    return new Rdq(dataSource, codec, headers -> {}, Optional::empty);
  }

  /**
   * Returns a client that lets a function add headers to each task, in the submitting thread. The task's own headers
   * win. For OpenTelemetry, give {@code headers -> propagator.inject(Context.current(), headers, Map::put)}.
   */
  public Rdq withTracing(Consumer<Map<String, String>> injector) {
    return new Rdq(dataSource, codec, injector, transaction);
  }

  /** Returns a client that, when given no connection, asks your framework for that of the thread's transaction. */
  public Rdq joining(Supplier<Optional<Connection>> currentTransaction) {
    return new Rdq(dataSource, codec, tracing, currentTransaction);
  }

  /** Returns the codec of the payloads. */
  public JsonCodec codec() {
    return codec;
  }

  /**
   * Installs or upgrades the schema, in a transaction of its own. It is safe at every start of every process: they take
   * turns, and a current or newer schema is left alone.
   */
  public void migrate() {
    try (var file = Rdq.class.getResourceAsStream("rdq.sql")) {
      if (file == null) {
        throw new IllegalStateException("rdq-client was built without sdks/go/rdq.sql; build it in a whole checkout");
      }
      String script = new String(file.readAllBytes(), UTF_8);
      // The driver sends both in one transaction, in autocommit mode too.
      alone(connection -> Sql.execute(connection, "set transaction isolation level read committed;\n" + script));
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  /** Submits a task, which exists once your transaction commits. */
  public Submitted submit(Connection connection, NewTask task) {
    return on(connection, submitting(encode(task), null, Sql.NO_TIMEOUT));
  }

  /** Submits a task in the {@linkplain #joining current transaction}, or commits it at once if there is none. */
  public Submitted submit(NewTask task) {
    if (task.hasFailed() && transaction.get().isEmpty()) {
      var submit = submitting(encode(task).withId(), null, Sql.NO_TIMEOUT);
      return new Store(dataSource, false, (connection, seconds) -> List.of(submit.apply(connection))).run().get(0);
    }
    return joined(submitting(encode(task), null, Sql.NO_TIMEOUT));
  }

  /**
   * Submits tasks in one round trip, all or none, and answers in their order.
   *
   * @throws IllegalArgumentException if they are not all for one queue
   */
  public List<Submitted> submitAll(Connection connection, List<NewTask> tasks) {
    return tasks.isEmpty() ? List.of() : on(connection, submitting(encodeAll(tasks)));
  }

  /** Submits tasks of one queue, all or none, in the transaction that {@link #submit(NewTask)} would use. */
  public List<Submitted> submitAll(List<NewTask> tasks) {
    if (tasks.stream().anyMatch(NewTask::hasFailed) && transaction.get().isEmpty()) {
      var submit = submitting(encodeAll(tasks).stream().map(Encoded::withId).toList());
      return new Store(dataSource, false, (connection, seconds) -> submit.apply(connection)).run();
    }
    return tasks.isEmpty() ? List.of() : joined(submitting(encodeAll(tasks)));
  }

  /**
   * Submits work that has failed, with the error as its first attempt. It commits at once on a connection of its own,
   * because the error may doom the current transaction. So if callers hold connections, give this client a pool of its own.
   * After a {@link SnoozeException}, the task has that delay and no failure.
   *
   * <p>If the database is down or read-only, the failed calls of a pool wait for it during the first ten seconds of the
   * outage. After that, each tries once.
   *
   * @throws RdqException if the task is refused, or not stored in time; the error is its suppressed exception
   */
  public Submitted handOver(NewTask task, Throwable error) {
    return afterFailure(error, () -> storeAlone(encode(task).after(error), describe(error)));
  }

  /**
   * Does some work now, and {@linkplain #handOver hands it over} only if it fails. If this returns, the work is done or
   * stored, and a consumer may acknowledge its message. Derive the task's {@linkplain NewTask#id id} from the message,
   * so that a redelivery makes no second task.
   *
   * <p>A handler may call the same guarded code. If a running task stands for the same work, this throws the exception of
   * the work, so that the attempt fails. A checked one is the cause of an {@link UndeclaredThrowableException}.
   *
   * @return the task, or nothing if the work has succeeded
   * @throws InterruptedException if the work was interrupted; like an {@link Error}, that submits nothing
   * @throws IllegalArgumentException before the work, if a name, option or header of the task could not be stored
   */
  public Optional<Submitted> guard(NewTask task, Work work) throws InterruptedException {
    Encoded encoded = encodeGuarded(task);
    return failureOf(work).map(error -> handOverOrThrow(encoded, error, failure -> storeAlone(encoded.after(error), failure)));
  }

  /**
   * Guards work in your transaction. It runs in a savepoint, so a failure undoes its writes and leaves the transaction
   * usable. Acknowledge the message after your commit.
   *
   * @return the task, or nothing if the work has succeeded
   * @throws InterruptedException if the work was interrupted; like an {@link Error}, that submits nothing
   * @throws IllegalArgumentException before the work, if a name, option or header of the task could not be stored
   */
  public Optional<Submitted> guard(Connection connection, NewTask task, Work work) throws InterruptedException {
    Encoded encoded = encodeGuarded(task);
    Savepoint savepoint = on(connection, c -> c.getAutoCommit() ? null : c.setSavepoint());
    Optional<Exception> failure = failureOf(work);
    if (savepoint != null) {
      Supplier<Void> leave = () -> on(connection, c -> {
        if (failure.isPresent()) {
          c.rollback(savepoint);
        }
        c.releaseSavepoint(savepoint);
        return null;
      });
      failure.ifPresentOrElse(error -> afterFailure(error, leave), leave::get);
    }
    // A timeout would abort the caller's transaction.
    return failure.map(error -> handOverOrThrow(encoded, error, described ->
        logged(on(connection, submitting(encoded.after(error), Json.write(described), Sql.NO_TIMEOUT)), encoded, described)));
  }

  /** Returns a task with its history. This needs the capability {@code viewer}, and the payload {@code inspector}. */
  public Envelope envelope(UUID id) {
    return Envelope.parse(envelopeJson(id).getBytes(UTF_8), codec);
  }

  /** Returns the whole envelope, as an import takes it, with the keys that {@link Envelope} lacks, such as the checkpoint. */
  public String envelopeJson(UUID id) {
    return joined(c -> Sql.query(c, row -> row.getString(1), "select rdq.envelope(?::uuid)", id).get(0));
  }

  private Encoded encode(NewTask task) {
    return task.traced(tracing).encode(codec, new Repeats());
  }

  private List<Encoded> encodeAll(List<NewTask> tasks) {
    var batch = new Repeats();
    return tasks.stream().map(task -> task.traced(tracing).encode(codec, batch)).toList();
  }

  private Encoded encodeGuarded(NewTask task) {
    NewTask traced = Running.lineage().map(routes -> task.header(Running.HANDED_BY, routes)).orElse(task).traced(tracing);
    traced.requireStorable();
    return traced.encode(codec, new Repeats());
  }

  private Submitted handOverOrThrow(Encoded task, Exception error, Function<Map<String, Object>, Submitted> store) {
    if (!(error instanceof StopException) && !Running.owns(task.type(), task.id(), task.lane(), task.payload(), codec)) {
      Map<String, Object> failure = describe(error);
      failure.put("unless_running", true);
      Submitted submitted = afterFailure(error, () -> store.apply(failure));
      // A dedupe key may have joined the work to the caller's own task.
      if (submitted != null && !(submitted.outcome() == Submitted.Outcome.JOINED && Running.has(submitted.id()))) {
        return submitted;
      }
    }
    throw error instanceof RuntimeException unchecked ? unchecked : new UndeclaredThrowableException(error);
  }

  private static Map<String, Object> describe(Throwable error) {
    return SnoozeException.in(error).isPresent() ? new HashMap<>(Map.of("class", SnoozeException.CLASS)) : Failure.of(error);
  }

  /** Commits a failed call, once, however often its commit goes unanswered. */
  private Submitted storeAlone(Encoded given, Map<String, Object> failure) {
    Encoded task = given.withId();
    List<Submitted> answers = new Store(dataSource, true, (connection, seconds) -> {
      Submitted answer = submitting(task, Json.write(failure), seconds).apply(connection);
      if (answer == null) {
        return List.of();
      }
      // The answer comes before the commit. If the work does not run now, the caller is not its receiver, and what a
      // repeat finds running is the task that this try has stored.
      failure.remove("unless_running");
      return List.of(answer);
    }).run();
    return answers.isEmpty() ? null : logged(answers.get(0), task, failure);
  }

  /** Takes a step towards storing a failed call, and keeps the call's error if the step fails too. */
  private static <T> T afterFailure(Throwable error, Supplier<T> step) {
    // An interrupted HTTP client may throw an IOException and leave the flag set. A pool would then refuse to wait.
    boolean interrupted = Thread.interrupted();
    try {
      return step.get();
    } catch (RuntimeException e) {
      if (e != error) {
        e.addSuppressed(error);
      }
      throw e;
    } finally {
      if (interrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  private static Optional<Exception> failureOf(Work work) throws InterruptedException {
    try {
      work.run();
      return Optional.empty();
    } catch (InterruptedException e) {
      throw e;
    } catch (Exception e) {
      return Optional.of(e);
    }
  }

  private static Submitted logged(Submitted submitted, Encoded task, Map<String, Object> failure) {
    if (submitted != null && SnoozeException.CLASS.equals(failure.get("class"))) {
      LOG.info("Handed a snooze over to task {} in {}", submitted.id(), task.type().queue());
    } else if (submitted != null) {
      // Only the type, because a message may quote the payload.
      LOG.warn("Handed a {} over to task {} in {}", failure.get("type"), submitted.id(), task.type().queue());
    }
    return submitted;
  }

  private static Sql.Call<Connection, Submitted> submitting(Encoded task, String failure, int seconds) {
    return connection -> Sql.queryWithin(seconds, connection, Rdq::submitted, SUBMIT,
        task.options(), task.type().queue(), task.type().handler(), task.payload(), task.contentType(), failure).get(0);
  }

  private static Sql.Call<Connection, List<Submitted>> submitting(List<Encoded> all) {
    List<String> queues = all.stream().map(task -> task.type().queue()).distinct().toList();
    if (queues.size() > 1) {
      throw new IllegalArgumentException("the tasks are for the queues " + queues + "; make a call for each");
    }
    // Without options, the database takes a faster path.
    boolean plain = all.stream().allMatch(task -> task.options() == null);
    return connection -> Sql.query(connection, Rdq::submitted, SUBMIT_ALL,
        queues.get(0),
        all.stream().map(task -> task.type().handler()).toArray(String[]::new),
        all.stream().map(Encoded::payload).toArray(byte[][]::new),
        all.stream().map(Encoded::contentType).toArray(String[]::new),
        plain ? null : all.stream().map(Encoded::options).toArray(String[]::new));
  }

  /** Returns null if a guard's work is running. */
  private static Submitted submitted(ResultSet row) throws SQLException {
    String outcome = row.getString("outcome").toUpperCase(Locale.ROOT);
    UUID id = row.getObject("task_id", UUID.class);
    return id == null ? null : new Submitted(id, Submitted.Outcome.valueOf(outcome));
  }

  private <T> T joined(Sql.Call<Connection, T> call) {
    Optional<Connection> current = transaction.get();
    return current.isPresent() ? on(current.get(), call) : alone(call);
  }

  private <T> T alone(Sql.Call<Connection, T> call) {
    try (var borrowed = new Borrowed(dataSource.getConnection())) {
      Connection connection = borrowed.connection();
      try {
        T result = call.apply(connection);
        if (!connection.getAutoCommit()) {
          connection.commit();
        }
        return result;
      } catch (SQLException e) {
        if (Outages.READ_ONLY.equals(e.getSQLState())) {
          // The primary has become a standby, and the pool would keep lending this connection.
          Sql.discard(connection);
        }
        throw e;
      }
    } catch (SQLException e) {
      throw new RdqException(e);
    }
  }

  private static <T> T on(Connection connection, Sql.Call<Connection, T> call) {
    try {
      return call.apply(connection);
    } catch (SQLException e) {
      throw new RdqException(e);
    }
  }

  /** What {@code guard} tries. */
  @FunctionalInterface
  public interface Work {
    /** Does the work, and throws if it fails. */
    void run() throws Exception;
  }
}
