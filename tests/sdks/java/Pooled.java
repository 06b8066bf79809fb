import java.time.Duration;
import org.postgresql.ds.PGSimpleDataSource;
import rdq.JsonCodec;
import rdq.TaskType;
import rdq.worker.Worker;

/** A worker whose transactional handler connects to the first URL, and whose own connections go to the second. */
public class Pooled {
  public static void main(String[] args) throws InterruptedException {
    var pooled = new PGSimpleDataSource();
    pooled.setUrl(args[0]);
    var direct = new PGSimpleDataSource();
    direct.setUrl(args[1]);
    Worker.builder(pooled, JsonCodec.of(value -> null, (json, type) -> null))
        .connections(direct)
        .timeout(Duration.ofSeconds(4))
        .handleInTransaction(TaskType.ofBytes("payments", "book"), (task, context, connection) -> {})
        .build()
        .runUntilIdle();
  }
}
