package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.lang.reflect.UndeclaredThrowableException;
import java.net.ConnectException;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import rdq.Rdq;
import rdq.TaskType;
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
  void theSameDedupeKeyFailsItToo() throws Exception {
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
  void aWrongNameIsRefusedBeforeAnythingFails() {
    for (var type : List.of(TaskType.ofBytes("q", "Charge"), TaskType.ofBytes("my queue", "h"))) {
      assertThrows(IllegalArgumentException.class, () -> rdq.guard(type.with(new byte[0]), () -> {}));
      assertThrows(IllegalArgumentException.class, () -> new RdqRecoverer(rdq, type));
    }
  }
}
