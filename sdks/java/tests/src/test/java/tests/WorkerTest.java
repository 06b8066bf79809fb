package tests;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import rdq.Envelope;
import rdq.RdqException;
import rdq.TaskType;
import rdq.worker.Handler;
import rdq.worker.Task;
import rdq.worker.TaskContext;
import rdq.worker.Worker;

class WorkerTest extends DatabaseTest {
  private final CountDownLatch started = new CountDownLatch(1);
  private final CountDownLatch finish = new CountDownLatch(1);

  @AfterEach
  void endHandlers() {
    finish.countDown();
  }

  private int keptPlaces() {
    return db.queryForObject("select count(*) from rdq.stopping where queue = ?", Integer.class, queue);
  }

  private void book(Connection connection, int order) throws SQLException {
    try (var statement = connection.createStatement()) {
      statement.execute("insert into " + ledger + " values (" + order + ")");
    }
  }

  @Test
  void aHandlerGetsExactBytesAndMetadataInsideItsMiddleware() throws InterruptedException {
    var bytes = new byte[256];
    IntStream.range(0, 256).forEach(i -> bytes[i] = (byte) i);
    UUID id = rdq.submit(raw.with(bytes).lane("acme").header("traceparent", "{\"a\", NULL}").handlerVersion("v1")).id();
    var seen = new AtomicReference<Task<byte[]>>();
    var calls = new CopyOnWriteArrayList<String>();
    Worker.Builder builder = worker().name("tester").codeVersion("abc").handle(raw, (task, context) -> {
      seen.set(task);
      calls.add("handler");
    });
    for (String name : List.of("outer", "inner")) {
      builder.use((task, context, next) -> {
        calls.add(name);
        next.run();
        calls.add(name);
      });
    }
    builder.build().runUntilIdle();

    Task<byte[]> task = seen.get();
    assertArrayEquals(bytes, task.payload());
    assertEquals(new Task<>(id, queue, "raw", task.payload(), "application/octet-stream", Map.of("traceparent", "{\"a\", NULL}"),
        Optional.of("acme"), Optional.of("v1"), 1, 1, 0, rdq.envelope(id).createdAt(), rdq.envelope(id).giveUpAt()), task);
    assertEquals(List.of("outer", "inner", "handler", "inner", "outer"), calls);
    assertEquals(List.of("tester", "abc"), List.of(firstAttempt(id).runner().get(), firstAttempt(id).codeVersion().get()));
  }

  @Test
  void twoWorkersRunEachTaskOnceAndFillNoMoreThanTheirSlots() throws Exception {
    rdq.submitAll(IntStream.range(0, 500).mapToObj(order -> charge.with(new Charge(order))).toList());
    var orders = new ConcurrentLinkedQueue<Integer>();
    Worker.Builder builder = worker().concurrency(5).handle(charge, (task, context) -> {
      orders.add(task.payload().order());
      await(finish);
    });
    String runners = "select count(*) from rdq.runners where ? = any (queues) and concurrency = 5";
    try (Worker one = builder.build(); Worker other = builder.build()) {
      one.start();
      other.start();
      waitUntil(() -> orders.size() >= 10);
      assertEquals(10, db.queryForObject("select count(*) from rdq.lease where queue = ?", Integer.class, queue));
      assertEquals(2, db.queryForObject(runners, Integer.class, queue));
      finish.countDown();
      waitUntil(() -> db.queryForList("select 1 from rdq.tasks where queue = ? and status <> 'SUCCEEDED'", queue).isEmpty());
    }
    assertEquals(IntStream.range(0, 500).boxed().toList(), orders.stream().sorted().toList());
    assertEquals(0, db.queryForObject(runners, Integer.class, queue));
  }

