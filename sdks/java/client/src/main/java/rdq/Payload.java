package rdq;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import java.util.stream.Stream;

/**
 * A payload as it was when {@link TaskType#with} got it, whatever a call does to the object afterwards.
 *
 * <p>Only a codec can copy any object, and a task does not know which client will submit it. So the object is encoded with
 * each codec of this process's clients, which is usually one. Any other codec encodes it at the submit.
 */
final class Payload {
  /** This bounds the cost in a process that keeps making codecs. */
  private static final int MOST_CODECS = 4;
  private static volatile List<JsonCodec> codecs = List.of();

  private final Object value;
  private final boolean raw;
  private final Map<JsonCodec, Supplier<byte[]>> encoded = new HashMap<>();

  Payload(Object value, boolean raw) {
    this.value = raw ? ((byte[]) value).clone() : value;
    this.raw = raw;
    if (!raw) {
      codecs.forEach(codec -> encoded.put(codec, encode(codec, value)));
    }
  }

  /** Notes the codec of a new client. */
  static synchronized void register(JsonCodec codec) {
    codecs = Stream.concat(Stream.of(codec), codecs.stream()).distinct().limit(MOST_CODECS).toList();
  }

  byte[] bytes(JsonCodec codec) {
    return raw ? (byte[]) value : encoded.getOrDefault(codec, () -> codec.encode(value)).get();
  }

  /** A codec's refusal matters only if its own client submits the task. */
  private static Supplier<byte[]> encode(JsonCodec codec, Object value) {
    try {
      byte[] json = codec.encode(value);
      return () -> json;
    } catch (IllegalArgumentException | StackOverflowError e) {
      return () -> {
        throw e;
      };
    }
  }
}
