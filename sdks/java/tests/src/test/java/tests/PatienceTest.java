package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.lang.reflect.UndeclaredThrowableException;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.IntPredicate;
import java.util.stream.LongStream;
import javax.sql.DataSource;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.postgresql.ds.PGSimpleDataSource;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import rdq.NewTask;
import rdq.Rdq;
import rdq.RdqException;
import rdq.Submitted;
import rdq.internal.Sql;
import rdq.internal.StorePatience;
import rdq.spring.RdqRecoverer;

/** Failed calls wait for a database that is away. The database is real; only the way to it breaks. */
class PatienceTest extends DatabaseTest {
  private final IOException down = new IOException("down");
  private final NewTask task = charge.with(new Charge(1));
  private final AtomicInteger logins = new AtomicInteger();
  private final AtomicBoolean losesCommit = new AtomicBoolean();
  private final PGSimpleDataSource server = direct("own " + queue);
  private final HikariDataSource own = pool("own");
  private volatile IntPredicate isRefused = login -> false;
  private volatile IntPredicate isReadOnly = login -> false;

  private final DataSource unreliable = new DelegatingDataSource(server) {
    @Override
    public Connection getConnection() throws SQLException {
      int login = logins.incrementAndGet();
      if (isRefused.test(login)) {
        throw new SQLException("the database is down", "08001");
      }
      Connection real = super.getConnection();
      Sql.execute(real, "set default_transaction_read_only = " + isReadOnly.test(login));
      return losingCommits(real);
    }
  };

  private Connection losingCommits(Connection real) {
    return (Connection) Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {Connection.class},
        (proxy, method, arguments) -> {
          if (method.getName().equals("commit") && losesCommit.getAndSet(false)) {
            real.commit();
            db.queryForList("select from rdq.claim(array[?], 'elsewhere')", queue);
            throw new SQLException("the answer is lost", "08006");
          }
          try {
            return method.invoke(real, arguments);
          } catch (InvocationTargetException e) {
            throw e.getCause();
          }
        });
  }

  @BeforeEach
  void configureOwnPool() {
    own.setDataSource(unreliable);
    own.setInitializationFailTimeout(-1);
  }

  @AfterEach
  void closeOwnPool() {
    own.close();
  }

  private Submitted guard(DataSource source) throws InterruptedException {
    return Rdq.create(source, CODEC).guard(task, () -> {
      throw down;
    }).orElseThrow();
  }

  private SQLException refusal(DataSource source) {
    var error = assertThrows(RdqException.class, () -> guard(source));
    assertEquals(List.of(down), List.of(error.getSuppressed()));
    return error.getCause();
  }

  private static void spendPatience(DataSource source) {
    StorePatience.of(source).refused(StorePatience.now() - StorePatience.STORE_LIMIT_MS, StorePatience.now());
  }

  private static List<Boolean> waits(StorePatience patience, long... seconds) {
    return LongStream.of(seconds).mapToObj(second -> patience.refused(second * 1000, second * 1000)).toList();
  }

  @Test
  void patienceCountsFromTheFirstRefusalAndRenewsAfterACommitOrAQuietMinute() {
    var patience = StorePatience.of(this);
    assertEquals(List.of(true, true, false, false, false, true, false), waits(patience, 0, 9, 10, 69, 128, 188, 198));
    patience.committed(199_000);
    assertEquals(List.of(true, true, false), waits(patience, 200, 209, 210));
  }

  @Test
  void inALongOutageOneTryInTenSecondsIsLongAndACommitPutsOffAll() {
    var patience = StorePatience.of(this);
    patience.refused(0, 10_000);
    assertEquals(List.of(10_000L, 2_000L, 10_000L), LongStream.of(10_000, 15_000, 20_000).mapToObj(patience::beginTry).toList());
    assertEquals(27_000, patience.deadline(25_000, 2_000));
    patience.committed(26_000);
    assertEquals(36_000, patience.deadline(25_000, 2_000));
  }

  @Test
  void aKafkaRecordOutlastsAStaleConnectionRefusalsAndReadOnlySessions() throws Exception {
    guard(own);
    logins.set(0);
    isRefused = login -> login <= 2;
    isReadOnly = login -> login <= 4;
    db.queryForList("select pg_terminate_backend(pid, 90000) from pg_stat_activity where application_name = ?", "own " + queue);
    new RdqRecoverer(Rdq.create(own, CODEC), raw).accept(new ConsumerRecord<>("orders", 0, 0, "key", "a"), down);
    assertEquals(2, tasks().size());
  }

  @Test
  void aCallWaitsForHikariWhoseBackoffOutlastsThePatience() throws Exception {
    // The pool's tenth login is after 5.1 seconds, and its next after 10.1.
    own.setMinimumIdle(1);
    var byPool = new AtomicInteger();
    isRefused = login -> Thread.currentThread().getName().equals("rdq-probe") ? byPool.get() < 8 : byPool.incrementAndGet() <= 10;
    guard(own);
    assertFalse(Thread.interrupted());
  }

  @Test
  void afterThePatienceEachCallTriesOnceAndLearnsWhatHikariHides() throws Exception {
    isRefused = login -> true;
    spendPatience(unreliable);
    refusal(unreliable);
    assertEquals(1, logins.get());
    spendPatience(own);
    assertEquals("the database is down", refusal(new DelegatingDataSource(own)).getMessage());
    assertFalse(Thread.interrupted());
  }

  @Test
  void theOneTryIsNotSpentOnASessionThatTheOutageHasLeft() throws Exception {
    try (Connection stale = own.getConnection()) {
      Sql.execute(stale, "set default_transaction_read_only = on");
    }
    spendPatience(own);
    guard(own);
  }

  @Test
  void aMissingDatabaseOrRoleFailsAtOnceAlsoBehindHikari() {
    server.setDatabaseName("nowhere");
    assertEquals(List.of("3D000", 1), List.of(refusal(unreliable).getSQLState(), logins.get()));
    server.setUser("no_such_role");
    assertTrue(refusal(own).getSQLState().startsWith("28"));
  }

  @Test
  void aSubmitWaitsOnlyIfItHasAnError() {
    Rdq client = Rdq.create(unreliable, CODEC);
    isRefused = login -> login <= 2;
    assertThrows(RdqException.class, () -> client.submit(task));
    assertEquals(List.of(client.submit(task.error(down)).id()), tasks());
  }

  @Test
  void anInterruptEndsTheWaitAndStays() {
    isRefused = login -> {
      Thread.currentThread().interrupt();
      return true;
    };
    refusal(unreliable);
    assertEquals(List.of(true, 1), List.of(Thread.interrupted(), logins.get()));
  }

  @Test
  void aCommitWhoseAnswerIsLostMakesOneTaskAlthoughItsCallbackRuns() throws Exception {
    configure("{\"backoff_base\": 0}");
    db.queryForList("select rdq.set_endpoint(?, 'charge', 'https://shop.example')", queue);
    losesCommit.set(true);
    Submitted stored = guard(own);
    assertEquals(List.of(Submitted.Outcome.NEW, List.of("FAILED")), List.of(stored.outcome(), outcomes(stored.id())));

    // The receiver of that callback must still fail.
    losesCommit.set(true);
    assertThrows(UndeclaredThrowableException.class, () -> guard(own));

    losesCommit.set(true);
    List<Submitted> all = Rdq.create(own, CODEC).submitAll(List.of(task.error(down), task));
    assertEquals(List.of(Submitted.Outcome.NEW, 3, false), List.of(all.get(1).outcome(), tasks().size(), losesCommit.get()));
  }
}
