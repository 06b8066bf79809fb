package rdq.internal;

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import rdq.JsonCodec;
import rdq.TaskType;

/**
 * A task whose handler runs in this process. A handler often calls the same guarded code as the application. If the
 * guard swallowed the error there, the task would succeed although its work has failed.
 *
 * @param id the id
 * @param queue the queue
 * @param handler the name of the handler
 * @param lane the lane, or null
 * @param payload the payload
 * @param redriven whether a redrive may have moved the task
 * @param handedBy the value of {@link #HANDED_BY}, or the empty string
 */
public record Running(UUID id, String queue, String handler, String lane, byte[] payload, boolean redriven, String handedBy) {
  /**
   * The header that lists each queue/handler whose guard has led to a task. No guard hands work back to one of them, or
   * a payload that changes with each call would go round for ever.
   */
  public static final String HANDED_BY = "rdq-handed-by";

  /** The thread of a pool may work for any of these. */
  private static final Map<Object, Running> ALL = new ConcurrentHashMap<>();
  private static final ThreadLocal<Object> KEY = new InheritableThreadLocal<>();

  /** A call of a handler, with its middleware. */
  @FunctionalInterface
  public interface Call {
    /** Makes the call, and throws if it fails. */
    void run() throws Exception;
  }

  /** Calls the task's handler. */
  public void during(Call call) throws Exception {
    var key = new Object();
    ALL.put(key, this);
    KEY.set(key);
    try {
      call.run();
    } finally {
      KEY.remove();
      ALL.remove(key);
    }
  }

  /** Tells whether a task runs here. The id may be null. */
  public static boolean has(UUID id) {
    return ALL.values().stream().anyMatch(task -> task.id.equals(id));
  }

  /** Returns the {@link #HANDED_BY} of a task that this thread hands over. */
  public static Optional<String> lineage() {
    return current().map(task -> (task.handedBy + " " + task.queue + "/" + task.handler).strip());
  }

  /** Tells whether a failure of this work is that of an attempt in this process. The id and the lane may be null. */
  public static boolean owns(TaskType<?> type, UUID id, String lane, byte[] payload, JsonCodec codec) {
    String route = type.queue() + "/" + type.handler();
    return has(id)
        || current().filter(task -> List.of(task.handedBy.split(" ")).contains(route)).isPresent()
        || ALL.values().stream().anyMatch(task -> task.handler.equals(type.handler())
            && (task.redriven || task.queue.equals(type.queue()) && (lane == null || lane.equals(task.lane)))
            && task.hasPayload(payload, codec));
  }

  private static Optional<Running> current() {
    return Optional.ofNullable(KEY.get()).map(ALL::get);
  }

  private boolean hasPayload(byte[] other, JsonCodec codec) {
    try {
      return Arrays.equals(payload, other) || codec.decode(payload, Object.class).equals(codec.decode(other, Object.class));
    } catch (IllegalArgumentException e) {
      return false;
    }
  }
}
