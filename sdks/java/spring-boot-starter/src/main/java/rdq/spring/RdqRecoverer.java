package rdq.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.utils.Bytes;
import org.springframework.core.log.LogAccessor;
import org.springframework.kafka.listener.ConsumerRecordRecoverer;
import org.springframework.kafka.support.KafkaUtils;
import org.springframework.kafka.support.serializer.DeserializationException;
import org.springframework.kafka.support.serializer.SerializationUtils;
import rdq.NewTask;
import rdq.Rdq;
import rdq.RdqException;
import rdq.TaskType;
import rdq.internal.Json;
import rdq.internal.Names;

/**
 * Hands a Kafka record whose listener has failed over to rdq, in place of a retry topic. The listener moves on, and the
 * task's handler retries the work. If the task cannot be stored, this throws, and Kafka delivers the record again.
 *
 * <pre>{@code
 * new DefaultErrorHandler(new RdqRecoverer(rdq, CHARGE), new FixedBackOff(0, 0))
 * }</pre>
 *
 * <p>The task's id comes from the consumer group and the record, so a redelivery makes no second task. Its payload is the
 * value: bytes and strings as they are, also those that an {@code ErrorHandlingDeserializer} has refused, and other
 * objects as JSON. A tombstone has an empty payload and the header {@code kafka.tombstone}.
 *
 * <p>The task's headers are {@code kafka.topic}, {@code .partition}, {@code .offset}, {@code .timestamp}, {@code .group}
 * and {@code .key}, and the last value of each header of the record. A binary value is {@code base64:} and its encoding,
 * and a name that begins with {@code rdq.} or {@code kafka.} gets the prefix {@code kafka.header.}. What does not fit
 * into 12 KiB is left out, and counted in {@code kafka.headers_dropped}.
 */
public final class RdqRecoverer implements ConsumerRecordRecoverer {
  private static final LogAccessor LOG = new LogAccessor(RdqRecoverer.class);
  /** Of the 16 KiB that rdq accepts, the rest is for a trace context. */
  private static final int HEADER_BYTES = 12 * 1024;

  private final Rdq rdq;
  private final Function<ConsumerRecord<?, ?>, TaskType<?>> router;

  /** Makes every failed record a task of this type. */
  public RdqRecoverer(Rdq rdq, TaskType<?> type) {
    this(rdq, record -> type);
    Names.check("queue", Objects.requireNonNull(type, "type").queue());
    Names.check("handler", type.handler());
  }

  /** Lets a function choose the type of each record, for example by its topic. */
  public RdqRecoverer(Rdq rdq, Function<ConsumerRecord<?, ?>, TaskType<?>> router) {
    this.rdq = Objects.requireNonNull(rdq, "rdq");
    this.router = Objects.requireNonNull(router, "router");
  }

  @Override
  public void accept(ConsumerRecord<?, ?> record, Exception error) {
    TaskType<?> type = router.apply(record);
    String group = Objects.toString(KafkaUtils.getConsumerGroupId(), "");
    Object value = orRefused(record.value(), record, KafkaUtils.VALUE_DESERIALIZER_EXCEPTION_HEADER);
    Optional<byte[]> exact = value == null ? Optional.of(new byte[0]) : exactly(value);
    // Offsets begin again in a new topic of the same name, so the time and the bytes count too. The JSON of an object
    // does not, because it may differ from one delivery to the next.
    String identity = String.join("\n", type.queue(), type.handler(), group, record.topic(),
        record.partition() + " " + record.offset() + " " + record.timestamp(),
        exact.map(bytes -> UUID.nameUUIDFromBytes(bytes).toString()).orElse(""));
    NewTask task = TaskType.ofBytes(type.queue(), type.handler())
        .with(exact.orElseGet(() -> rdq.codec().encode(value)))
        .id(UUID.nameUUIDFromBytes(identity.getBytes(UTF_8)))
        .contentType(value != null && (exact.isEmpty() || type.payloadType() != byte[].class) ? "application/json"
            : value instanceof String ? "text/plain; charset=utf-8" : "application/octet-stream");
    for (var header : headers(record, group, value == null).entrySet()) {
      task = task.header(header.getKey(), header.getValue());
    }
    try {
      rdq.handOver(task, error);
    } catch (RdqException e) {
      // Only an object that was encoded differently last time can have this id with another payload.
      if (e.reason() != RdqException.Reason.ID_REUSED) {
        throw e;
      }
    }
  }

  private Map<String, String> headers(ConsumerRecord<?, ?> record, String group, boolean tombstone) {
    var all = new LinkedHashMap<String, String>();
    all.put("kafka.topic", record.topic());
    all.put("kafka.partition", String.valueOf(record.partition()));
    all.put("kafka.offset", String.valueOf(record.offset()));
    all.put("kafka.timestamp", String.valueOf(record.timestamp()));
    all.put("kafka.group", Json.storable(group));
    if (tombstone) {
      all.put("kafka.tombstone", "true");
    }
    Object key = orRefused(record.key(), record, KafkaUtils.KEY_DESERIALIZER_EXCEPTION_HEADER);
    if (key != null) {
      all.put("kafka.key", text(exactly(key).orElseGet(() -> key.toString().getBytes(UTF_8))));
    }
    for (Header header : record.headers()) {
      String name = Json.storable(header.key());
      if (!name.startsWith(KafkaUtils.DESERIALIZER_EXCEPTION_HEADER_PREFIX)) {
        all.put(name.startsWith("rdq.") || name.startsWith("kafka.") ? "kafka.header." + name : name,
            header.value() == null ? "" : text(header.value()));
      }
    }
    return fitted(all);
  }

  private static Map<String, String> fitted(Map<String, String> all) {
    var kept = new LinkedHashMap<String, String>();
    int left = HEADER_BYTES;
    for (var header : all.entrySet()) {
      // PostgreSQL measures its own JSON, which has two spaces for a member where this has two braces, and a comma.
      int size = Json.write(Map.ofEntries(header)).getBytes(UTF_8).length + 1;
      if (size <= left) {
        kept.put(header.getKey(), header.getValue());
        left -= size;
      }
    }
    if (kept.size() < all.size()) {
      kept.put("kafka.headers_dropped", String.valueOf(all.size() - kept.size()));
    }
    return kept;
  }

  /** Returns a key or value, or the bytes that its deserializer has refused. */
  private static Object orRefused(Object part, ConsumerRecord<?, ?> record, String header) {
    DeserializationException refusal = SerializationUtils.getExceptionFromHeader(record, header, LOG);
    return refusal == null ? part : refusal.getData();
  }

  /** Returns the bytes that a key or value had in the topic, if its type has kept them. */
  private static Optional<byte[]> exactly(Object part) {
    if (part instanceof ByteBuffer buffer) {
      // The listener may have read it.
      var bytes = new byte[buffer.limit()];
      buffer.get(0, bytes);
      return Optional.of(bytes);
    }
    return Optional.ofNullable(part instanceof byte[] bytes ? bytes
        : part instanceof Bytes wrapped ? wrapped.get()
        : part instanceof String text ? text.getBytes(UTF_8) : null);
  }

  private static String text(byte[] bytes) {
    String text = Json.storable(new String(bytes, UTF_8));
    boolean plain = Arrays.equals(text.getBytes(UTF_8), bytes) && !text.startsWith("base64:");
    return plain ? text : "base64:" + Base64.getEncoder().encodeToString(bytes);
  }
}
