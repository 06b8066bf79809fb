import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URI;
import java.time.Duration;
import org.postgresql.ds.PGSimpleDataSource;
import rdq.JsonCodec;
import rdq.PermanentException;
import rdq.TaskType;
import rdq.TransientException;
import rdq.worker.Task;
import rdq.worker.TaskContext;
import rdq.worker.Worker;

/** The worker that certify-worker tests. */
public class Certified {
  static void fetch(Task<byte[]> task, TaskContext context) throws Exception {
    try (var answer = URI.create(new String(task.payload(), UTF_8)).toURL().openStream()) {
      String body = new String(answer.readAllBytes(), UTF_8);
      switch (body) {
        case "ok" -> {}
        case "transient" -> throw new TransientException(body);
        case "permanent" -> throw new PermanentException(body);
        case "retry-after" -> throw new TransientException(body).retryAfter(Duration.ofHours(1)).holdLane();
        case "lane" -> throw new IllegalStateException(task.lane().orElse("none"));
        default -> throw new IllegalStateException(body);
      }
    }
  }

  public static void main(String[] args) {
    var env = System.getenv();
    var database = new PGSimpleDataSource();
    database.setUrl("jdbc:postgresql://%s:%s/%s".formatted(env.get("PGHOST"), env.get("PGPORT"), env.get("PGDATABASE")));
    database.setUser(env.get("PGUSER"));
    database.setPassword(env.get("PGPASSWORD"));
    database.setSslMode(env.get("PGSSLMODE"));
    // Its payloads are bytes, and loading a JSON library would slow each of its many starts.
    Worker.builder(database, JsonCodec.of(value -> null, (json, type) -> null))
        .handle(TaskType.ofBytes(env.get("RDQ_QUEUES"), "fetch"), Certified::fetch)
        .pollInterval(Duration.ofSeconds(Long.parseLong(env.get("RDQ_POLL_INTERVAL"))))
        .grace(Duration.ofMinutes(10))
        .registerShutdownHook()
        .build()
        .start();
  }
}
