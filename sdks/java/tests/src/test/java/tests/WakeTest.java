package tests;

import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import rdq.internal.Sql;
import rdq.worker.Worker;

class WakeTest extends DatabaseTest {
  private final AtomicInteger claims = new AtomicInteger();
  private final AtomicInteger looks = new AtomicInteger();

  /** Makes a worker whose claims and looks are counted, and whose poll never comes. */
  private Worker.Builder tallied() {
    return Worker.builder(new DelegatingDataSource(pool) {
      @Override
      public Connection getConnection() throws SQLException {
        return tallied(super.getConnection());
      }
    }, CODEC).pollInterval(Duration.ofHours(1));
  }

  private Connection tallied(Connection real) {
    return (Connection) Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {Connection.class},
        (proxy, method, arguments) -> {
          String sql = method.getName().equals("prepareStatement") ? (String) arguments[0] : "";
          if (sql.contains("rdq.exchange(")) {
            claims.incrementAndGet();
          } else if (sql.contains("rdq.next_due_at(")) {
            looks.incrementAndGet();
          }
          try {
            return method.invoke(real, arguments);
          } catch (InvocationTargetException e) {
            throw e.getCause();
          }
        });
  }

  private void awaitLooks(int goal) throws Exception {
    waitUntil(() -> looks.get() >= goal);
  }

  @Test
  void aTaskThatNobodyAnnouncesAndThatCommitsLateStartsBeforeThePoll() throws Exception {
    db.queryForList("select rdq.alter_queue(?, '{\"notify\": false}')", queue);
    UUID first = submit(1);
    try (Connection transaction = pool.getConnection(); Worker worker = tallied().handle(charge, (task, context) -> {}).build()) {
      transaction.setAutoCommit(false);
      UUID late = rdq.submit(transaction, charge.with(new Charge(2))).id();
      worker.start();
      awaitOutcomes(first, "SUCCEEDED");
      awaitLooks(looks.get() + 2);
      transaction.commit();
      awaitOutcomes(late, "SUCCEEDED");
    }
  }

  @Test
  void aLoneTaskCostsAClaimAndAReportAndOtherwiseOnlyLooks() throws Exception {
    int tasks = 6;
    var finish = new Semaphore(0);
    try (Worker worker = tallied().handle(charge, (task, context) -> finish.acquire()).build()) {
      worker.start();
      for (int order = 0; order < tasks; order++) {
        int before = looks.get();
        UUID id = submit(order);
        waitUntil(finish::hasQueuedThreads);
        awaitLooks(before + 1);
        finish.release();
        awaitOutcomes(id, "SUCCEEDED");
      }
    }
    // The start costs two claims, and a look may overtake a notification. An hour has room for 16 looks.
    assertTrue(claims.get() < 3 * tasks && looks.get() <= 16 * claims.get(), claims + " claims and " + looks + " looks");
  }

  @Test
  void theProbeOfTheListenerSucceedsAlthoughItsRowHasNoColumn() throws Exception {
    try (Connection connection = pool.getConnection()) {
      assertNull(Sql.execute(connection, "select"));
    }
  }
}
