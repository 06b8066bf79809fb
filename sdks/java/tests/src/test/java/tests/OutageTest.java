package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.postgresql.PGConnection;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import rdq.Envelope;
import rdq.RdqException;
import rdq.worker.Worker;

/** What certify-worker does not stage. The database is real; only the way to it breaks. */
class OutageTest extends DatabaseTest {
  private final AtomicBoolean down = new AtomicBoolean();
  private final AtomicInteger refusals = new AtomicInteger();
  private final CountDownLatch handled = new CountDownLatch(1);
  private final AtomicBoolean loseClaim = new AtomicBoolean();

  private final DataSource unreliable = new DelegatingDataSource(direct("unreliable " + queue)) {
    @Override
    public Connection getConnection() throws SQLException {
      if (down.get()) {
        refusals.incrementAndGet();
        throw new SQLException("the database is down", "08001");
      }
      Connection real = super.getConnection();
      return (Connection) Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {Connection.class},
          (proxy, method, arguments) -> {
            Object result = call(real, method, arguments);
            return result instanceof PreparedStatement statement && arguments[0].toString().contains("rdq.exchange")
                ? losingAnswers(statement) : result;
          });
    }
  };

  private Object losingAnswers(PreparedStatement real) {
    return Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {PreparedStatement.class},
        (proxy, method, arguments) -> {
          Object result = call(real, method, arguments);
          if (result instanceof ResultSet && loseClaim.getAndSet(false)) {
            throw new SQLException("the answer is lost", "08006");
          }
          return result;
        });
  }

  private static Object call(Object target, Method method, Object[] arguments) throws Throwable {
    try {
      return method.invoke(target, arguments);
    } catch (InvocationTargetException e) {
      throw e.getCause();
    }
  }

  /** Ends the worker's three connections, and refuses new ones. */
  private void cut() throws Exception {
    String sessions = " from pg_stat_activity where application_name = 'unreliable " + queue + "'";
    waitUntil(() -> db.queryForList("select pid" + sessions).size() == 3);
    down.set(true);
    db.queryForList("select pg_terminate_backend(pid)" + sessions);
    waitUntil(() -> db.queryForList("select pid" + sessions).isEmpty());
  }

  @Test
  void aClaimWhoseAnswerIsLostCostsNoAttempt() throws InterruptedException {
    UUID id = submit(1);
    loseClaim.set(true);
    Worker.builder(unreliable, CODEC).handle(charge, (task, context) -> {}).build().runUntilIdle();
    assertFalse(loseClaim.get());
    assertEquals(List.of("SUCCEEDED"), outcomes(id));
  }

  @Test
  void aWorkerThatStartsInAnOutageWaitsForTheDatabase() throws Exception {
    UUID id = submit(1);
    down.set(true);
    try (Worker worker = Worker.builder(unreliable, CODEC).handle(charge, (task, context) -> {}).build()) {
      worker.start();
      waitUntil(() -> refusals.get() > 3);
      down.set(false);
      awaitOutcomes(id, "SUCCEEDED");
    }
  }

  @Test
  void aWorkerThatLosesOnlyItsListenerKeepsItsOtherConnectionsAndPolls() throws Exception {
    String sessions = "select pid from pg_stat_activity where application_name = 'unreliable " + queue + "'";
    String listener = sessions + LISTENS;
    try (Worker worker = Worker.builder(unreliable, CODEC).pollInterval(Duration.ofMillis(200))
        .handle(charge, (task, context) -> {}).build()) {
      worker.start();
      waitUntil(() -> db.queryForList(sessions).size() == 3 && !db.queryForList(listener).isEmpty());
      var others = db.queryForList(sessions + " except " + listener + " order by 1");
      down.set(true);
      db.queryForList("select pg_terminate_backend(pid, 90000) from (" + listener + ") l");
      waitUntil(() -> refusals.get() > 1);
      awaitOutcomes(submit(1), "SUCCEEDED");
      assertEquals(others, db.queryForList(sessions + " order by 1"));
      down.set(false);
      waitUntil(() -> !db.queryForList(listener).isEmpty());
    }
  }

  @Test
  void aProblemOfThePeriodicWorkIsLoggedForAsLongAsItLasts() throws Throwable {
    var ticks = new CountDownLatch(3);
    DataSource faulty = new DelegatingDataSource(direct(queue)) {
      @Override
      public Connection getConnection() throws SQLException {
        Connection real = super.getConnection();
        return (Connection) Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {Connection.class},
            (proxy, method, arguments) -> {
              if (method.getName().equals("prepareStatement") && arguments[0].toString().contains("rdq.upkeep(")) {
                arguments[0] = "select 'a trigger fails' as problems, 0.05::float8 as again_in, ?::float8";
                ticks.countDown();
              }
              return call(real, method, arguments);
            });
      }
    };
    String log = Log.of(() -> {
      try (Worker worker = Worker.builder(faulty, CODEC).handle(charge, (task, context) -> {}).build()) {
        worker.start();
        await(ticks);
      }
    });
    assertTrue(log.lines().filter(line -> line.contains("a trigger fails")).count() > 1, log);
  }

  @Test
  void aLoginThatTheDriverGivesUpIsNoOutage() {
    DataSource rejecting = new DelegatingDataSource() {
      @Override
      public Connection getConnection() throws SQLException {
        throw new SQLException("The server requested SCRAM-based authentication, but no password was provided.", "08004");
      }
    };
    try (Worker worker = Worker.builder(rejecting, CODEC).handle(charge, (task, context) -> {}).build()) {
      assertThrows(RdqException.class, worker::start);
    }
  }

  @Test
  void aConnectionThatHasDiedInItsPoolCostsATransactionalHandlerNoAttempt() throws InterruptedException {
    UUID id = submit(1);
    DataSource stale = new DelegatingDataSource(direct(queue)) {
      @Override
      public Connection getConnection() throws SQLException {
        Connection connection = super.getConnection();
        if (Thread.currentThread().getName().startsWith("rdq-handler")) {
          db.queryForList("select pg_terminate_backend(?, 90000)", connection.unwrap(PGConnection.class).getBackendPID());
        }
        return connection;
      }
    };
    Worker.builder(stale, CODEC).handleInTransaction(charge, (task, context, connection) -> {}).build().runUntilIdle();
    assertEquals(List.of("RELEASED", 0), List.of(outcomes(id).get(0), rdq.envelope(id).attemptCount()));
  }

  @Test
  void theHistorySaysWhyTheServerHasEndedTheSessionOfAHandler() throws InterruptedException {
    UUID id = submit(1);
    worker().handleInTransaction(charge, (task, context, connection) -> {
      int pid = connection.unwrap(PGConnection.class).getBackendPID();
      connection.createStatement().execute("set local idle_in_transaction_session_timeout = 1");
      waitUntil(() -> db.queryForList("select from pg_stat_activity where pid = ?", pid).isEmpty());
    }).build().runUntilIdle();
    assertEquals(Optional.of("FATAL: terminating connection due to idle-in-transaction timeout"), firstAttempt(id).message());
    String isOutage = "select rdq._blames_destination(a, q) from rdq.attempt a, rdq.queue q where a.task_id = ? and q.queue = ?";
    assertEquals(true, db.queryForObject(isOutage, Boolean.class, id, queue));
  }

  @Test
  void aResultOutlastsAnOutageThatIsLongerThanItsLease() throws Exception {
    UUID id = submit(1);
    try (Worker worker = Worker.builder(unreliable, CODEC).handle(charge, (task, context) -> {
      cut();
      db.update("update rdq.lease set expires_at = clock_timestamp() where task_id = ?", id);
      handled.countDown();
    }).build()) {
      worker.start();
      await(handled);
      waitUntil(() -> refusals.get() > 6);
      down.set(false);
      awaitOutcomes(id, "SUCCEEDED");
    }
  }

  @Test
  void aShutdownEndsEvenInAnOutage() throws Exception {
    UUID id = submit(1);
    Worker worker = Worker.builder(unreliable, CODEC).grace(Duration.ZERO).handle(charge, (task, context) -> {
      cut();
      handled.countDown();
    }).build();
    worker.start();
    await(handled);
    worker.close();
    waitUntil(() -> !worker.isRunning());
    assertEquals(Envelope.Status.IN_FLIGHT, rdq.envelope(id).status());
  }

  @Test
  void aReportThatIsRefusedHoldsUpNoOther() throws Exception {
    // A real lock would take five seconds each time, and a database of another encoding cannot be had here.
    db.execute("""
        create function %1$s() returns trigger language plpgsql security definer as $$ begin
          if new.message = 'locked' and not exists (select from public.%2$s) then
            raise lock_not_available;
          elsif new.message = 'ë' then
            raise untranslatable_character;
          end if;
          return new;
        end $$;
        create trigger %1$s before insert on rdq.attempt for each row when (new.queue = '%1$s') execute function %1$s()
        """.formatted(queue, ledger));
    List<UUID> ids = List.of(submit(0), submit(1), submit(2));
    try (Worker worker = worker().concurrency(1).handle(charge, (task, context) -> {
      throw new IOException(List.of("locked", "ë", "plain").get(task.payload().order()));
    }).build()) {
      worker.start();
      awaitOutcomes(ids.get(1), "FAILED");
      awaitOutcomes(ids.get(2), "FAILED");
      assertEquals(Optional.of("?"), firstAttempt(ids.get(1)).message());
      assertEquals(List.of(), outcomes(ids.get(0)));
      db.update("insert into " + ledger + " values (1)");
      awaitOutcomes(ids.get(0), "FAILED");
    } finally {
      db.execute("drop function " + queue + " cascade");
    }
  }
}
