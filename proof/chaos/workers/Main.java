import static java.nio.charset.StandardCharsets.UTF_8;

import com.zaxxer.hikari.HikariDataSource;
import java.io.FileOutputStream;
import java.io.IOException;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import rdq.JsonCodec;
import rdq.PermanentException;
import rdq.TaskType;
import rdq.TransientException;
import rdq.worker.Task;
import rdq.worker.TaskContext;
import rdq.worker.Worker;

/** The handler of __init__.py, on the Java SDK. */
public class Main {
  static final String NAME = System.getenv("RDQ_NAME");
  static FileOutputStream history;

  static void record(String op, Task<?> task, String outcome) throws IOException {
    long now = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    history.write("""
        {"op":"%s","client":"%s","task":"%s","attempt":%s,"end":%s,"outcome":"%s"}
        """.formatted(op, NAME, task.id(), task.attemptNo(), now, outcome).getBytes(UTF_8));
  }

  static void work(Task<byte[]> task, TaskContext context) throws Exception {
    record("begin", task, "");
    String[] plan = new String(task.payload(), UTF_8).split(",", -1);
    Thread.sleep(Long.parseLong(plan[0]));
    boolean fails = task.attemptNo() <= plan[1].length();
    record("end", task, fails ? "FAILED" : "SUCCEEDED");
    if (fails) {
      throw plan[1].charAt(task.attemptNo() - 1) == 'p'
          ? new PermanentException("as planned")
          : new TransientException("as planned");
    }
  }

  public static void main(String[] args) throws IOException {
    history = new FileOutputStream(System.getenv("HISTORY"), true);
    var database = new HikariDataSource();
    database.setJdbcUrl("jdbc:postgresql://127.0.0.1:" + System.getenv("PGPORT") + "/postgres?user=postgres");
    var worker = Worker.builder(database, JsonCodec.of(value -> null, (json, type) -> null));
    for (String queue : System.getenv("RDQ_QUEUES").split(" ")) {
      worker.handle(TaskType.ofBytes(queue, "work"), Main::work);
    }
    worker.name(NAME).concurrency(Integer.parseInt(System.getenv("RDQ_CONCURRENCY"))).build().start();
  }
}
