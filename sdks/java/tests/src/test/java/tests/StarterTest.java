package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import java.io.IOException;
import java.sql.Connection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.BeanCreationException;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration;
import org.springframework.boot.jdbc.init.DataSourceScriptDatabaseInitializer;
import org.springframework.boot.sql.init.DatabaseInitializationSettings;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.context.annotation.Scope;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import rdq.Envelope;
import rdq.Rdq;
import rdq.RdqException;
import rdq.TaskType;
import rdq.spring.RdqHandler;
import rdq.spring.RdqTracing;
import rdq.spring.RdqWorker;
import rdq.worker.Middleware;
import rdq.worker.Task;
import rdq.worker.TaskContext;

class StarterTest extends DatabaseTest {
  private ConfigurableApplicationContext start(Class<?> beans, String... properties) {
    return start(pool, beans, properties);
  }

  private ConfigurableApplicationContext start(DataSource source, Class<?> beans, String... properties) {
    return start(Map.of("dataSource", source), beans, properties);
  }

  private ConfigurableApplicationContext start(Map<String, DataSource> sources, Class<?> beans, String... properties) {
    return new SpringApplicationBuilder(Application.class, beans)
        .initializers(context -> sources.forEach(context.getBeanFactory()::registerSingleton))
        .properties("spring.main.banner-mode=off", "queue=" + queue, "ledger=" + ledger)
        .properties(properties)
        .run();
  }

  @Test
  void submitsJoinTransactionalAndHandlersRunWithTheApplication() throws Exception {
    try (var context = start(Shop.class, "rdq.worker.code-version=abc")) {
      Shop shop = context.getBean(Shop.class);
      assertThrows(IllegalStateException.class, () -> shop.order(charge, -1));
      assertEquals(List.of(), tasks());

      shop.order(charge, 1);
      awaitOutcomes(tasks().get(0), "SUCCEEDED");
      assertEquals(List.of(1), booked());
      assertEquals(Optional.of("abc"), firstAttempt(tasks().get(0)).codeVersion());
      assertEquals(List.of("00-trace"), shop.traces());

      UUID outside = context.getBean(Rdq.class).submit(raw.with(new byte[] {2})).id();
      awaitOutcomes(outside, "SUCCEEDED");
      assertEquals(List.of(1, 2), booked());
    }
  }

  @Test
  void aTransactionalHandlerCommitsWithItsTaskOrNotAtAll() throws InterruptedException {
    try (var context = start(Shop.class, "rdq.worker.auto-startup=false")) {
      assertFalse(context.getBean(RdqWorker.class).isRunning());
      List<UUID> ids = List.of(submit(1), submit(13), submit(99));
      context.getBean(RdqWorker.class).runUntilIdle();
      assertEquals(List.of(1), booked());
      assertEquals(List.of(Envelope.Status.SUCCEEDED, Envelope.Status.PENDING, Envelope.Status.DEAD),
          ids.stream().map(id -> rdq.envelope(id).status()).toList());
      assertEquals(Optional.of("java.io.IOException"), firstAttempt(ids.get(1)).errorType());
    }
  }

  @Test
  void aTransactionalHandlerThatReturnsAtAShutdownIsRolledBackAndReleased() throws Exception {
    UUID id = submit(1);
    try (var context = start(Careful.class, "rdq.worker.grace=90s", "delay=0")) {
      await(context.getBean(Careful.class).written);
    }
    assertEquals(List.of("RELEASED"), outcomes(id));
    assertEquals(List.of(), booked());
  }

  @ParameterizedTest
  @CsvSource({
      "rdq.worker.timeot=30s, rdq.worker.timeot", "rdq.auto-startup=false, rdq.auto-startup",
      "rdq.create-queue.mail=, rdq.create-queue.mail", "rdq.worker.timeout=30, write 30s or 30ms",
      "rdq.worker.grace=20, rdq.worker.grace is 20", "rdq.worker.pollInterval=5, rdq.worker.poll-interval is 5",
      "delay=1000, backoffBase of the @RdqHandler charge is 1000"})
  void anUnknownPropertyOrATimeWithoutAUnitStopsTheStart(String property, String complaint) {
    var error = assertThrows(RuntimeException.class, () -> start(Careful.class, "logging.level.root=off", property).close());
    String message = NestedExceptionUtils.getMostSpecificCause(error).getMessage();
    assertTrue(message.contains(complaint), message);
  }

