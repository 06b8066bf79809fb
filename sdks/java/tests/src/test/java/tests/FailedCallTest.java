package tests;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.sql.Connection;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.TransactionTimedOutException;
import org.springframework.transaction.support.TransactionTemplate;
import rdq.Envelope;
import rdq.JsonCodec;
import rdq.NewTask;
import rdq.PermanentException;
import rdq.Rdq;
import rdq.RdqException;
import rdq.TaskType;
import rdq.worker.Worker;

/** A failed call is stored as it was made, or its caller learns why not. */
class FailedCallTest extends DatabaseTest {
  private final IOException down = new IOException("down");

  record Users(List<String> names) {}

  private void fail() throws IOException {
    throw down;
  }

  private void assertNotStored(String why, Executable guard) {
    var error = assertThrows(RdqException.class, guard);
    assertTrue(error.getMessage().contains(why), error.getMessage());
    assertEquals(List.of(down), List.of(error.getSuppressed()));
    assertFalse(Thread.interrupted());
  }

  private String payload(UUID id) {
    return new String(rdq.envelope(id).payload().orElseThrow(), UTF_8);
  }

  @Test
  void aTaskHasItsPayloadAsItWasGivenAlsoBesideAnotherCodec() {
    Rdq other = Rdq.create(pool, JsonCodec.of(value -> CODEC.encode(List.of(value)), CODEC::decode));
    var users = new Users(new ArrayList<>(List.of("ann")));
    byte[] buffer = {'a'};
    NewTask json = TaskType.of(queue, "notify", Users.class).with(users);
    NewTask bytes = raw.with(buffer);
    users.names().clear();
    buffer[0] = 'b';
    assertEquals("{\"names\":[\"ann\"]}", payload(rdq.handOver(json.lane("acme"), down).id()));
    assertEquals("[{\"names\":[\"ann\"]}]", payload(other.submit(json).id()));
    assertEquals("a", payload(rdq.submitAll(List.of(bytes)).get(0).id()));
  }

  @Test
  void aTaskThatIsOlderThanItsClientIsEncodedAtItsSubmit() {
    NewTask task = charge.with(new Charge(1));
    assertEquals("{\"order\":1}", payload(Rdq.create(pool, JsonCodec.of(CODEC::encode, CODEC::decode)).submit(task).id()));
  }

  @Test
  void aGuardGivesUpOnAFullPoolAndSaysWhy() throws Exception {
    var full = pool("full");
    full.setMaximumPoolSize(1);
    try (full) {
      Rdq client = Rdq.create(new LazyConnectionDataSourceProxy(full), CODEC);
      client.guard(charge.with(new Charge(1)), this::fail);
      try (Connection held = full.getConnection()) {
        assertNotStored("no connection within 10 s", () -> client.guard(charge.with(new Charge(2)), this::fail));
        client.guard(held, charge.with(new Charge(3)), this::fail);
      }
      client.guard(charge.with(new Charge(4)), this::fail);
      assertEquals(3, tasks().size());
    }
  }

  @Test
  void aGuardThatGivesUpOnALockStoresNothingLater() throws Exception {
    configure("{\"dedupe_while\": \"live\"}");
    NewTask task = charge.with(new Charge(1)).dedupeKey("k");
    try (Connection held = pool.getConnection()) {
      held.setAutoCommit(false);
      rdq.submit(held, task);
      assertNotStored("dedupe key", () -> rdq.guard(task, this::fail));
    }
    assertEquals(List.of(), tasks());
  }

  @Test
  void aRefusalAndALostSavepointKeepTheErrorOfTheCall() throws Exception {
    NewTask task = TaskType.ofBytes("nowhere", "raw").with(new byte[0]);
    assertNotStored("nowhere", () -> rdq.handOver(task, down));
    try (Connection held = pool.getConnection()) {
      held.setAutoCommit(false);
      assertNotStored("SAVEPOINT", () -> rdq.guard(held, task, () -> {
        held.rollback();
        fail();
      }));
    }
  }

  @Test
  void aCallThatFailsInAnInterruptedThreadIsStoredAndTheThreadStaysInterrupted() throws Exception {
    // A pool notices an interrupt only if it has to wait for a connection.
    pool.getConnection().close();
    pool.getHikariPoolMXBean().softEvictConnections();
    try {
      rdq.guard(charge.with(new Charge(1)), () -> {
        Thread.currentThread().interrupt();
        fail();
      });
    } finally {
      assertTrue(Thread.interrupted());
    }
    assertEquals(1, tasks().size());
  }

  @Test
  void aCallIsStoredAlthoughSpringsTransactionHasTimedOut() throws Exception {
    var manager = new JdbcTransactionManager(pool);
    var definition = new TransactionTemplate();
    definition.setTimeout(0);
    var transaction = manager.getTransaction(definition);
    try {
      rdq.guard(charge.with(new Charge(1)), () -> db.execute("select"));
    } finally {
      manager.rollback(transaction);
    }
    assertEquals(TransactionTimedOutException.class.getName(), firstAttempt(tasks().get(0)).errorType().orElseThrow());
  }

  @Test
  void aGuardKnowsItsHandlersTaskAlthoughTheWorkChangesTheBytes() throws Exception {
    UUID id = rdq.submit(raw.with(new byte[] {1})).id();
    try (var worker = worker().handle(raw, (task, context) -> rdq.guard(raw.with(task.payload()), () -> {
      task.payload()[0] = 0;
      fail();
    })).build()) {
      worker.runUntilIdle();
    }
    assertEquals(List.of("FAILED"), outcomes(id));
  }

  @Test
  void aFieldThatJacksonTwoDoesNotKnowWaitsForANewerWorkerUnlessItComesFromAnEdit() throws Exception {
    var mapper = new ObjectMapper();
    var bytes = TaskType.ofBytes(queue, "charge");
    NewTask task = bytes.with("{\"order\": 1, \"currency\": \"EUR\"}".getBytes(UTF_8));
    UUID newer = rdq.submit(task).id();
    UUID redriven = rdq.handOver(task, new PermanentException("declined")).id();
    db.queryForList("select rdq.redrive(?::uuid)", redriven);
    UUID edited = rdq.submit(bytes.with("[]".getBytes(UTF_8))).id();
    try (var worker = Worker.builder(pool, JsonCodec.of(mapper::writeValueAsBytes, mapper::readValue))
        .handle(charge, (given, context) -> {}).build()) {
      worker.runUntilIdle();
      db.queryForList("select rdq.redrive(?::uuid, ?::bytea)", edited, "{\"odrer\": 1}".getBytes(UTF_8));
      worker.runUntilIdle();
    }
    assertEquals("RELEASED", outcomes(newer).get(0));
    assertEquals("RELEASED", outcomes(redriven).get(1));
    assertTrue(firstAttempt(newer).toString().contains("'currency'"));
    assertEquals(Envelope.Status.DEAD, rdq.envelope(edited).status());
  }
}
