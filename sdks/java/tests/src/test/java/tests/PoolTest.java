package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import rdq.worker.Worker;

/** Where a worker meets a pool and the transactions of its handlers. */
class PoolTest extends DatabaseTest {
  private static void run(Connection connection, String sql) throws SQLException {
    try (var statement = connection.createStatement()) {
      statement.execute(sql);
    }
  }

  @Test
  void aHandlerThatEndsItsTransactionNeitherSucceedsNorRunsAgain() throws InterruptedException {
    List<UUID> ids = List.of(submit(0), submit(1), submit(2), submit(3), submit(4));
    worker().handleInTransaction(charge, (task, context, connection) -> {
      run(connection, "insert into " + ledger + " values (" + task.payload().order() + ")");
      switch (task.payload().order()) {
        case 0 -> connection.commit();
        case 1 -> connection.rollback();
        case 2 -> connection.setAutoCommit(true);
        case 3 -> run(connection, "rollback");
        default -> {
          run(connection, "commit");
          throw new IOException();
        }
      }
    }).build().runUntilIdle();
    ids.forEach(id -> assertEquals(Optional.of("PERMANENT"), firstAttempt(id).errorClass()));
    assertEquals(List.of(4), booked());
  }

  @Test
  void aSavepointThatIsRolledBackDoesNotEndTheTransaction() throws InterruptedException {
    UUID id = submit(1);
    worker().handleInTransaction(charge, (task, context, connection) -> {
      Savepoint first = connection.setSavepoint();
      run(connection, "insert into " + ledger + " values (1)");
      connection.rollback(first);
      run(connection, "insert into " + ledger + " values (2); savepoint s; insert into " + ledger + " values (3); rollback to s");
      rdq.guard(connection, raw.with(new byte[0]), () -> run(connection, "insert into " + ledger + " values (2)"));
    }).build().runUntilIdle();
    assertEquals(List.of(List.of("SUCCEEDED"), List.of(2)), List.of(outcomes(id), booked()));
  }

  @Test
  void anOperatorsCancelEndsTheStatementAndTheTransactionOfAHandler() throws Exception {
    String slow = "select pg_sleep(600), '" + queue + "'";
    String running = "select 1 from pg_stat_activity where query = ?";
    var end = new CountDownLatch(1);
    UUID id = submit(1);
    try (Worker worker = worker().handleInTransaction(charge, (task, context, connection) -> {
      try {
        run(connection, slow);
      } finally {
        hang(end);
      }
    }).build()) {
      worker.start();
      waitUntil(() -> !db.queryForList(running, slow).isEmpty());
      db.queryForList("select rdq.cancel(?)", id);
      waitUntil(() -> db.queryForList(running, slow).isEmpty());
      end.countDown();
    }
  }

  @Test
  void aPoolThatIsDrainedAndThenReadOnlyCostsNeitherLeaseNorAttempt() throws Exception {
    UUID id = submit(1);
    try (var small = pool("small"); Worker worker = Worker.builder(small, CODEC).timeout(Duration.ofSeconds(4))
        .handleInTransaction(charge, (task, context, connection) -> {}).build()) {
      small.setMaximumPoolSize(1);
      try (Connection taken = small.getConnection()) {
        run(taken, "set default_transaction_read_only = on");
        worker.start();
        String renewed = "select 1 from rdq.lease where task_id = ? and expires_at > claimed_at + '1 hour 4.5 s'";
        waitUntil(() -> !db.queryForList(renewed, id).isEmpty());
      }
      awaitOutcomes(id, "SUCCEEDED");
    }
  }

  @Test
  void aWorkerThatBorrowsItsConnectionsGetsRidOfReadOnlyOnes() throws Exception {
    UUID id = submit(1);
    try (var stale = pool("stale"); Worker worker = worker().connections(new DelegatingDataSource(stale))
        .handle(charge, (task, context) -> {}).build()) {
      for (Connection taken : List.of(stale.getConnection(), stale.getConnection(), stale.getConnection())) {
        run(taken, "set default_transaction_read_only = on");
        taken.close();
      }
      worker.start();
      awaitOutcomes(id, "SUCCEEDED");
    }
  }

  @Test
  void aShutdownCancelsStatementsAndReleasesTasksTogether() throws Exception {
    String slow = "select pg_sleep(600), '" + queue + "'";
    String running = "select 1 from pg_stat_activity where query = ?";
    var end = new CountDownLatch(1);
    List.of(1, 2, 3).forEach(this::submit);
    try (Worker worker = worker().grace(Duration.ZERO).handleInTransaction(charge, (task, context, connection) -> {
      try {
        run(connection, slow);
      } finally {
        hang(end);
      }
    }).build()) {
      worker.start();
      waitUntil(() -> db.queryForList(running, slow).size() == 3);
    }
    end.countDown();
    assertEquals(1, db.queryForList("select distinct finished_at from rdq.attempt where queue = ?", queue).size());
    waitUntil(() -> db.queryForList(running, slow).isEmpty());
  }
}