  @Test
  void aHandlerThatOutlastsTheQueuesTimeoutFreesItsSlotButKeepsItsPlace() throws Exception {
    configure("{\"handler_timeout\": \"1 second\"}");
    UUID hung = submit(1);
    try (Worker worker = worker().concurrency(1).handle(charge, (task, context) -> hang(finish))
        .handle(raw, (task, context) -> started.countDown()).build()) {
      worker.start();
      awaitOutcomes(hung, "FAILED");
      rdq.submit(raw.with(new byte[0]));
      await(started);
      assertEquals(List.of("rdq_runner.TimedOut", "AMBIGUOUS"),
          List.of(firstAttempt(hung).errorType().get(), firstAttempt(hung).errorClass().get()));
      waitUntil(() -> keptPlaces() == 1);
      finish.countDown();
      waitUntil(() -> keptPlaces() == 0);
    }
    assertEquals(List.of("FAILED"), outcomes(hung));
  }

  @Test
  void handlersThatNeverReturnCannotTakeThreadsWithoutEnd() throws Exception {
    rdq.submitAll(Collections.nCopies(200, charge.with(new Charge(1))));
    var runs = new AtomicInteger();
    try (Worker worker = worker().concurrency(16).timeout(Duration.ofMillis(50)).handle(charge, (task, context) -> {
      runs.incrementAndGet();
      hang(finish);
    }).build()) {
      worker.start();
      String full = "select 1 from rdq.runners where ? = any (queues) and in_flight >= 80";
      waitUntil(() -> !db.queryForList(full, queue).isEmpty());
      assertTrue(runs.get() <= 16 + 64, runs + " handlers run");
      finish.countDown();
      waitUntil(() -> runs.get() > 16 + 64);
    }
  }

  @Test
  void anOperatorsCancelInterruptsTheHandler() throws Exception {
    UUID id = submit(1);
    var cancelled = new CompletableFuture<Boolean>();
    try (Worker worker = worker().handle(charge, (task, context) -> {
      try {
        db.queryForList("select rdq.cancel(?)", task.id());
        await(finish);
      } finally {
        cancelled.complete(context.isCancelled());
      }
    }).build()) {
      worker.start();
      assertTrue(cancelled.get());
      waitUntil(() -> keptPlaces() == 0);
    }
    assertEquals(Envelope.Status.DEAD, rdq.envelope(id).status());
  }

  @Test
  void aShutdownCostsNoAttemptWhetherAHandlerStopsIsInterruptedOrHangs() throws Exception {
    List<UUID> ids = List.of(submit(0), submit(1), submit(2), submit(3));
    var all = new CountDownLatch(ids.size());
    try (Worker worker = worker().grace(Duration.ofMillis(300)).handle(charge, (task, context) -> {
      all.countDown();
      switch (task.payload().order()) {
        case 0 -> waitUntil(() -> {
          context.throwIfCancelled();
          return false;
        });
        case 1 -> await(finish);
        case 2 -> {
          // It swallows the interrupt, and returns as if it had finished.
          while (!Thread.interrupted()) {
            LockSupport.park();
          }
        }
        default -> hang(finish);
      }
    }).build()) {
      worker.start();
      await(all);
    }
    for (UUID id : ids) {
      awaitOutcomes(id, "RELEASED");
      assertEquals(0, rdq.envelope(id).attemptCount());
    }
  }

  @Test
  void aTransactionalHandlerCommitsWithItsTaskOrNotAtAll() throws InterruptedException {
    List<UUID> ids = List.of(submit(0), submit(1), submit(2));
    worker().handleInTransaction(charge, (task, context, connection) -> {
      book(connection, task.payload().order());
      if (task.payload().order() == 1) {
        throw new IOException("after the write");
      } else if (task.payload().order() == 2) {
        db.queryForList("select rdq.cancel(?)", task.id());
      }
    }).build().runUntilIdle();
    assertEquals(List.of(0), booked());
    assertEquals(List.of(Envelope.Status.SUCCEEDED, Envelope.Status.PENDING, Envelope.Status.DEAD),
        ids.stream().map(id -> rdq.envelope(id).status()).toList());
    assertEquals(Optional.empty(), firstAttempt(ids.get(0)).lateOutcome());
  }

