package rdq.worker;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.sql.Array;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.time.OffsetDateTime;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalDouble;
import java.util.Set;
import java.util.UUID;
import java.util.function.DoubleConsumer;
import java.util.stream.Collectors;
import java.util.stream.DoubleStream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import rdq.internal.Json;
import rdq.internal.Repeats;
import rdq.internal.Sql;
import rdq.worker.Observer.Verdict;

/** The SQL of the exchanger, with a method for each function. {@code spare} is in seconds, or null. */
final class Calls {
  private static final Logger LOG = LoggerFactory.getLogger(Worker.class);
  private static final String VERSION = "java " + Objects.toString(Calls.class.getPackage().getImplementationVersion(), "SDK");
  /** The {@code rdq.revision()} of this SDK, which a worker needs at its start. */
  private static final int NEEDED_REVISION = 46;

  /** Takes ids, tokens, tokens. A report must not wait for a lock, because claims would have to wait with it. */
  private static final String CLAIMS = "rdq.unless_locked(?::text[]::uuid[], ?::text[]::uuid[]), ?::text[]::uuid[]";

  // Spans of time come from the database, because our clock may differ.
  private static final String EXCHANGE = """
      select
        task_id, claim_token, queue, handler, handler_version, payload, content_type, lane, attempt_no, attempt_count,
        redrive_count, created_at, give_up_at, status, dead_reason, error_class, stale, claim_refused,
        case when headers <> '{}' then array(select array[key, value] from jsonb_each_text(headers)) end as headers,
        extract(epoch from lease_expires_at - claimed_at)::float8 as lease,
        extract(epoch from clock_timestamp() - claimed_at)::float8 as passed,
        coalesce(case when lane is null then date_part('epoch', statement_timestamp() - due_at) end, 'infinity') as waited,
        case when task_id is null and claim_refused is null and ?::integer > 0 then
          coalesce(date_part('epoch', rdq.next_due_at(?::text[]) - clock_timestamp()), 'infinity')
        end as until_due
      from (select) once left join rdq.exchange(
        %s, ?::text[]::jsonb[], ?::text[], ?::text, ?::integer,
        code_version => ?::text, spare => make_interval(secs => ?::float8), request_id => ?::text
      ) on true""".formatted(CLAIMS);

  /** The answer to a claim. Only one without any other answer has what {@link #secondsUntilDue} would return. */
  record Exchanged(List<Attempt> claimed, OptionalDouble secondsUntilDue) {}

  private final Session session;
  private final Settings settings;
  private final Set<String> served;
  private final Observer observer;
  private final String host = hostName();

  Calls(Session session, Settings settings, Set<String> served, Observer observer) {
    this.observer = observer;
    this.session = session;
    this.settings = settings;
    this.served = served;
  }

  static String hostName() {
    try {
      return InetAddress.getLocalHost().getHostName();
    } catch (UnknownHostException e) {
      return "unknown";
    }
  }

  /** Reports the successes and failures of these attempts, and returns the attempts that it has claimed. */
  Exchanged exchange(List<Attempt> reports, int room, Double spare, UUID request) throws SQLException {
    var batch = new Repeats();
    String[] failures = reports.stream()
        .map(attempt -> batch.next(attempt.outcome() instanceof Outcome.Failed failed ? failed.failure() : null))
        .map(failure -> failure == null ? null : Json.write(failure))
        .toArray(String[]::new);
    Object tokens = Attempt.tokens(reports);
    var verdicts = new HashMap<UUID, Verdict>();
    DoubleStream.Builder untilDue = DoubleStream.builder();
    // With null for "all have succeeded", the database takes a faster path.
    List<Attempt> claimed = session.query(row -> answer(row, verdicts, untilDue), EXCHANGE, room, queues(),
        Attempt.ids(reports), tokens, tokens,
        Arrays.stream(failures).allMatch(Objects::isNull) ? null : failures, queues(), settings.name(), room,
        settings.codeVersion(), spare, request.toString()).stream().filter(Objects::nonNull).toList();
    reports.forEach(attempt -> observer.ended(attempt, verdicts.getOrDefault(attempt.task().id(), Verdict.NONE)));
    return new Exchanged(claimed, untilDue.build().findAny());
  }

