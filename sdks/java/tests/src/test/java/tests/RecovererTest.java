package tests;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.apache.kafka.common.utils.Bytes;
import org.junit.jupiter.api.Test;
import org.springframework.kafka.listener.ListenerExecutionFailedException;
import org.springframework.kafka.support.KafkaUtils;
import org.springframework.kafka.support.serializer.ErrorHandlingDeserializer;
import rdq.Envelope;
import rdq.RdqException;
import rdq.spring.RdqRecoverer;

/** Records as a listener container passes them. tests/sdks/test_java.py of the repository has a real broker. */
class RecovererTest extends DatabaseTest {
  private final Exception error = new ListenerExecutionFailedException("Listener failed", new IOException("no answer"));
  private final RdqRecoverer recoverer = new RdqRecoverer(rdq, raw);

  private static ConsumerRecord<Object, Object> at(long offset, Object value) {
    return new ConsumerRecord<>("orders", 3, offset, "key", value);
  }

  private Envelope recover(ConsumerRecord<?, ?> record) {
    recoverer.accept(record, error);
    return rdq.envelope(tasks().get(tasks().size() - 1));
  }

  @Test
  void aRedeliveryMakesNoSecondTaskButAnotherGroupOrRecordDoes() {
    Envelope task = recover(at(7, "a"));
    recover(at(7, "a"));
    assertEquals(List.of(task.id()), tasks());
    assertEquals(List.of("FAILED"), outcomes(task.id()));
    assertEquals(Optional.of("java.io.IOException"), firstAttempt(task.id()).errorType());

    recover(at(8, "a"));
    recover(at(7, "the same offset of a new topic"));
    KafkaUtils.setConsumerGroupId("other");
    try {
      assertEquals("other", recover(at(7, "a")).headers().get("kafka.group"));
    } finally {
      KafkaUtils.clearConsumerGroupId();
    }
    assertEquals(4, tasks().size());
  }

  @Test
  void anObjectThatIsEncodedDifferentlyNextTimeIsStillOneTask() {
    Envelope task = recover(at(1, new Charge(1)));
    recover(at(1, new Charge(2)));
    assertEquals(List.of(task.id()), tasks());
    assertEquals("{\"order\":1}", new String(task.payload().orElseThrow(), UTF_8));
    assertEquals("application/json", task.contentType());
  }

  @Test
  void valuesKeepTheirBytesAlsoWhenTheDeserializerRefusesThem() {
    byte[] bytes = {0, -1, 2};
    ConsumerRecord<Object, Object> refused = at(1, null);
    try (var deserializer = new ErrorHandlingDeserializer<>(new IntegerDeserializer())) {
      assertNull(deserializer.deserialize("orders", refused.headers(), bytes));
    }
    for (var record : List.of(refused, at(2, bytes), at(3, Bytes.wrap(bytes)), at(4, ByteBuffer.wrap(bytes).position(2)))) {
      Envelope task = recover(record);
      assertArrayEquals(bytes, task.payload().orElseThrow());
      assertEquals(Set.of("kafka.topic", "kafka.partition", "kafka.offset", "kafka.timestamp", "kafka.group", "kafka.key"),
          task.headers().keySet());
    }
    assertEquals("true", recover(at(5, null)).headers().get("kafka.tombstone"));
  }

  @Test
  void noHeaderIsAnObstacle() {
    ConsumerRecord<Object, Object> record = at(1, "a");
    record.headers().add("huge", new byte[1 << 20]).add("binary", new byte[] {0, -1}).add("null", null).add("a\0b", new byte[0])
        .add("rdq.own", "x".getBytes(UTF_8)).add("kafka.offset", "9".getBytes(UTF_8))
        .add("twice", "1".getBytes(UTF_8)).add("twice", "ë".getBytes(UTF_8))
        .add(KafkaUtils.VALUE_DESERIALIZER_EXCEPTION_HEADER, "of another program".getBytes(UTF_8));
    IntStream.range(0, 5000).forEach(i -> record.headers().add(String.valueOf(i), i % 2 == 0 ? new byte[] {1, '"'} : null));
    Map<String, String> headers = recover(record).headers();
    Map.of("binary", "base64:AP8=", "null", "", "a\ufffdb", "", "kafka.header.rdq.own", "x", "kafka.header.kafka.offset", "9",
        "kafka.offset", "1", "kafka.key", "key", "twice", "ë").forEach((name, value) -> assertEquals(value, headers.get(name)));
    assertEquals(6 + 7 + 5000, headers.size() - 1 + Integer.parseInt(headers.get("kafka.headers_dropped")));
  }

  @Test
  void aRecordThatCannotBeStoredIsNotSkipped() {
    var refusal = assertThrows(RdqException.class, () -> recoverer.accept(at(1, new byte[2 << 20]), error));
    assertEquals(RdqException.Reason.PAYLOAD_TOO_LARGE, refusal.reason());
  }
}
