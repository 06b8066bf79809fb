import java.net.ConnectException;
import java.util.HexFormat;
import java.util.concurrent.ExecutionException;
import org.postgresql.ds.PGSimpleDataSource;
import rdq.JsonCodec;
import rdq.PermanentException;
import rdq.TaskType;
import rdq.TransientException;
import rdq.worker.Worker;
import tools.jackson.databind.json.JsonMapper;

/** Prints the payload of each attempt, and fails it: first for now, then for good. */
public class Fail {
  public static void main(String[] args) throws Exception {
    var database = new PGSimpleDataSource();
    database.setUrl(args[0]);
    var mapper = new JsonMapper();
    Worker.builder(database, JsonCodec.of(mapper::writeValueAsBytes, mapper::readValue))
        .name("java")
        .handle(TaskType.ofBytes("payments", "charge"), (task, context) -> {
          System.out.println(HexFormat.of().formatHex(task.payload()));
          if (task.attemptNo() == 1) {
            throw new TransientException("no bank", new ExecutionException(new ConnectException("refused")));
          }
          throw new PermanentException("no charge", new ExecutionException(new NumberFormatException("no amount")));
        })
        .build()
        .runUntilIdle();
  }
}