  @Test
  void aTimeoutEndsATransactionThatWaitsInTheDatabase() throws Exception {
    UUID id = submit(1);
    try (Connection blocker = pool.getConnection(); Worker worker = worker().timeout(Duration.ofSeconds(1))
        .handleInTransaction(charge, (task, context, connection) -> book(connection, 1)).build()) {
      blocker.setAutoCommit(false);
      book(blocker, 1);
      worker.start();
      awaitOutcomes(id, "FAILED");
      waitUntil(() -> keptPlaces() == 0);
      blocker.rollback();
    }
    assertEquals(List.of(), booked());
  }

  @Test
  void aFutureDecidesItsAttempt() throws InterruptedException {
    UUID id = submit(1);
    worker().handleAsync(charge, (task, context) -> CompletableFuture.failedFuture(new IOException())).build().runUntilIdle();
    assertEquals(Optional.of("java.io.IOException"), firstAttempt(id).errorType());
  }

  @Test
  void aFutureThatHasTimedOutIsWaitedForAndNotCancelled() throws Exception {
    UUID id = submit(1);
    var work = new CompletableFuture<Void>();
    try (Worker worker = worker().timeout(Duration.ofSeconds(1)).handleAsync(charge, (task, context) -> work).build()) {
      worker.start();
      awaitOutcomes(id, "FAILED");
      assertEquals(true, work.complete(null));
    }
  }

  @Test
  void aNameThatNoTaskCanHaveIsRefused() {
    assertThrows(IllegalArgumentException.class, () -> worker().handle(TaskType.ofBytes(queue, "Mail"), (task, context) -> {}));
  }

  @Test
  void aCompletionThatWasRolledBackIsNoSuccess() throws InterruptedException {
    UUID id = submit(1);
    worker().handle(charge, (task, context) -> {
      try (Connection connection = pool.getConnection()) {
        assertThrows(IllegalStateException.class, () -> context.complete(connection));
        connection.setAutoCommit(false);
        context.complete(connection);
        connection.rollback();
      }
    }).build().runUntilIdle();
    assertEquals(Envelope.Status.IN_FLIGHT, rdq.envelope(id).status());
  }

  @Test
  void aWorkerIsNotIdleWhileARedriveHasTasksToSend() throws InterruptedException {
    rdq.submitAll(Collections.nCopies(60, charge.with(new Charge(1))));
    db.queryForList("select rdq.cancel(task_id) from rdq.tasks where queue = ?", queue);
    db.queryForList("select rdq.start_run('redrive', task_ids => array(select task_id from rdq.tasks where queue = ?))", queue);
    worker().pollInterval(Duration.ofHours(1)).handle(charge, (task, context) -> {}).build().runUntilIdle();
    assertEquals(List.of(), db.queryForList("select status from rdq.tasks where queue = ? and status <> 'SUCCEEDED'", queue));
  }

  @Test
  void aWorkerCanStartAgain() throws Exception {
    Worker worker = worker().handle(charge, (task, context) -> {}).build();
    for (int round = 0; round < 2; round++) {
      UUID id = submit(round);
      worker.runUntilIdle();
      assertEquals(List.of("SUCCEEDED"), outcomes(id));
    }
  }

