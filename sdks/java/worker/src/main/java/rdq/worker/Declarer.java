package rdq.worker;

import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.SQLWarning;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.postgresql.util.PSQLWarning;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import rdq.internal.Json;

/**
 * Tells the database the policies of a worker's code, once for each queue. If it did so again after an outage, an old process
 * could undo a newer one's. They outlast a drop of their queue. Only the exchanger uses it.
 */
final class Declarer {
  private static final Logger LOG = LoggerFactory.getLogger(Worker.class);
  /** One statement, so that a wrong value leaves all queues as they were. It has one row, through which the notices are read. */
  private static final String DECLARE = """
      select array(
        select array[d.queue, d.handler, d.policy::text, d.remedy]
        from (select * from jsonb_each(?::jsonb) order by key collate "C") q
        cross join rdq.declare_policies(array[q.key], q.value) d
      )""";
  /** The SQLSTATEs of a call that has met another transaction's lock. */
  private static final String LOCKED = "RD010|55P03|40P01";

  private final Session session;
  private final Settings settings;
  private final Set<String> pending;

  Declarer(Session session, Settings settings) {
    this.session = session;
    this.settings = settings;
    pending = new HashSet<>(List.of(settings.queues()));
  }

  /** Declares at the start, so that a refusal ends it. After a lock, the queues are still due. */
  void check() throws SQLException {
    try {
      declare(Set.copyOf(pending));
    } catch (SQLException e) {
      if (!String.valueOf(e.getSQLState()).matches(LOCKED)) {
        throw e;
      }
    }
  }

  /** Tells whether any of these queues has yet to get its policies. */
  boolean isDue(Set<String> queues) {
    return !Collections.disjoint(pending, queues);
  }

  /** Declares the policies of those of these queues that are due. */
  void declare(Set<String> queues) throws SQLException {
    var policies = new HashMap<String, Map<String, Object>>();
    for (Settings.Route route : settings.bodies().keySet()) {
      if (pending.contains(route.queue()) && queues.contains(route.queue())) {
        policies.computeIfAbsent(route.queue(), queue -> new HashMap<>())
            .put(route.handler(), settings.policies().getOrDefault(route, Map.of()));
      }
    }
    session.query(Declarer::log, DECLARE, Json.write(policies));
    pending.removeAll(queues);
  }

  private static Void log(ResultSet row) throws SQLException {
    for (SQLWarning notice = row.getStatement().getWarnings(); notice != null; notice = notice.getNextWarning()) {
      String hint = notice instanceof PSQLWarning known ? known.getServerErrorMessage().getHint() : null;
      LOG.warn("{}{}", notice.getMessage(), hint == null ? "" : ". " + hint);
    }
    for (Object lacking : (Object[]) row.getArray(1).getArray()) {
      LOG.warn("The database keeps a ban on repeats for {}/{} that this code lacks: {}. To remove it: {}", (Object[]) lacking);
    }
    return null;
  }
}
