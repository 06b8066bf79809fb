package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.fail;

import java.lang.reflect.UndeclaredThrowableException;
import java.net.ConnectException;
import java.sql.Connection;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.FutureTask;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import rdq.NewTask;
import rdq.Rdq;
import rdq.RdqException;
import rdq.TaskType;
import rdq.TransientException;
import rdq.spring.RdqRecoverer;
import rdq.worker.Handler;

/** Work that never succeeds ends as a dead letter, also if its handler calls the guarded code. */
class GuardTest extends DatabaseTest {
  private static final Rdq.Work FAIL = () -> {
    throw new ConnectException("down");
  };

  private List<String> statusesAfter(Handler<Charge> handler) throws Exception {
    configure("{\"backoff_base\": 0, \"max_attempts\": 1, \"lease\": \"1 hour\"}");
    db.queryForList("select rdq.submit(?, 'charge', '{ \"order\": 1 }'::json, dedupe_key => 'k')", queue);
    try (var worker = worker().handle(charge, handler).build()) {
      worker.runUntilIdle();
    }
    return db.queryForList("select status from rdq.tasks where queue = ? order by created_at", String.class, queue);
  }

  @Test
  void theSamePayloadFailsTheAttemptWithTheErrorOfTheWork() throws Exception {
    assertEquals(List.of("DEAD"), statusesAfter((task, context) -> rdq.guard(charge.with(task.payload()), FAIL)));
    assertEquals("java.net.ConnectException TRANSIENT",
        db.queryForObject("select error_type || ' ' || error_class from rdq.history(?)", String.class, tasks().get(0)));
  }

  @Test
  void aThreadThatInheritsNothingFailsItToo() throws Exception {
    assertEquals(List.of("DEAD"), statusesAfter((task, context) -> {
      var call = new FutureTask<>(() -> rdq.guard(charge.with(task.payload()), FAIL));
      new Thread(null, call, "pool", 0, false).start();
      call.get();
    }));
  }

  @Test
  void theSameDedupeKeyFailsItTooWhereARunningTaskIsJoined() throws Exception {
    configure("{\"dedupe_while\": \"live\"}");
    assertEquals(List.of("DEAD"), statusesAfter((task, context) -> rdq.guard(charge.with(new Charge(2)).dedupeKey("k"), FAIL)));
  }

  @Test
  void otherWorkIsHandedOverButDoesNotGoRound() throws Exception {
    assertEquals(List.of("SUCCEEDED", "DEAD"),
        statusesAfter((task, context) -> rdq.guard(charge.with(new Charge(task.payload().order() + 1)), FAIL)));
  }

  @Test
  void aGuardThrowsWhileItsCallbackRuns() throws Exception {
    UUID id = submit(1);
    db.queryForList("select task_id from rdq.claim(array[?::text], 'elsewhere')", queue);
    rdq.guard(charge.with(new Charge(1)).id(id), FAIL);
    db.queryForList("select rdq.set_endpoint(?, ?, 'https://shop.example')", queue, charge.handler());
    assertThrows(UndeclaredThrowableException.class, () -> rdq.guard(charge.with(new Charge(1)).id(id), FAIL));
  }

  @Test
  void aGuardRefusesBeforeItsCallWhatTheDatabaseWouldRefuseAfterIt() throws Exception {
    NewTask task = raw.with(new byte[0]);
    Instant soon = Instant.now().plus(Duration.ofHours(1));
    Rdq.Work never = () -> fail("the call was made");
    try (Connection connection = pool.getConnection()) {
      for (NewTask wrong : List.of(task.maxAttempts(0), task.maxAttempts(10_001), task.dedupeKey(""), task.lane(""),
          task.dedupeKey("ü".repeat(32_769)), task.lane("x".repeat(65_537)), task.handlerVersion("v".repeat(241)),
          task.contentType(""), task.contentType("tëxt"), task.runAt(Instant.MAX), task.runAt(Instant.MIN),
          task.giveUpAt(Instant.MAX),
          task.delay(ChronoUnit.FOREVER.getDuration()),
          task.header("rdq.own", ""), task.header("a", "x".repeat(16_376)))) {
        assertThrows(RdqException.class, () -> rdq.submit(wrong));
        assertThrows(IllegalArgumentException.class, () -> rdq.guard(wrong, never));
        assertThrows(IllegalArgumentException.class, () -> rdq.guard(connection, wrong, never));
      }
    }
    assertThrows(IllegalArgumentException.class, () -> rdq.withTracing(headers -> headers.put("a", null)).guard(task, never));
    rdq.guard(task.maxAttempts(10_000).dedupeKey("ü".repeat(32_768)).lane("x".repeat(65_536)).handlerVersion("💳".repeat(240))
        .runAt(soon.plusSeconds(1)).giveUpAt(soon).delay(Duration.ZERO).header("a", "x".repeat(16_375)), FAIL);
    assertEquals(1, tasks().size());
  }

  @Test
  void aCallThatMustRunOnceIsRetriedAfterAFailedConnectOnlyIfItsOwnCodeSaysSo() throws Exception {
    configure("{\"ambiguous_attempts\": 1}");
    var refused = new ConnectException("down");
    for (Exception error : List.of(refused, new TransientException("nothing was sent", refused))) {
      Rdq.Work work = () -> {
        throw error;
      };
      UUID guarded = rdq.guard(raw.with(new byte[0]), work).orElseThrow().id();
      new RdqRecoverer(rdq, raw).accept(new ConsumerRecord<>("orders", 0, 0, "key", error.getMessage()), error);
      UUID recovered = tasks().getLast();
      UUID handled = submit(1);
      worker().handle(charge, (task, context) -> work.run()).build().runUntilIdle();
      for (UUID id : List.of(guarded, recovered, handled)) {
        assertEquals(error == refused, rdq.envelope(id).dead().isPresent(), error.toString());
      }
    }
  }

  @Test
  void aWrongNameIsRefusedBeforeAnythingFails() {
    for (var type : List.of(TaskType.ofBytes("q", "Charge"), TaskType.ofBytes("my queue", "h"))) {
      assertThrows(IllegalArgumentException.class, () -> rdq.guard(type.with(new byte[0]), () -> {}));
      assertThrows(IllegalArgumentException.class, () -> new RdqRecoverer(rdq, type));
    }
  }
}