  @Test
  void everyHandBackHasItsReasonInTheLog() throws Throwable {
    UUID unknown = rdq.submit(TaskType.ofBytes(queue, "unknown").with(new byte[0])).id();
    UUID unconnected = submit(1);
    UUID stopped = rdq.submit(raw.with(new byte[0])).id();
    var closed = pool("closed");
    closed.close();
    String log = Log.of(() -> {
      try (Worker worker = Worker.builder(closed, CODEC).connections(pool).grace(Duration.ZERO)
          .handleInTransaction(charge, (task, context, connection) -> {}).handle(raw, (task, context) -> await(finish)).build()) {
        worker.start();
        awaitOutcomes(unconnected, "RELEASED");
      }
    });
    Map.of(unknown, "no handler 'unknown'", unconnected, "no connection.*has been closed", stopped, "stopped the handler")
        .forEach((id, reason) ->
            assertTrue(log.lines().anyMatch(line -> line.matches(".*Handing back task " + id + ".*" + reason + ".*")), log));
  }

  @Test
  void aTaskThatDiesOfAHandBackIsNamedInTheLog() throws Throwable {
    configure("{\"max_releases\": 0, \"max_attempts\": 1}");
    UUID id = submit(1);
    String log = Log.of(() -> worker().handle(raw, (task, context) -> {}).build().runUntilIdle());
    assertTrue(log.contains("Task " + id + " is a dead letter"), log);
  }

  @Test
  void aDroppedQueueStopsNoOtherAndIsServedWhenItIsBack() throws Exception {
    TaskType<byte[]> old = TaskType.ofBytes(queue + ".old", "raw");
    db.queryForList("select rdq.create_queue(?)", queue + ".old");
    try (Worker worker = worker().handle(charge, (task, context) -> {}).handle(old, (task, context) -> {}).build()) {
      worker.start();
      db.queryForList("select rdq.drop_queue(?)", queue + ".old");
      awaitOutcomes(submit(1), "SUCCEEDED");
      db.queryForList("select rdq.create_queue(?)", queue + ".old");
      awaitOutcomes(rdq.submit(old.with(new byte[0])).id(), "SUCCEEDED");
    }
  }

  @Test
  void theReportOfALockedTaskDoesNotWaitAndIsRepeated() throws Exception {
    UUID id = submit(1);
    String waiting = "select from pg_stat_activity where application_name = ? and wait_event = 'transactionid'"
        + " and query_start < now() - interval '2 seconds'";
    try (Worker worker = worker().handle(charge, (task, context) -> {
      started.countDown();
      await(finish);
    }).concurrency(1).build(); Connection lunch = direct("lunch").getConnection()) {
      worker.start();
      await(started);
      lunch.setAutoCommit(false);
      lunch.createStatement().execute("select rdq.cancel('" + id + "')");
      UUID next = submit(2);
      finish.countDown();
      waitUntil(() -> {
        assertEquals(List.of(), db.queryForList(waiting, queue));
        return !outcomes(next).isEmpty();
      });
      lunch.rollback();
      awaitOutcomes(id, "SUCCEEDED");
    }
  }

  @Test
  void mistakesAreRefusedAtTheStart() {
    Handler<byte[]> nothing = (task, context) -> {};
    Worker lost = worker().handle(TaskType.ofBytes("no-such-queue", "raw"), nothing).build();
    assertEquals(RdqException.Reason.UNKNOWN_QUEUE, assertThrows(RdqException.class, lost::start).reason());
    assertFalse(lost.isRunning());
    assertThrows(IllegalStateException.class, () -> worker().build());
    assertThrows(IllegalArgumentException.class, () -> worker().handle(raw, nothing).handle(raw, nothing));
    assertThrows(IllegalArgumentException.class, () -> worker().concurrency(0));
    assertThrows(IllegalArgumentException.class, () -> worker().timeout(Duration.ZERO));
    assertThrows(IllegalArgumentException.class, () -> worker().name(""));
  }

  @Test
  void aHandlerCanBeTestedWithoutADatabase() throws Exception {
    var orders = new ArrayList<Integer>();
    Handler<Charge> handler = (task, context) -> {
      context.throwIfCancelled();
      orders.add(task.payload().order());
    };
    handler.handle(Task.of(charge, new Charge(7)), TaskContext.none());
    assertEquals(List.of(7), orders);
  }
}
