package tests;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Collectors;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ApplicationContextException;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import rdq.Envelope;
import rdq.HttpStatusException;
import rdq.Rdq;
import rdq.RdqException;
import rdq.TaskType;
import rdq.spring.RdqHandler;
import rdq.spring.RdqWorker;
import rdq.worker.Handler;
import rdq.worker.Policy;
import rdq.worker.Worker;

/** A handler's policy is written in its code, and lives in the database. */
class PolicyTest extends DatabaseTest {
  private static final Policy AT_ONCE = Policy.create().backoffBase(ZERO);
  /** {@link Shop} has the same. */
  private static final Map<String, Policy> SEVEN = Map.of(
      "twelve", AT_ONCE.maxAttempts(12),
      "once", Policy.create().ambiguousAttempts(1),
      "twice", AT_ONCE.ambiguousAttempts(2),
      "fragile", AT_ONCE.vanishLimit(1),
      "ladder", Policy.create().ladder(ZERO, ZERO, ofHours(7)),
      "steep", Policy.create().backoffBase(ofMinutes(10)).backoffFactor(6),
      "capped", Policy.create().backoffBase(ofHours(3)).backoffCap(ofMinutes(90)).jitter(0));
  private static final Map<String, String> FATES = Map.of(
      "twelve", "dead after 12", "once", "dead after 1", "twice", "dead after 2", "fragile", "dead after 5",
      "ladder", "waits PT7H after 3", "steep", "waits PT10M after 1", "capped", "waits PT1H30M after 1");
  private static final Handler<byte[]> FAIL = (task, context) -> {
    throw new IOException("no answer");
  };

  private static Worker.Builder seven(DataSource source, String queue, Handler<byte[]> handler) {
    Worker.Builder builder = Worker.builder(source, CODEC);
    SEVEN.forEach((name, policy) ->
        builder.handle(TaskType.ofBytes(queue, name), handler).policy(TaskType.ofBytes(queue, name), policy));
    return builder;
  }

  private Worker failing(Policy policy) {
    return worker().handle(raw, FAIL).policy(raw, policy).build();
  }

  private UUID submit(String handler) {
    return rdq.submit(TaskType.ofBytes(queue, handler).with(new byte[0])).id();
  }

  private String fate(UUID id) {
    Envelope task = rdq.envelope(id);
    Envelope.Attempt last = task.attempts().get(task.attempts().size() - 1);
    return task.nextAttemptAt().map(next -> "waits " + ofMinutes(Duration.between(last.finishedAt(), next).toMinutes()))
        .orElse("dead") + " after " + task.attempts().size();
  }

  private Map<String, String> fates() {
    return tasks().stream().collect(Collectors.toMap(id -> rdq.envelope(id).handler(), this::fate));
  }

  private String declared() {
    return db.queryForObject("select rdq.declared_policies(?)::text", String.class, queue);
  }

  private ConfigurableApplicationContext start(Class<?> beans, String... properties) {
    return new SpringApplicationBuilder(beans)
        .initializers(context -> context.getBeanFactory().registerSingleton("dataSource", pool))
        .properties("spring.main.banner-mode=off", "queue=" + queue).properties(properties).run();
  }

  @Test
  void sevenHandlersInOneQueueHaveSevenPolicies() throws InterruptedException {
    SEVEN.keySet().forEach(this::submit);
    seven(pool, queue, FAIL).build().runUntilIdle();
    assertEquals(FATES, fates());
    assertTrue(declared().contains("\"jitter\": 0") && declared().contains("\"backoff_factor\": 6"), declared());
  }

  @Test
  void theAnnotationGivesTheSamePolicies() throws InterruptedException {
    SEVEN.keySet().forEach(this::submit);
    try (var context = start(Shop.class, "last-delay=7h", "rdq.worker.auto-startup=false")) {
      context.getBean(RdqWorker.class).runUntilIdle();
    }
    assertEquals(FATES, fates());
    String annotated = declared();
    SEVEN.keySet().forEach(handler -> db.queryForList("select rdq.drop_policy(?, ?)", queue, handler));
    seven(pool, queue, FAIL).build().runUntilIdle();
    assertEquals(annotated, declared());
  }

