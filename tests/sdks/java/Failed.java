import java.util.List;
import org.postgresql.ds.PGSimpleDataSource;
import rdq.JsonCodec;
import rdq.Rdq;
import rdq.TaskType;

/** Stores a failed call by a guard, a submit and a batch, each on a new data source. */
public class Failed {
  public static void main(String[] args) throws InterruptedException {
    var task = TaskType.ofBytes("payments", "charge").with(new byte[0]);
    var down = new IllegalStateException("down");
    open(args[0]).guard(task, () -> {
      throw down;
    });
    open(args[0]).submit(task.error(down));
    open(args[0]).submitAll(List.of(task.error(down)));
  }

  private static Rdq open(String url) {
    var source = new PGSimpleDataSource();
    source.setUrl(url + "&prepareThreshold=0");
    return Rdq.create(source, JsonCodec.of(value -> null, (json, type) -> null));
  }
}
