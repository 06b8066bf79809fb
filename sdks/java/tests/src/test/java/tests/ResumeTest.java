package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.math.BigDecimal;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.kafka.listener.ListenerExecutionFailedException;
import rdq.PermanentException;
import rdq.Rdq;
import rdq.SnoozeException;
import rdq.TransientException;
import rdq.internal.Failure;
import rdq.internal.Sql;
import rdq.spring.RdqRecoverer;
import rdq.worker.TaskContext;
import rdq.worker.Worker;
import tools.jackson.databind.util.RawValue;

/** Checkpoints and snoozes. */
class ResumeTest extends DatabaseTest {
  private static final Duration HOUR = Duration.ofHours(1);

  private final SnoozeException snooze = new SnoozeException(Duration.ofHours(3), "not\0ready");

  private long hoursUntilDue(UUID id) {
    return Duration.between(Instant.now(), rdq.envelope(id).nextAttemptAt().orElseThrow()).plusMinutes(30).toHours();
  }

  private String saved(UUID id) {
    return db.queryForObject("select value::text from rdq.saved_value where task_id = ?", String.class, id);
  }

  @Test
  void aCheckpointOutlivesAFailureASnoozeABrokenConnectionAndAShutdown() throws Exception {
    configure("{\"backoff_base\": 0}");
    UUID id = submit(1);
    var seen = new CopyOnWriteArrayList<Object>();
    var lastAttempt = new CountDownLatch(1);
    try (Worker worker = worker().pollInterval(HOUR).grace(PATIENCE).handle(charge, (task, context) -> {
      seen.add(context.loadCheckpoint(int.class).orElse(0));
      if (task.attemptNo() == 1) {
        seen.add(db.queryForObject("select pg_terminate_backend(pid, 60000) from pg_stat_activity"
            + " where application_name = ? and query like 'select rdq.load_checkpoint%'", Boolean.class, queue));
      } else if (task.attemptNo() == 3) {
        lastAttempt.countDown();
        waitUntil(context::isCancelled);
      }
      Thread.currentThread().interrupt();
      context.saveCheckpoint(task.attemptNo());
      assertTrue(Thread.interrupted());
      context.throwIfCancelled();
      throw task.attemptNo() == 1 ? new IOException("down") : new SnoozeException(Duration.ofMillis(300));
    }).build()) {
      worker.start();
      await(lastAttempt);
    }
    assertEquals(List.of(0, true, 1, 2), seen);
    assertEquals(List.of("FAILED", "RELEASED", "RELEASED"), outcomes(id));
    assertEquals("3", saved(id));
    assertTrue(rdq.envelopeJson(id).contains("\"checkpoint\": 3"));
  }

  @Test
  void aRefusalQuotesNothingAndKeepsTheLastCheckpoint() throws Exception {
    UUID id = submit(1);
    var checked = new CountDownLatch(1);
    worker().logErrors(true).handle(charge, (task, context) -> {
      context.saveCheckpoint("\"\\u0000 💳".repeat(4000));
      context.saveCheckpoint(null);
      assertEquals(Optional.empty(), context.loadCheckpoint(String.class));
      context.saveCheckpoint("secret");
      for (Object value : List.of("secret\0", "secret\ud800", new RawValue("secret"), new BigDecimal("1e-99999"))) {
        var refusal = assertThrows(PermanentException.class, () -> context.saveCheckpoint(value));
        assertFalse(Failure.of(refusal).toString().contains("secret"));
      }
      var unreadable = assertThrows(IllegalArgumentException.class, () -> context.loadCheckpoint(Long.class));
      assertFalse(Failure.of(unreadable).toString().contains("secret"));
      // Only the spaces of a jsonb make the first too large.
      for (int[] value : List.of(new int[30_000], new int[40_000])) {
        assertTrue(assertThrows(PermanentException.class, () -> context.saveCheckpoint(value)).getMessage().contains("limit"));
      }
      db.queryForList("select rdq.cancel(?::uuid)", id);
      assertThrows(CancellationException.class, () -> context.saveCheckpoint(0));
      assertThrows(CancellationException.class, () -> context.loadCheckpoint(String.class));
      checked.countDown();
    }).build().runUntilIdle();
    assertEquals(0, checked.getCount(), firstAttempt(id).toString());
    assertEquals("\"secret\"", saved(id));
  }

  @Test
  void aTransactionalHandlerRollsBackAtASnoozeAndHasNoCheckpoint() throws Exception {
    UUID id = rdq.submit(charge.with(new Charge(1)).maxAttempts(1)).id();
    rdq.submit(charge.with(new Charge(2)).giveUpAt(Instant.now().plus(HOUR)));
    var samples = new CopyOnWriteArrayList<String>();
    worker().metrics((name, labels, value) -> samples.add(labels.getOrDefault("outcome", labels.getOrDefault("reason", name))))
        .handleInTransaction(charge, (task, context, connection) -> {
          Sql.execute(connection, "insert into " + ledger + " values (" + task.payload().order() + ")");
          assertThrows(PermanentException.class, () -> context.saveCheckpoint(1));
          throw new CompletionException(snooze);
        }).build().runUntilIdle();
    assertEquals(List.of(), booked());
    assertEquals(List.of("SNOOZED", "not\ufffdready", 3L),
        List.of(firstAttempt(id).errorType().get(), firstAttempt(id).message().get(), hoursUntilDue(id)));
    assertEquals(List.of("DEADLINE", "RELEASED", "RELEASED"), samples.stream().sorted().toList());
  }

