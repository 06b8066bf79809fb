import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.postgresql.ds.PGSimpleDataSource;
import rdq.HttpStatusException;
import rdq.JsonCodec;
import rdq.PermanentException;
import rdq.TaskType;
import rdq.TransientException;
import rdq.worker.Task;
import rdq.worker.TaskContext;
import rdq.worker.Worker;

/** The worker that certify-worker tests. */
public class Certified {
  static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

  static class CardExpired extends Exception {
    CardExpired(Exception cause) {
      super(cause);
    }
  }

  static Exception errorOf(String body, Exception cause) {
    String[] words = body.split(" ");
    if (words.length == 3 && words[1].equals("from")) {
      return errorOf(words[0], errorOf(words[2], null));
    } else if (words.length == 3 && words[1].equals("and")) {
      Exception first = errorOf(words[0], null);
      first.addSuppressed(errorOf(words[2], null));
      return first;
    }
    return switch (body) {
      case "transient" -> new TransientException(body, cause);
      case "permanent" -> new PermanentException(body, cause);
      case "later" -> new TransientException(body).retryAfter(Duration.ofHours(1));
      case "retry-after" -> new TransientException(body).retryAfter(Duration.ofHours(1)).holdLane();
      case "expired" -> new CardExpired(cause);
      default -> new IllegalStateException(body, cause);
    };
  }

  static void fetch(Task<byte[]> task, TaskContext context) throws Exception {
    var request = HttpRequest.newBuilder(URI.create(new String(task.payload(), UTF_8))).build();
    var response = HTTP.send(request, HttpResponse.BodyHandlers.ofString());
    if (response.statusCode() >= 300) {
      throw new HttpStatusException(response.statusCode(), response.headers().map(), response.body());
    }
    switch (response.body()) {
      case "ok" -> {}
      case "block" -> new CompletableFuture<>().completeOnTimeout(null, 12, TimeUnit.SECONDS).join();
      case "lane" -> throw new IllegalStateException(task.lane().orElse("none"));
      default -> throw errorOf(response.body(), null);
    }
  }

  public static void main(String[] args) throws InterruptedException {
    var env = System.getenv();
    var database = new PGSimpleDataSource();
    database.setUrl("jdbc:postgresql://%s:%s/%s".formatted(env.get("PGHOST"), env.get("PGPORT"), env.get("PGDATABASE")));
    database.setUser(env.get("PGUSER"));
    database.setPassword(env.get("PGPASSWORD"));
    database.setSslMode(env.get("PGSSLMODE"));
    // Its payloads are bytes, and loading a JSON library would slow each of its many starts.
    var worker = Worker.builder(database, JsonCodec.of(value -> null, (json, type) -> null))
        .handle(TaskType.ofBytes(env.get("RDQ_QUEUES"), "fetch"), Certified::fetch)
        .pollInterval(Duration.ofSeconds(Long.parseLong(env.get("RDQ_POLL_INTERVAL"))))
        .grace(Duration.ofMinutes(10))
        .registerShutdownHook()
        .build();
    if (env.containsKey("RDQ_UNTIL_IDLE")) {
      worker.runUntilIdle();
    } else {
      worker.start();
    }
  }
}
