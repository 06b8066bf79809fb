package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import rdq.Rdq;
import rdq.RdqException;
import rdq.TaskType;
import rdq.internal.Sql;
import rdq.worker.Worker;

/** What is borrowed goes back as it came, from a pool with auto-commit and from one without. */
class BorrowTest extends DatabaseTest {
  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void aProducerLeavesItsConnectionAsItCame(boolean autoCommit) throws Exception {
    try (var careless = new CarelessPool(autoCommit)) {
      Rdq client = Rdq.create(careless, CODEC);
      client.migrate();
      UUID id = client.submit(charge.with(new Charge(1))).id();
      client.submitAll(List.of(charge.with(new Charge(2))));
      client.handOver(charge.with(new Charge(3)), new IOException());
      client.envelope(id);
      careless.assertUntouched(0);
      assertThrows(RdqException.class, () -> client.submit(TaskType.ofBytes("no-such-queue", "raw").with(new byte[0])));
      careless.assertUntouched(0);
      assertEquals(3, tasks().size());
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void aWorkerAndItsTransactionalHandlersLeaveTheirConnectionsAsTheyCame(boolean autoCommit) throws Exception {
    try (var careless = new CarelessPool(autoCommit)) {
      try (Worker worker = Worker.builder(careless, CODEC).pollInterval(Duration.ofHours(1))
          .handleInTransaction(charge, (task, context, connection) -> {
            Sql.execute(connection, "insert into " + ledger + " values (" + task.payload().order() + ")");
            switch (task.payload().order()) {
              case 1 -> throw new IOException();
              case 2 -> throw new StackOverflowError();
              case 3 -> Sql.execute(connection, "select 1 / 0");
              case 4 -> connection.setAutoCommit(true);
              default -> { }
            }
          }).build()) {
        worker.start();
        waitUntil(() -> !db.queryForList("select from pg_stat_activity where application_name = 'careless'" + LISTENS).isEmpty());
        for (UUID id : List.of(submit(0), submit(1), submit(2), submit(3), submit(4))) {
          waitUntil(() -> !outcomes(id).isEmpty());
        }
      }
      careless.assertUntouched(0);
      assertEquals(List.of(0), booked());
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void aTimeoutBreaksOnlyTheConnectionOfItsHandler(boolean autoCommit) throws Exception {
    UUID id = submit(1);
    try (var careless = new CarelessPool(autoCommit)) {
      Worker.builder(careless, CODEC).timeout(Duration.ofMillis(300)).handleInTransaction(charge, (task, context, connection) -> {
        Sql.execute(connection, "insert into " + ledger + " values (1)");
        while (!connection.isClosed()) {
          Thread.onSpinWait();
        }
      }).build().runUntilIdle();
      careless.assertUntouched(1);
      assertEquals(List.of(List.of("FAILED"), List.of()), List.of(outcomes(id), booked()));
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void aWorkerThatRefusesToStartLeavesItsConnectionAsItCame(boolean autoCommit) throws Exception {
    try (var careless = new CarelessPool(autoCommit)) {
      Worker worker = Worker.builder(careless, CODEC).handle(TaskType.ofBytes("no-such-queue", "raw"), (task, c) -> {}).build();
      assertThrows(RdqException.class, worker::start);
      careless.assertUntouched(0);
    }
  }
}
