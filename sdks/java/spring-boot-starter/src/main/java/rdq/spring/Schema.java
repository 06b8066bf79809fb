package rdq.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import java.util.SortedMap;
import java.util.TreeMap;
import javax.sql.DataSource;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;
import rdq.JsonCodec;
import rdq.Rdq;
import rdq.RdqException;
import rdq.internal.Borrowed;
import rdq.internal.Sql;

/**
 * What {@code rdq.migrate} and {@code rdq.create-queues} ask for at the start.
 *
 * @param queues the settings of each queue as JSON, which only the database reads. They are sorted, so that processes that
 *     start together lock them in one order
 */
record Schema(boolean migrate, SortedMap<String, String> queues) {
  static Schema of(Environment environment) {
    Map<String, String> queues =
        Binder.get(environment).bind("rdq.create-queues", Bindable.mapOf(String.class, String.class)).orElse(Map.of());
    return new Schema(environment.getProperty("rdq.migrate", Boolean.class, false), new TreeMap<>(queues));
  }

  boolean isWanted() {
    return migrate || !queues.isEmpty();
  }

  void install(DataSource dataSource, JsonCodec codec) {
    if (migrate) {
      Rdq.create(dataSource, codec).migrate();
    }
    if (queues.isEmpty()) {
      return;
    }
    try (var borrowed = new Borrowed(dataSource.getConnection())) {
      borrowed.setAutoCommit(false);
      Connection connection = borrowed.connection();
      Sql.execute(connection, "set transaction isolation level read committed");
      // All exist before any is set up, because on_dead and on_event may name one of them.
      queues.keySet().forEach(queue -> create(connection, queue, ""));
      queues.forEach((queue, settings) -> create(connection, queue, settings));
      connection.commit();
    } catch (SQLException e) {
      throw new RdqException(e);
    }
  }

  private static void create(Connection connection, String queue, String settings) {
    try {
      String json = settings.isBlank() ? "{}" : settings;
      Sql.query(connection, row -> null, "select rdq.create_queue(?::text, ?::jsonb)", queue, json);
    } catch (SQLException e) {
      throw new IllegalStateException("cannot apply rdq.create-queues." + queue + ", which takes a queue's settings as one string"
          + " of JSON: " + new RdqException(e).getMessage(), e);
    }
  }
}
