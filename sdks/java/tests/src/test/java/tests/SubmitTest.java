package tests;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import rdq.Envelope;
import rdq.NewTask;
import rdq.Rdq;
import rdq.RdqException;
import rdq.Submitted;
import rdq.TaskType;

class SubmitTest extends DatabaseTest {
  @Test
  void aTaskCommitsAndRollsBackWithTheCallersTransaction() throws SQLException {
    try (Connection connection = pool.getConnection()) {
      connection.setAutoCommit(false);
      rdq.submit(connection, charge.with(new Charge(1)));
      rdq.submitAll(connection, List.of(charge.with(new Charge(2))));
      connection.rollback();
      UUID id = rdq.submit(connection, charge.with(new Charge(3))).id();
      assertEquals(List.of(), tasks());
      connection.commit();
      assertEquals(List.of(id), tasks());
      assertEquals("{\"order\":3}", new String(rdq.envelope(id).payload().orElseThrow(), UTF_8));
    }
  }

  @Test
  void aFailedCallNeedsNoRightToSetConfig() {
    // A revoke would reach the other tests, so a function that fails hides the real one.
    db.execute("create schema %1$s; create function %1$s.set_config(text, text, bool) returns int return 1 / 0".formatted(queue));
    var hardened = direct(queue);
    hardened.setCurrentSchema(queue + ",pg_catalog");
    Rdq.create(hardened, CODEC).submit(charge.with(new Charge(1)).error(new IllegalStateException("down")));
    assertEquals(1, tasks().size());
  }

  @Test
  void aPoolWithoutAutocommitLosesNoTask() {
    try (var manual = pool("manual")) {
      manual.setAutoCommit(false);
      assertEquals(List.of(Rdq.create(manual, CODEC).submit(charge.with(new Charge(1))).id()), tasks());
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void everyOptionArrivesSinglyAndInBulk(boolean bulk) {
    UUID id = UUID.randomUUID();
    Instant start = Instant.parse("2999-01-01T00:00:00.123456Z");
    String odd = "\"\\u0000\\ \n\u001f{a,b} ë💳";
    NewTask task = raw.with(new byte[] {0, -1}).id(id).lane("acme").dedupeKey(odd).runAt(start).giveUpAt(start.plusSeconds(1))
        .maxAttempts(3).handlerVersion("v2").contentType("image/png").header("odd", odd).header("traceparent", "own")
        .error(new IOException("first"));
    NewTask delayed = raw.with(new byte[0]).delay(Duration.ofDays(1));
    Rdq traced = rdq.withTracing(headers -> headers.putAll(Map.of("traceparent", "injected", "tracestate", "a=b")));
    List<Submitted> answers = bulk
        ? traced.submitAll(List.of(task, delayed)) : List.of(traced.submit(task), traced.submit(delayed));

    Envelope stored = rdq.envelope(id);
    assertEquals(new Submitted(id, Submitted.Outcome.NEW), answers.get(0));
    assertArrayEquals(new byte[] {0, -1}, stored.payload().orElseThrow());
    assertEquals(List.of("acme", odd, start, start.plusSeconds(1), 3, "v2", "image/png", "first"), List.of(
        stored.lane().get(), stored.dedupeKey().get(), stored.runAt().get(), stored.giveUpAt().get(), stored.maxAttempts().get(),
        stored.handlerVersion().get(), stored.contentType(), firstAttempt(id).message().get()));
    assertEquals(Map.of("odd", odd, "traceparent", "own", "tracestate", "a=b"), stored.headers());
    Envelope later = rdq.envelope(answers.get(1).id());
    assertEquals(24, Math.round(Duration.between(later.createdAt(), later.runAt().orElseThrow()).toMinutes() / 60.0));
    assertEquals("application/octet-stream", later.contentType());
  }

  @Test
  void aBulkAnswersInOrderAndTellsNewTasksFromKnownOnes() {
    NewTask known = charge.with(new Charge(1)).id(UUID.randomUUID());
    NewTask keyed = charge.with(new Charge(2)).dedupeKey("key");
    List<Submitted> first = rdq.submitAll(List.of(known, charge.with(new Charge(3)), keyed));
    assertEquals(List.of(new Submitted(first.get(2).id(), Submitted.Outcome.JOINED),
        new Submitted(first.get(0).id(), Submitted.Outcome.KNOWN)), rdq.submitAll(List.of(keyed, known)));
    assertEquals(List.of(), rdq.submitAll(List.of()));
    assertEquals(3, tasks().size());
  }

  @Test
  void refusalsAreTypedAndStoreNothing() {
    NewTask good = charge.with(new Charge(1));
    NewTask elsewhere = TaskType.ofBytes("no-such-queue", "raw").with(new byte[0]);
    var unknown = assertThrows(RdqException.class, () -> rdq.submit(elsewhere));
    assertEquals(RdqException.Reason.UNKNOWN_QUEUE, unknown.reason());
    assertFalse(unknown.getMessage().contains("PL/pgSQL"), unknown.getMessage());
    var large = assertThrows(RdqException.class, () -> rdq.submitAll(List.of(good, raw.with(new byte[2 << 20]))));
    assertEquals(RdqException.Reason.PAYLOAD_TOO_LARGE, large.reason());
    assertTrue(large.getMessage().matches("tasks\\[1].*raise max_payload_bytes.*"), large.getMessage());
    assertEquals(RdqException.Reason.NOT_FOUND, assertThrows(RdqException.class, () -> rdq.envelope(UUID.randomUUID())).reason());
    assertThrows(IllegalArgumentException.class, () -> rdq.submitAll(List.of(good, elsewhere)));
    assertThrows(IllegalArgumentException.class, () -> rdq.submit(good.dedupeKey("a\0b")));
    assertThrows(IllegalArgumentException.class, () -> rdq.submit(good.header("half", "\ud83d")));
    assertEquals(List.of(), tasks());
  }

  @Test
  void guardHandsOverOnlyWhatFailsAndAsItWasBefore() throws InterruptedException {
    byte[] payload = {1};
    assertEquals(Optional.empty(), rdq.guard(raw.with(payload), () -> {}));
    assertThrows(InterruptedException.class, () -> rdq.guard(raw.with(payload), () -> {
      throw new InterruptedException();
    }));
    UUID id = rdq.guard(raw.with(payload), () -> {
      payload[0] = 2;
      throw new UncheckedIOException(new IOException("no answer"));
    }).orElseThrow().id();
    assertEquals(List.of(id), tasks());
    assertArrayEquals(new byte[] {1}, rdq.envelope(id).payload().orElseThrow());
    assertEquals(Optional.of("java.io.IOException"), firstAttempt(id).errorType());
  }

  @Test
  void guardInATransactionUndoesTheFailedWorkAndKeepsTheRest() throws Exception {
    try (Connection connection = pool.getConnection(); var statement = connection.createStatement()) {
      connection.setAutoCommit(false);
      rdq.guard(connection, charge.with(new Charge(1)), () -> statement.execute("insert into " + ledger + " values (1)"));
      UUID id = rdq.guard(connection, charge.with(new Charge(2)), () -> {
        statement.execute("insert into " + ledger + " values (2)");
        statement.execute("insert into " + ledger + " values (1)");
      }).orElseThrow().id();
      connection.commit();
      assertEquals(List.of(1), booked());
      assertEquals(List.of(id), tasks());
    }
  }
}
