package rdq;

import java.util.Map;
import java.util.Objects;

/**
 * A kind of task, which producers and workers share as a constant.
 *
 * @param <T> the type of the payload
 * @param queue the queue, which must exist
 * @param handler the name of the handler, the same in every language
 * @param payloadType {@code byte[].class} for raw bytes; any other class travels as JSON
 */
public record TaskType<T>(String queue, String handler, Class<T> payloadType) {
  /** Refuses nulls and primitive types. The database checks the names. */
  public TaskType {
    Objects.requireNonNull(queue, "queue");
    Objects.requireNonNull(handler, "handler");
    if (payloadType.isPrimitive()) {
      throw new IllegalArgumentException("a payload cannot be a primitive " + payloadType + "; use its wrapper class");
    }
  }

  /** Returns a type whose payloads are JSON. To send a generic type such as a list, wrap it in a record. */
  public static <T> TaskType<T> of(String queue, String handler, Class<T> payloadType) {
    return new TaskType<>(queue, handler, payloadType);
  }

  /** Returns a type whose payloads are bytes, which rdq keeps exactly. */
  public static TaskType<byte[]> ofBytes(String queue, String handler) {
    return of(queue, handler, byte[].class);
  }

  /**
   * Returns a task of this type, to give options to and to submit. It has the payload as it is now, so make it before a call
   * that may change the payload. Create the {@link Rdq} first, because JSON can be written only once its codec is known.
   */
  public NewTask with(T payload) {
    Objects.requireNonNull(payload, "payload");
    return new NewTask(this, new Payload(payload, payloadType == byte[].class), Map.of(), Map.of());
  }
}
