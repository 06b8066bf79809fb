package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.zaxxer.hikari.HikariDataSource;
import jakarta.annotation.PreDestroy;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.jdbc.DataSourceBuilder;
import org.springframework.transaction.support.TransactionTemplate;
import rdq.HttpStatusException;
import rdq.JsonCodec;
import rdq.Rdq;
import rdq.TaskType;
import rdq.spring.RdqHandler;
import rdq.worker.Task;
import tools.jackson.databind.json.JsonMapper;

/** The contract's application in Spring Boot. See way.py for what it does, and program.py for its jobs. */
@SpringBootApplication
public class Checkout {
  private static final TaskType<Order> CHARGE = TaskType.of("payments", "charge", Order.class);
  private static final JsonMapper JSON = JsonMapper.shared();
  private static final HttpClient HTTP = HttpClient.newHttpClient();
  private static Job job;

  private final HikariDataSource own;
  private final Rdq guards;

  Checkout(DataSource dataSource, JsonCodec codec) throws SQLException {
    own = DataSourceBuilder.derivedFrom(dataSource).type(HikariDataSource.class).build();
    own.setDataSourceProperties(dataSource.unwrap(HikariDataSource.class).getDataSourceProperties());
    own.setMinimumIdle(0);
    own.setInitializationFailTimeout(-1); // or callers would start the pool one after another
    guards = Rdq.create(own, codec);
  }

  boolean pay(UUID id, Order order) throws InterruptedException {
    return guards.guard(CHARGE.with(order).id(id), () -> charge(id, order)).isEmpty();
  }

  @RdqHandler(queue = "payments", name = "charge")
  void retry(Task<Order> task) throws InterruptedException {
    pay(task.id(), task.payload());
  }

  @PreDestroy
  void close() {
    own.close();
  }

  private static void charge(UUID id, Order order) throws IOException, InterruptedException {
    var body = HttpRequest.BodyPublishers.ofByteArray(JSON.writeValueAsBytes(order));
    order.items.clear();
    var request = HttpRequest.newBuilder(job.partner()).header("Idempotency-Key", id.toString())
        .timeout(Duration.ofSeconds(job.timeout())).POST(body).build();
    var response = HTTP.send(request, HttpResponse.BodyHandlers.ofString());
    if (response.statusCode() >= 400) {
      throw new HttpStatusException(response.statusCode(), response.headers().map(), response.body());
    }
  }

  private String serve(Order order) {
    try {
      return pay(UUID.randomUUID(), job.isNextRelease() ? JSON.convertValue(order, NextOrder.class) : order) ? "done" : "stored";
    } catch (InterruptedException | RuntimeException e) {
      return e.toString();
    }
  }

  private List<String> serveAll(TransactionTemplate transaction) {
    var requests = job.orders().stream()
        .map(order -> inThread(() -> job.holdsConnections() ? transaction.execute(status -> serve(order)) : serve(order)))
        .toList();
    return requests.stream().map(CompletableFuture::join).toList();
  }

  private static CompletableFuture<String> inThread(Supplier<String> request) {
    return CompletableFuture.supplyAsync(request, work -> new Thread(work).start());
  }

  /** Runs the jobs of the standard input. */
  public static void main(String[] args) throws IOException {
    // The standard output is for answers.
    var output = System.out;
    System.setOut(System.err);
    var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      job = JSON.readValue(line, Job.class);
      boolean works = job.orders() == null;
      List<String> answers = List.of();
      try (var spring = SpringApplication.run(Checkout.class,
          "--spring.datasource.url=" + job.database(), "--rdq.worker.auto-startup=" + works)) {
        if (works) {
          input.readLine();
        } else {
          answers = spring.getBean(Checkout.class).serveAll(spring.getBean(TransactionTemplate.class));
        }
      }
      output.println(JSON.writeValueAsString(answers));
    }
  }

  record Job(String database, URI partner, int timeout, boolean isNextRelease, boolean holdsConnections, List<Order> orders) {}

  static class Order {
    public int order;
    public List<String> items;
  }

  /** Only callers have it. The handler stays that of the first release. */
  static class NextOrder extends Order {
    public String currency = "EUR";
  }
}
