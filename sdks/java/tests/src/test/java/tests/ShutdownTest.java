package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.sql.Connection;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import rdq.Envelope;
import rdq.TaskType;
import rdq.internal.Sql;
import rdq.worker.TaskContext;
import rdq.worker.Worker;

/** A handler that was told to stop has not succeeded, and a release says whether its handler had begun. */
class ShutdownTest extends DatabaseTest {
  private static final int DEPLOYS = 30;
  private static final Duration GLANCE = Duration.ofMillis(1);

  private final Semaphore waiting = new Semaphore(0);

  private void awaitShutdown(TaskContext context) {
    waiting.release();
    while (!context.isCancelled()) {
      LockSupport.parkNanos(GLANCE.toNanos());
    }
  }

  /** Starts a worker, and shuts it down when so many handlers wait for that. */
  private void deploy(Worker.Builder builder, int handlers) throws InterruptedException {
    try (Worker worker = builder.build()) {
      worker.start();
      waiting.acquire(handlers);
    }
  }

  private Worker.Builder patient() {
    return worker().grace(PATIENCE);
  }

  private Optional<String> deadReason(UUID id) {
    return rdq.envelope(id).dead().map(Envelope.DeadLetter::reason);
  }

  @Test
  void thirtyDeploysLeaveNoItemOfABatchUndone() throws InterruptedException {
    UUID id = submit(1);
    var done = new CopyOnWriteArrayList<Integer>();
    // With a pool, no deploy waits for new sessions.
    Worker.Builder builder = patient().connections(new DelegatingDataSource(pool)).handle(charge, (task, context) -> {
      for (int item = context.loadCheckpoint(int.class).orElse(0); item <= DEPLOYS && !context.isCancelled(); item++) {
        done.add(item);
        context.saveCheckpoint(item + 1);
        if (item < DEPLOYS) {
          awaitShutdown(context);
        }
      }
    });
    for (int round = 0; round < DEPLOYS; round++) {
      deploy(builder, 1);
      assertEquals(Envelope.Status.PENDING, rdq.envelope(id).status());
    }
    builder.build().runUntilIdle();
    assertEquals(IntStream.rangeClosed(0, DEPLOYS).boxed().toList(), done);
    assertEquals(Envelope.Status.SUCCEEDED, rdq.envelope(id).status());
  }

  @Test
  void everyKindOfHandlerThatWasToldAndReturnsIsReleasedAndRolledBack() throws InterruptedException {
    List<String> kinds = List.of("plain", "swallows", "async", "transactional", "completes", "borrows");
    kinds.forEach(kind -> rdq.submit(named(kind).with(new byte[0])));
    var lent = new ThreadLocal<TaskContext>();
    deploy(patient()
        .use((task, context, next) -> {
          lent.set(context);
          next.run();
        })
        .handle(named("plain"), (task, context) -> awaitShutdown(context))
        .handle(named("swallows"), (task, context) -> assertThrows(CancellationException.class, () -> {
          waiting.release();
          waitUntil(() -> {
            context.throwIfCancelled();
            return false;
          });
        }))
        .handleAsync(named("async"), (task, context) ->
            CompletableFuture.runAsync(() -> awaitShutdown(context), Thread::startVirtualThread))
        .handleInTransaction(named("transactional"), (task, context, connection) -> {
          Sql.execute(connection, "insert into " + ledger + " values (1)");
          awaitShutdown(context);
        })
        .handle(named("completes"), (task, context) -> {
          try (Connection connection = pool.getConnection()) {
            connection.setAutoCommit(false);
            Sql.execute(connection, "insert into " + ledger + " values (2)");
            awaitShutdown(context);
            context.complete(connection);
            connection.commit();
          }
        })
        .handle(named("borrows"), (task, context) -> awaitShutdown(lent.get())), kinds.size());
    for (UUID id : tasks()) {
      assertEquals(List.of("RELEASED"), outcomes(id), rdq.envelope(id).handler());
      assertEquals(0, rdq.envelope(id).attemptCount());
    }
    assertEquals(List.of(), booked());
  }

  @Test
  void aHandlerThatWasNotToldSucceedsWhateverItsMiddlewareHasSeen() throws InterruptedException {
    List<UUID> ids = List.of(submit(1), rdq.submit(raw.with(new byte[0])).id());
    var stopping = new CountDownLatch(ids.size());
    var begun = new CountDownLatch(ids.size());
    deploy(patient()
        .use((task, context, next) -> {
          Thread.startVirtualThread(() -> {
            hang(begun);
            awaitShutdown(context);
            stopping.countDown();
          });
          next.run();
          assertTrue(context.isCancelled());
        })
        .handle(raw, (task, context) -> {
          context.throwIfCancelled();
          begun.countDown();
          await(stopping);
          context.saveCheckpoint(1);
        })
        .handleInTransaction(charge, (task, context, connection) -> {
          begun.countDown();
          await(stopping);
          Sql.execute(connection, "insert into " + ledger + " values (1)");
        }), ids.size());
    ids.forEach(id -> assertEquals(List.of("SUCCEEDED"), outcomes(id)));
    assertEquals(List.of(1), booked());
  }

  @Test
  void aGuardStoresNoTaskBecauseItsHandlerIsToldToStop() throws InterruptedException {
    UUID id = submit(1);
    deploy(patient().handle(charge, (task, context) -> {
      awaitShutdown(context);
      rdq.guard(raw.with(new byte[0]), context::throwIfCancelled);
    }), 1);
    assertEquals(List.of("RELEASED"), outcomes(id));
    assertEquals(1, tasks().size());
  }

  @Test
  void aTaskThatMustRunOnceDiesOfAShutdownOnlyIfItsHandlerHadBegun() throws Throwable {
    configure("{\"ambiguous_attempts\": 1}");
    List<UUID> begun = List.of(submit(0), submit(1));
    List<UUID> spared = List.of(rdq.submit(raw.with(new byte[0])).id(), rdq.submit(named("unknown").with(new byte[0])).id());
    var deaths = new CopyOnWriteArrayList<String>();
    Worker.Builder builder = worker().grace(Duration.ofMillis(200))
        .metrics((name, labels, value) -> Optional.ofNullable(labels.get("reason")).ifPresent(deaths::add))
        .use((task, context, next) -> {
          if (task.handler().equals(raw.handler())) {
            awaitShutdown(context);
          } else {
            next.run();
          }
        })
        .handle(raw, (task, context) -> {})
        .handle(charge, (task, context) -> {
          awaitShutdown(context);
          if (task.payload().order() == 1) {
            await(new CountDownLatch(1));
          }
        });
    String log = Log.of(() -> deploy(builder, begun.size() + 1));
    for (UUID id : begun) {
      assertEquals(Optional.of("AMBIGUOUS"), deadReason(id));
      assertTrue(log.contains("Task " + id + " is a dead letter (AMBIGUOUS)"), log);
    }
    assertEquals(List.of("AMBIGUOUS", "AMBIGUOUS"), deaths);
    for (UUID id : spared) {
      assertEquals(List.of(List.of("RELEASED"), Optional.empty()), List.of(outcomes(id), deadReason(id)));
    }
  }

  private TaskType<byte[]> named(String handler) {
    return TaskType.ofBytes(queue, handler);
  }
}