  @Test
  void aFirstCallThatSnoozesIsADelayedTaskUnlessItsCallbackRuns() throws Exception {
    Rdq.Work work = () -> {
      throw snooze;
    };
    rdq.guard(charge.with(new Charge(1)), work);
    rdq.submitAll(List.of(charge.with(new Charge(2)).error(snooze).delay(HOUR)));
    new RdqRecoverer(rdq, raw).accept(new ConsumerRecord<>("orders", 0, 0, "key", "value"),
        new ListenerExecutionFailedException("Listener failed", snooze));
    assertEquals(List.of(3L, 3L, 3L), tasks().stream().map(this::hoursUntilDue).toList());
    tasks().forEach(id -> assertEquals(List.of(), outcomes(id)));

    UUID id = submit(3);
    db.queryForList("select task_id from rdq.claim(array[?::text], 'elsewhere')", queue);
    db.queryForList("select rdq.set_endpoint(?, ?, 'https://shop.example')", queue, charge.handler());
    assertThrows(SnoozeException.class, () -> rdq.guard(charge.with(new Charge(3)).id(id), work));
  }

  @Test
  void aRefusedSaveSaysWhatToDoAndARefusedSnoozeWaitsForTheGrant() throws Exception {
    List<UUID> ids = List.of(submit(1), submit(2), submit(3));
    db.execute("""
        create role %1$s; select rdq.grant_access('%1$s', 'worker');
        revoke all on function rdq.save_checkpoint, rdq.snooze_many from %1$s""".formatted(queue));
    var restricted = direct(queue);
    restricted.setOptions("-c role=" + queue);
    try (Worker worker = worker().connections(restricted).handle(charge, (task, context) -> {
      if (task.payload().order() == 1) {
        context.saveCheckpoint(1);
      }
      throw snooze;
    }).build()) {
      worker.start();
      awaitOutcomes(ids.get(0), "FAILED");
      assertEquals(List.of(), outcomes(ids.get(2)));
      db.queryForList("select rdq.grant_access(?, 'worker')", queue);
      awaitOutcomes(ids.get(1), "RELEASED");
      awaitOutcomes(ids.get(2), "RELEASED");
    } finally {
      db.execute("select rdq.revoke_access('%1$s', 'worker'); drop role %1$s".formatted(queue));
    }
    assertTrue(firstAttempt(ids.get(0)).message().get().contains("rdq.grant_access"));
    assertTrue(hoursUntilDue(ids.get(2)) >= 3);
  }

  @Test
  void aSaveWaitsForTheDatabaseAndThenReleasesItsTask() throws Exception {
    UUID id = submit(1);
    var missing = direct(queue);
    missing.setDatabaseName("missing");
    var refusals = new AtomicInteger(3);
    var source = new DelegatingDataSource(direct(queue)) {
      @Override
      public Connection getConnection() throws SQLException {
        boolean refuses = Thread.currentThread().getName().startsWith("rdq-checkpoint") && refusals.getAndDecrement() > 0;
        return refuses ? missing.getConnection() : super.getConnection();
      }
    };
    worker().connections(source).handle(charge, (task, context) -> {
      if (task.attemptNo() == 1) {
        context.saveCheckpoint(1);
        new DirectFieldAccessor(context).setPropertyValue("checkpoints.sessions.patience", Duration.ZERO);
        context.saveCheckpoint(2);
      }
    }).build().runUntilIdle();
    assertEquals("RELEASED", firstAttempt(id).outcome());
    assertEquals("1", saved(id));
  }

  @Test
  void aCallThatSnoozesPastItsDeadlineIsStoredUntilThen() {
    var task = charge.with(new Charge(1)).giveUpAt(Instant.now().plus(HOUR));
    rdq.handOver(task, snooze);
    rdq.submit(task.error(snooze));
    rdq.submitAll(List.of(task.error(snooze), task.error(snooze)));
    assertEquals(List.of(1L, 1L, 1L, 1L), tasks().stream().map(this::hoursUntilDue).toList());
  }

  @Test
  void aSnoozeHidesNoOtherMark() {
    assertEquals(Optional.empty(), SnoozeException.in(new TransientException("no", snooze)));
    var shorter = new SnoozeException(HOUR);
    shorter.addSuppressed(snooze);
    shorter.addSuppressed(new IOException("cannot close"));
    assertEquals(Optional.of(snooze), SnoozeException.in(shorter));
    shorter.addSuppressed(new PermanentException("no"));
    assertEquals(Optional.empty(), SnoozeException.in(shorter));
  }

  @Test
  void bothCanBeTestedWithoutAWorker() {
    TaskContext context = TaskContext.none();
    assertEquals(Optional.empty(), context.loadCheckpoint(long.class));
    context.saveCheckpoint(7L);
    assertEquals(Optional.of(7L), context.loadCheckpoint(long.class));
    assertEquals(Optional.empty(), SnoozeException.in(new PermanentException("no", snooze)));
    assertThrows(IllegalArgumentException.class, () -> new SnoozeException(Duration.ofDays(366)));
  }
}