  @Test
  void variablesThatOnlyBeginLikeThePropertiesDoNotStopTheStart() {
    var environment = new StandardEnvironment();
    String name = StandardEnvironment.SYSTEM_ENVIRONMENT_PROPERTY_SOURCE_NAME;
    environment.getPropertySources().replace(name, new SystemEnvironmentPropertySource(name,
        Map.of("RDQ", "/src/rdq", "RDQ_DSN", "dbname=shop", "RDQ_WORKER_SERVICE_PORT", "80")));
    try (var context = new SpringApplicationBuilder(Application.class).environment(environment)
        .initializers(starting -> starting.getBeanFactory().registerSingleton("dataSource", pool))
        .properties("spring.main.banner-mode=off").run()) {
      assertTrue(context.isRunning());
    }
  }

  @Test
  void aHandOverSurvivesTheRollbackAroundItAndAProducerHasNoWorker() {
    try (var context = start(Application.class)) {
      assertFalse(context.getBean(RdqWorker.class).isRunning());
      context.getBean(TransactionTemplate.class).executeWithoutResult(status -> {
        context.getBean(Rdq.class).handOver(charge.with(new Charge(1)), new IOException());
        status.setRollbackOnly();
      });
      assertEquals(1, tasks().size());
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"usable", "read-only", "ended"})
  void aHandOverAfterACommitTakesAnotherConnectionOnlyIfTheHeldOneIsLost(String state) {
    var own = pool("after " + queue);
    own.setMaximumPoolSize(state.equals("usable") ? 1 : 2);
    try (own; var context = start(own, Application.class)) {
      var template = context.getBean(TransactionTemplate.class);
      var held = context.getBean(JdbcTemplate.class);
      template.setReadOnly(true);
      template.executeWithoutResult(status -> {
        held.execute("set default_transaction_read_only = " + state.equals("read-only"));
        Integer pid = held.queryForObject("select pg_backend_pid()", Integer.class);
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            db.queryForList("select pg_terminate_backend(?, 90000) where ?", pid, state.equals("ended"));
            context.getBean(Rdq.class).handOver(charge.with(new Charge(1)), new IOException());
          }
        });
      });
      assertEquals(1, tasks().size());
    }
  }

  @Test
  void aSubmitAfterTheEndOfATransactionIsStoredWithoutAutoCommitOrASecondConnection() {
    var manual = pool("manual");
    manual.setAutoCommit(false);
    manual.setMaximumPoolSize(1);
    try (manual; var context = start(manual, Application.class)) {
      var template = context.getBean(TransactionTemplate.class);
      Runnable submit = () -> context.getBean(Rdq.class).submit(charge.with(new Charge(1)));
      for (boolean commits : List.of(true, false)) {
        template.executeWithoutResult(status -> {
          TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void afterCommit() {
              submit.run();
            }

            @Override
            public void afterCompletion(int how) {
              template.executeWithoutResult(joined -> submit.run());
            }
          });
          if (!commits) {
            submit.run();
            status.setRollbackOnly();
          }
        });
      }
      assertEquals(3, tasks().size());
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void theStarterLeavesItsConnectionsAsTheyCameAlsoAfterACommit(boolean autoCommit) throws Exception {
    try (var careless = new CarelessPool(autoCommit)) {
      try (var context = start(careless, Shop.class, "rdq.migrate=true", "rdq.create-queues." + queue + "=")) {
        Rdq client = context.getBean(Rdq.class);
        context.getBean(TransactionTemplate.class).executeWithoutResult(status ->
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
              @Override
              public void afterCommit() {
                client.submit(charge.with(new Charge(1)));
                client.submit(charge.with(new Charge(13)));
                assertThrows(RdqException.class, () -> client.envelope(UUID.randomUUID()));
                assertFalse(context.getBean(JdbcTemplate.class).execute(Connection::getAutoCommit));
              }
            }));
        awaitOutcomes(tasks().get(0), "SUCCEEDED");
        awaitOutcomes(tasks().get(1), "FAILED");
      }
      careless.assertUntouched(0);
    }
  }

  @Test
  void aNestedTransactionThatFailsInATransactionalHandlerUndoesOnlyItself() throws Exception {
    try (var context = start(Shop.class)) {
      assertTrue(context.isRunning());
      awaitOutcomes(submit(50), "SUCCEEDED");
      assertEquals(List.of(50, 52), booked());
    }
  }

  @Test
  void queuesAreCreatedAfterTheApplicationsScriptsAndBeforeAnyBeanSubmits() throws Exception {
    String events = queue + ".z_events";
    try (var context = start(Early.class, "spring.main.lazy-initialization=true",
        "rdq.create-queues." + events + "=", "rdq.create-queues." + queue + """
            .new={"max_attempts": 3, "ladder": [1, "2 s"], "on_dead": {"queue": "%s", "handler": "123"}}""".formatted(events))) {
      assertEquals(List.of("3 {00:00:01,00:00:02}"), db.queryForList(
          "select max_attempts || ' ' || ladder::text from rdq.queue where queue = ?", String.class, queue + ".new"));
      awaitOutcomes(context.getBean(UUID.class), "SUCCEEDED");
    }
  }

  @Test
  void aWrongSettingStopsTheStartAndCreatesNoQueue() {
    var error = assertThrows(BeanCreationException.class, () -> start(Application.class, "logging.level.root=off",
        "rdq.create-queues." + queue + ".a=", "rdq.create-queues." + queue + ".b={\"max_atempts\": 3}").close());
    assertTrue(error.getMessage().matches(".*create-queues.\\w+.b.*\"max_atempts\" does not exist.*"), error.getMessage());
    assertEquals(List.of(queue), db.queryForList("select queue from rdq.queue where queue ^@ ?", String.class, queue));
  }

  @Test
  void handlersWithoutOneDataSourceStopTheStartAndSayWhy() throws Throwable {
    Map<String, DataSource> two = Map.of("orders", pool, "reports", direct(queue));
    var error = assertThrows(IllegalStateException.class, () -> start(two, Plain.class, "logging.level.root=off").close());
    assertTrue(error.getMessage().matches(".*Plain.take: .*reports.*must be @Primary.*"), error.getMessage());
    error = assertThrows(IllegalStateException.class, () -> start(Map.of(), Plain.class, "logging.level.root=off",
        "spring.autoconfigure.exclude=" + DataSourceAutoConfiguration.class.getName()).close());
    assertTrue(error.getMessage().contains("has no DataSource"), error.getMessage());
    String log = Log.of(() -> start(two, Plain.class, "rdq.worker.auto-startup=false", "logging.level.root=warn").close());
    assertTrue(log.contains("rdq is off: of the data sources"), log);
  }

  @Test
  void aHandlerThatCannotBeFoundOrKeptIsNamedInTheLog() throws Throwable {
    String log = Log.of(() -> {
      try (var context = start(Hidden.class, "logging.level.root=warn")) {
        context.getBean("late");
      }
    });
    assertTrue(log.contains("Plain.take: its bean is not a singleton") && log.contains("Plain.take: its bean is lazy"), log);
  }

  @Test
  void aSubmitInTheTransactionOfAnotherDataSourceIsStored() {
    var manual = pool("manual");
    manual.setAutoCommit(false);
    try (manual; var context = start(manual, Application.class)) {
      var other = new JdbcTransactionManager(pool);
      context.getAutowireCapableBeanFactory().initializeBean(other, "other");
      new TransactionTemplate(other).executeWithoutResult(status -> {
        context.getBean(JdbcTemplate.class).execute("select");
        context.getBean(Rdq.class).submit(charge.with(new Charge(1)));
      });
      assertEquals(1, tasks().size());
    }
  }

  @Test
  void aTransactionalHandlerOutlastsARenewalUnderRepeatableReadAndIsMeasured() throws Exception {
    var strict = pool("strict");
    strict.setTransactionIsolation("TRANSACTION_REPEATABLE_READ");
    try (strict; var context = start(strict, Shop.class)) {
      awaitOutcomes(submit(77), "SUCCEEDED");
      var health = context.getBean("rdqHealthIndicator", HealthIndicator.class);
      assertEquals("UP", health.health().getStatus().getCode());
      context.getBean(RdqWorker.class).stop();
      assertEquals("DOWN", health.health().getStatus().getCode());
      var meters = context.getBean(SimpleMeterRegistry.class);
      assertEquals(1, meters.get("rdq.attempts").tags("queue", queue, "outcome", "SUCCEEDED").counter().count());
      assertEquals(1, meters.get("rdq.attempt.duration").timer().count());
    }
  }

  @Test
  void aMethodThatCannotBeAHandlerStopsTheStart() {
    var error = assertThrows(IllegalStateException.class, () -> start(Wrong.class, "logging.level.root=off").close());
    assertTrue(error.getMessage().contains("Wrong.all"), error.getMessage());
    error = assertThrows(IllegalStateException.class, () -> start(Hasty.class, "logging.level.root=off").close());
    assertTrue(error.getMessage().contains("Hasty.later"), error.getMessage());
  }

  @EnableAutoConfiguration
  static class Application {}

  static class Plain {
    @RdqHandler(queue = "${queue}.new", name = "take")
    void take(byte[] payload) {}
  }

  static class Careful {
    final CountDownLatch written = new CountDownLatch(1);

    @Autowired
    private JdbcTemplate db;
    @Value("insert into ${ledger} values (1)")
    private String book;

    @RdqHandler(queue = "${queue}", name = "charge", transactional = true, backoffBase = "${delay}")
    void charge(Charge charge, TaskContext context) throws Exception {
      db.update(book);
      written.countDown();
      waitUntil(context::isCancelled);
    }
  }

  static class Hidden {
    @Bean
    @Scope("prototype")
    Plain each() {
      return new Plain();
    }

    @Bean
    @Lazy
    Object late() {
      return new Plain();
    }
  }

  /** Has a client of its own, and submits while it starts. Its initializer stands where Flyway's would. */
  static class Early extends Plain {
    @Bean
    static DataSourceScriptDatabaseInitializer scripts(DataSource source, @Value("${queue}.new") String created) {
      return new DataSourceScriptDatabaseInitializer(source, new DatabaseInitializationSettings()) {
        @Override
        public boolean initializeDatabase() {
          assertEquals(List.of(), new JdbcTemplate(source).queryForList("select from rdq.queue where queue = ?", created));
          return true;
        }
      };
    }

    @Bean
    static Rdq own(DataSource source) {
      return Rdq.create(source, CODEC);
    }

    @Bean
    @Lazy(false)
    static UUID submitted(Rdq rdq, @Value("${queue}.new") String created) {
      return rdq.submit(TaskType.ofBytes(created, "take").with(new byte[0])).id();
    }
  }

  static class Wrong {
    @RdqHandler(queue = "${queue}", name = "all")
    void all(List<Charge> charges) {}
  }

  static class Hasty {
    @Async
    @RdqHandler(queue = "${queue}", name = "later")
    void later(Charge charge) {}
  }

  static class Shop {
    private static final List<String> TRACES = new CopyOnWriteArrayList<>();

    @Autowired
    private Rdq rdq;
    @Autowired
    private JdbcTemplate db;
    @Autowired
    private PlatformTransactionManager manager;
    @Value("insert into ${ledger} values (?)")
    private String book;

    @Bean
    static RdqTracing tracing() {
      return headers -> headers.put("traceparent", "00-trace");
    }

    @Bean
    static SimpleMeterRegistry meters() {
      return new SimpleMeterRegistry();
    }

    @Bean
    static Middleware middleware() {
      TRACES.clear();
      return (task, context, next) -> {
        TRACES.add(task.headers().get("traceparent"));
        next.run();
      };
    }

    List<String> traces() {
      return TRACES;
    }

    @Transactional
    void order(TaskType<Charge> type, int order) {
      rdq.submit(type.with(new Charge(order)));
      if (order < 0) {
        rdq.submitAll(List.of(type.with(new Charge(order))));
        throw new IllegalStateException("no such order");
      }
    }

    @RdqHandler(queue = "${queue}", name = "charge", transactional = true)
    void charge(TaskContext context, Task<Charge> task) throws IOException {
      db.update(book, task.payload().order());
      if (task.payload().order() == 13) {
        throw new IOException("after the write");
      } else if (task.payload().order() == 50) {
        var nested = new TransactionTemplate(manager);
        nested.setPropagationBehavior(TransactionTemplate.PROPAGATION_NESTED);
        nested.setIsolationLevel(TransactionTemplate.ISOLATION_SERIALIZABLE);
        assertThrows(DuplicateKeyException.class, () -> nested.executeWithoutResult(status -> {
          db.update(book, 51);
          db.update(book, 50);
        }));
        nested.executeWithoutResult(status -> db.update(book, 52));
      } else if (task.payload().order() == 77) {
        String renew = "update rdq.lease set expires_at = expires_at + '1 s' where task_id = ?";
        CompletableFuture.runAsync(() -> db.update(renew, task.id())).join();
      } else if (task.payload().order() == 99) {
        CompletableFuture.runAsync(() -> db.queryForList("select rdq.cancel(?)", task.id())).join();
      }
    }

    @Transactional
    @RdqHandler(queue = "${queue}", name = "raw")
    void raw(byte[] payload) {
      assertTrue(TransactionSynchronizationManager.isActualTransactionActive());
      db.update(book, payload[0]);
    }
  }
}
