import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import org.postgresql.ds.PGSimpleDataSource;
import rdq.HttpStatusException;
import rdq.JsonCodec;
import rdq.TaskType;
import rdq.worker.Task;
import rdq.worker.TaskContext;
import rdq.worker.Worker;

/** The Java worker in test_fleet.py. */
public class Main {
  static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

  static void call(Task<byte[]> task, TaskContext context) throws Exception {
    int checkpoint = context.loadCheckpoint(Integer.class).orElse(0);
    context.saveCheckpoint(checkpoint + 1);
    var url = URI.create(new String(task.payload(), UTF_8) + "?" + checkpoint);
    var response = HTTP.send(HttpRequest.newBuilder(url).build(), HttpResponse.BodyHandlers.ofString());
    if (response.statusCode() != 200) {
      throw new HttpStatusException(response.statusCode(), response.headers().map(), response.body());
    }
  }

  public static void main(String[] args) {
    var database = new PGSimpleDataSource();
    database.setUrl(args[0]);
    var integers = JsonCodec.of(
        value -> value.toString().getBytes(UTF_8), (json, _) -> Integer.valueOf(new String(json, UTF_8)));
    Worker.builder(database, integers)
        .handle(TaskType.ofBytes("java", "call"), Main::call)
        .registerShutdownHook()
        .build()
        .start();
  }
}