  /** Reports the outcome of one attempt, or the snoozes or the release of several. */
  void report(List<Attempt> group, Outcome outcome) throws SQLException {
    Object tokens = Attempt.tokens(group);
    if (outcome instanceof Outcome.Snoozed first) {
      reportSnoozes(group, first);
    } else if (outcome instanceof Outcome.Released released) {
      var verdicts = new HashMap<UUID, Verdict>();
      session.query(row -> verdicts.put(row.getObject(1, UUID.class), new Verdict(false, null, row.getString(2))),
          "select task_id, dead_reason from rdq.hand_back(" + CLAIMS + ", ?::text, make_interval(secs => ?::float8), ?::boolean)",
          Attempt.ids(group), tokens, tokens, released.reason(), Sql.seconds(released.delay()), released.hasBegun());
      group.forEach(attempt -> observer.ended(attempt, verdicts.getOrDefault(attempt.task().id(), Verdict.STALE)));
    } else {
      String failure = outcome instanceof Outcome.Failed failed ? Json.write(failed.failure()) : null;
      observer.ended(group.get(0), session.query(Calls::verdict, "select * from rdq.report(" + CLAIMS + ", array[?::jsonb])",
          Attempt.ids(group), tokens, tokens, failure).get(0));
    }
  }

  /** It does not leave a snooze to be repeated that the database would refuse for ever. A refused group comes back halved. */
  private void reportSnoozes(List<Attempt> group, Outcome.Snoozed first) throws SQLException {
    try {
      snoozeMany(group);
    } catch (SQLException e) {
      if (group.size() == 1 && String.valueOf(e.getSQLState()).startsWith("22")) {
        // The database's encoding lacks a character of the reason.
        group.get(0).replaceOutcome(new Outcome.Snoozed(first.reason().replaceAll("\\P{ASCII}", "?"), first.delay()));
        snoozeMany(group);
      } else {
        throw e;
      }
    }
  }

  private void snoozeMany(List<Attempt> group) throws SQLException {
    List<Outcome.Snoozed> snoozes = group.stream().map(attempt -> (Outcome.Snoozed) attempt.outcome()).toList();
    Object tokens = Attempt.tokens(group);
    var verdicts = session.query(row -> new Verdict(row.getBoolean(1), null, row.getString(2)),
        "select stale, dead_reason from rdq.snooze_many(" + CLAIMS + ", ?::text[]::interval[], ?::text[])",
        Attempt.ids(group), tokens, tokens,
        snoozes.stream().map(each -> String.format(Locale.ROOT, "%f seconds", Sql.seconds(each.delay()))).toArray(String[]::new),
        snoozes.stream().map(Outcome.Snoozed::reason).toArray(String[]::new)).iterator();
    group.forEach(attempt -> observer.ended(attempt, verdicts.next()));
  }

  /** Returns the seconds until a task is due, which are negative if it is overdue, and infinite if none waits. */
  double secondsUntilDue() throws SQLException {
    return session.query(row -> row.getDouble(1),
        "select coalesce(extract(epoch from rdq.next_due_at(?::text[]) - clock_timestamp())::float8, 'infinity')",
        (Object) queues()).get(0);
  }

  /** Fails if rdq is not installed, or is too old for this SDK. */
  void checkSchema() throws SQLException {
    String advice = "; this SDK needs revision " + NEEDED_REVISION + " or newer: run rdq-runner migrate, or call Rdq.migrate";
    int revision;
    try {
      revision = session.query(row -> row.getInt(1), "select rdq.revision()").get(0);
    } catch (SQLException e) {
      if (String.valueOf(e.getSQLState()).matches("3F000|42883")) {
        throw new SQLException("the schema rdq is missing or too old" + advice, e.getSQLState(), e);
      }
      throw e;
    }
    if (revision < NEEDED_REVISION) {
      throw new SQLException("the schema rdq has revision " + revision + advice, "55000");
    }
  }

  /** Returns the queues that were dropped or forbidden, each with the reason. */
  Map<String, String> refusedQueues() throws SQLException {
    return session.query(row -> Map.entry(row.getString(1), row.getString(2)),
        "select queue, concat_ws('. ', message, hint) from rdq.refused_queues(?::text[])", (Object) settings.queues())
        .stream().collect(Collectors.toMap(Map.Entry::getKey, Map.Entry::getValue));
  }