  @Test
  void aPolicyOutlivesAKilledWorker() throws Exception {
    UUID fragile = submit("fragile");
    Process process = new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "java").toString(),
        "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"), Hanging.class.getName(), queue).start();
    try {
      waitUntil(() -> rdq.envelope(fragile).status() == Envelope.Status.IN_FLIGHT);
    } finally {
      process.destroyForcibly().waitFor();
    }
    db.update("update rdq.lease set expires_at = clock_timestamp() where task_id = ?", fragile);
    waitUntil(() -> {
      db.queryForList("select task_id from rdq.claim(array[?::text], 'elsewhere')", queue);
      return !outcomes(fragile).isEmpty();
    });
    assertEquals(Optional.of("VANISHED"), rdq.envelope(fragile).dead().map(Envelope.DeadLetter::reason));
  }

  @Test
  void aGuardObeysAPolicyAlsoIfItIsDeclaredLater() throws InterruptedException {
    configure("{\"backoff_base\": 0, \"jitter\": 0, \"lease\": \"1 hour\"}");
    Rdq.Work fail = () -> FAIL.handle(null, null);
    UUID early = rdq.guard(TaskType.ofBytes(queue, "once").with(new byte[0]), fail).orElseThrow().id();
    seven(pool, queue, (task, context) -> {}).build().runUntilIdle();
    assertEquals("dead after 1", fate(early));
    for (String handler : List.of("once", "capped")) {
      assertEquals(FATES.get(handler), fate(rdq.guard(TaskType.ofBytes(queue, handler).with(new byte[0]), fail).get().id()));
    }
  }

  @Test
  void recoveryRepeatsOnlyWhatItsPolicyAllows() throws Exception {
    configure("{\"recover\": {\"every\": 1}, \"lease\": \"1 hour\"}");
    UUID once = submit("once");
    UUID twice = submit("twice");
    Handler<byte[]> healing = (task, context) -> {
      if (task.attemptNo() <= (task.id().equals(once) ? 1 : 2)) {
        throw new HttpStatusException(502, null);
      }
    };
    try (Worker worker = seven(pool, queue, healing).pollInterval(Duration.ofMillis(200)).build()) {
      worker.start();
      awaitOutcomes(twice, "FAILED", "FAILED", "SUCCEEDED");
    }
    assertEquals("dead after 1", fate(once));
  }

  @Test
  void anOperatorsValueOutlastsADeploy() throws InterruptedException {
    failing(AT_ONCE.maxAttempts(2)).runUntilIdle();
    db.queryForList("select rdq.alter_queue(?, '{\"handlers\": {\"raw\": {\"max_attempts\": 4}}}')", queue);
    UUID id = submit("raw");
    failing(AT_ONCE.maxAttempts(3)).runUntilIdle();
    assertEquals("dead after 4", fate(id));
  }

  @Test
  void aRollbackKeepsOnlyABanOnRepeatsWhichIsLoggedOnceWithItsRemedy() throws Throwable {
    failing(AT_ONCE.maxAttempts(2).ambiguousAttempts(1)).runUntilIdle();
    UUID id = submit("raw");
    List<String> lines = Log.of(failing(Policy.create())::runUntilIdle).lines().filter(line -> line.contains("lacks")).toList();
    assertEquals("dead after 1", fate(id));
    assertEquals("{\"raw\": {\"ambiguous_attempts\": 1}}", declared());
    assertEquals(1, lines.size(), lines.toString());
    db.execute(lines.get(0).split("To remove it: ")[1]);
    assertEquals("{}", declared());
  }

  @Test
  void aWrongValueIsRefusedByNameAndNothingIsDeclared() {
    var first = TaskType.ofBytes("a" + queue, "raw");
    db.queryForList("select rdq.create_queue(?)", first.queue());
    Map.of(
        "max_attempts", AT_ONCE.maxAttempts(0),
        "jitter", AT_ONCE.jitter(Double.NaN),
        "backoff_cap", AT_ONCE.backoffCap(ofHours(-1)),
        "ladder", AT_ONCE.ladder(),
        "max_atempts", Policy.of(Map.of("max_atempts", 3))).forEach((key, policy) -> {
          Worker worker = worker().handle(first, FAIL).policy(first, AT_ONCE).handle(raw, FAIL).policy(raw, policy).build();
          var refusal = assertThrows(RdqException.class, worker::start);
          assertEquals(RdqException.Reason.INVALID_ARGUMENT, refusal.reason());
          assertTrue(refusal.getMessage().contains(key) && refusal.getMessage().contains("raw"), refusal.getMessage());
          assertFalse(worker.isRunning());
        });
    assertEquals("{}", db.queryForObject("select rdq.declared_policies(?)::text", String.class, first.queue()));
  }

  @Test
  void anApplicationWithAWrongValueDoesNotStart() {
    var refusal = assertThrows(ApplicationContextException.class, () -> start(Shop.class, "last-delay=soon"));
    assertTrue(refusal.getCause().getMessage().contains("ladder"), refusal.getCause().getMessage());
  }

  @Test
  void aPolicyNeedsAHandlerAndAHandlerHasOnePolicy() {
    assertThrows(IllegalStateException.class, worker().handle(raw, FAIL).policy(charge, AT_ONCE)::build);
    assertThrows(IllegalArgumentException.class, () -> worker().policy(raw, AT_ONCE).policy(raw, AT_ONCE));
  }

  @Test
  void aWorkerThatMayNotDeclareDoesNotStartAndSaysWhatToDo() {
    db.execute("""
        create role %1$s; select rdq.grant_access('%1$s', 'worker');
        revoke all on function rdq.declare_policies from %1$s""".formatted(queue));
    var restricted = direct(queue);
    restricted.setOptions("-c role=" + queue);
    try {
      var refusal = assertThrows(RdqException.class, worker().connections(restricted).handle(raw, FAIL).build()::start);
      assertTrue(refusal.getMessage().contains("rdq.grant_access"), refusal.getMessage());
    } finally {
      db.execute("select rdq.revoke_access('%1$s', 'worker'); drop role %1$s".formatted(queue));
    }
  }

  @Test
  void aWorkerThatStartsInAnOutageDeclaresBeforeItClaimsAndNotAfterTheNext() throws Exception {
    UUID first = submit("raw");
    try (Worker old = startInAnOutage(AT_ONCE.maxAttempts(1))) {
      awaitOutcomes(first, "FAILED");
      assertEquals("dead after 1", fate(first));
      failing(AT_ONCE.maxAttempts(2)).runUntilIdle();
      db.queryForList("select pg_terminate_backend(pid, 90000) from pg_stat_activity where application_name = ?",
          "old " + queue);
      UUID second = submit("raw");
      waitUntil(() -> rdq.envelope(second).dead().isPresent() && old.isHealthy());
      assertEquals("dead after 2", fate(second));
    }
  }

  @Test
  void aWorkerThatStartsInAnOutageWithAWrongValueClaimsNothing() throws Exception {
    UUID id = submit("raw");
    String tried = "select 1 from pg_stat_activity where application_name = ? and state = 'idle' and query like '%declare_pol%'";
    try (Worker worker = startInAnOutage(AT_ONCE.maxAttempts(0))) {
      waitUntil(() -> !db.queryForList(tried, "old " + queue).isEmpty() && !worker.isHealthy());
    }
    assertEquals(List.of(), outcomes(id));
  }

  @Test
  void aQueueThatIsCreatedAnewHasItsPolicies() throws Exception {
    var old = TaskType.ofBytes(queue + ".old", "raw");
    db.queryForList("select rdq.create_queue(?)", old.queue());
    try (Worker worker = worker().handle(raw, FAIL).handle(old, FAIL).policy(old, AT_ONCE.maxAttempts(1)).build()) {
      worker.start();
      db.queryForList("select rdq.drop_queue(?)", old.queue());
      awaitOutcomes(submit("raw"), "FAILED");
      db.queryForList("select rdq.create_queue(?)", old.queue());
      UUID id = rdq.submit(old.with(new byte[0])).id();
      awaitOutcomes(id, "FAILED");
      assertEquals("dead after 1", fate(id));
    }
  }

  private Worker startInAnOutage(Policy policy) {
    var down = new AtomicBoolean(true);
    DataSource source = new DelegatingDataSource(direct("old " + queue)) {
      @Override
      public Connection getConnection() throws SQLException {
        if (down.getAndSet(false)) {
          throw new SQLException("the database is down", "08001");
        }
        return super.getConnection();
      }
    };
    return Worker.builder(source, CODEC).pollInterval(Duration.ofMillis(200))
        .handle(raw, FAIL).policy(raw, policy).build().start();
  }

  /** A process whose handlers never end. */
  static final class Hanging {
    private Hanging() {}

    public static void main(String[] args) {
      seven(direct(args[0]), args[0], (task, context) -> await(new CountDownLatch(1))).build().start();
    }
  }

  @EnableAutoConfiguration
  static class Shop {
    @RdqHandler(queue = "${queue}", name = "twelve", backoffBase = "0", maxAttempts = 12)
    void twelve(byte[] payload) throws IOException {
      throw new IOException("no answer");
    }

    @RdqHandler(queue = "${queue}", name = "once", ambiguousAttempts = 1, transactional = true)
    void once(byte[] payload) throws IOException {
      twelve(payload);
    }

    @RdqHandler(queue = "${queue}", name = "twice", backoffBase = "0s", ambiguousAttempts = 2)
    void twice(byte[] payload) throws IOException {
      twelve(payload);
    }

    @RdqHandler(queue = "${queue}", name = "fragile", backoffBase = "0s", vanishLimit = 1)
    void fragile(byte[] payload) throws IOException {
      twelve(payload);
    }

    @RdqHandler(queue = "${queue}", name = "ladder", ladder = {"0s", "0s", "${last-delay}"})
    void ladder(byte[] payload) throws IOException {
      twelve(payload);
    }

    @RdqHandler(queue = "${queue}", name = "steep", backoffBase = "10m", backoffFactor = 6)
    void steep(byte[] payload) throws IOException {
      twelve(payload);
    }

    @RdqHandler(queue = "${queue}", name = "capped", backoffBase = "3 hours", backoffCap = "PT90M", jitter = 0)
    void capped(byte[] payload) throws IOException {
      twelve(payload);
    }
  }
}