  /** Returns the timeout of each queue that has one. */
  Map<String, Duration> timeouts() throws SQLException {
    return session.query(row -> Map.entry(row.getString(1), Duration.ofMillis(row.getLong(2))), """
        select queue, ceil(extract(epoch from handler_timeout) * 1000)::bigint
        from rdq.policies(?::text[])
        where handler_timeout is not null""", (Object) queues())
        .stream().collect(Collectors.toMap(Map.Entry::getKey, Map.Entry::getValue));
  }

  /** Does a step of the periodic work, and returns the nanoseconds until the next. */
  long upkeep(Double spare) throws SQLException {
    return session.query(row -> {
      if (row.getString("problems") != null) {
        LOG.warn("Part of the periodic work has failed: {}", row.getString("problems"));
      }
      return (long) (row.getDouble("again_in") * Clock.SECOND);
    }, """
        select problems, extract(epoch from again_in)::float8 as again_in
        from rdq.upkeep(spare => make_interval(secs => ?::float8))""", spare).get(0);
  }

  /** Tells whether a worker that holds no task, and whose claim has found none, may stop. */
  boolean isIdle(Double spare) throws SQLException {
    return session.query(row -> row.getBoolean(1),
        "select rdq.is_idle(?::text[], make_interval(secs => ?::float8))", queues(), spare).get(0);
  }

  void runnerSeen(long inFlight, long unreported) throws SQLException {
    session.execute("select rdq.runner_seen(?::text, ?::text, ?::text, ?::text, ?::text[], ?::integer, ?::integer, ?::integer)",
        settings.name(), host, VERSION, settings.codeVersion(), queues(), settings.concurrency(), inFlight, unreported);
  }

  /** Lets others take the lanes and retries for which a stopping worker will not claim. */
  void wakeWorkers() throws SQLException {
    session.execute("select rdq.wake_workers(?::text[])", (Object) queues());
  }

  void runnerGone() throws SQLException {
    session.execute("select rdq.runner_gone(?::text)", settings.name());
  }

  private String[] queues() {
    return served.toArray(String[]::new);
  }

  /** Reads a row of an exchange. Only one with a token is a task; the others give null. */
  private static Attempt answer(ResultSet row, Map<UUID, Verdict> verdicts, DoubleConsumer untilDue) throws SQLException {
    UUID token = row.getObject("claim_token", UUID.class);
    if (token != null) {
      return new Attempt(task(row), token, (long) (row.getDouble("lease") * Clock.SECOND),
          (long) (row.getDouble("passed") * Clock.SECOND), row.getDouble("waited"));
    } else if (row.getString("claim_refused") != null) {
      LOG.warn("Cannot claim: {}", row.getString("claim_refused"));
    } else if (row.getObject("until_due") != null) {
      untilDue.accept(row.getDouble("until_due"));
    } else {
      verdicts.put(row.getObject("task_id", UUID.class), verdict(row));
    }
    return null;
  }

  private static Verdict verdict(ResultSet row) throws SQLException {
    return new Verdict(row.getBoolean("stale"), row.getString("error_class"), row.getString("dead_reason"));
  }

  private static Task<byte[]> task(ResultSet row) throws SQLException {
    Array pairs = row.getArray("headers");
    Map<String, String> headers = pairs == null ? Map.of() : Arrays.stream((String[][]) pairs.getArray())
        .collect(Collectors.toUnmodifiableMap(pair -> pair[0], pair -> pair[1]));
    return new Task<>(
        row.getObject("task_id", UUID.class), row.getString("queue"), row.getString("handler"), row.getBytes("payload"),
        row.getString("content_type"), headers, Optional.ofNullable(row.getString("lane")),
        Optional.ofNullable(row.getString("handler_version")), row.getInt("attempt_no"), row.getInt("attempt_count"),
        row.getInt("redrive_count"), row.getObject("created_at", OffsetDateTime.class).toInstant(),
        Optional.ofNullable(row.getObject("give_up_at", OffsetDateTime.class)).map(OffsetDateTime::toInstant));
  }
}
