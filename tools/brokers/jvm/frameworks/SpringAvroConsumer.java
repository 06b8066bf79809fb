import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.util.Map;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.util.backoff.FixedBackOff;

/**
 * A consumer that reads Avro into a schema of its own and always fails, so that its dead letters have that schema.
 * Its system properties are brokers, topic, group, schema.ID for each schema, and reader, the id of its own.
 *
 * <p>Confluent's serializers are not on Maven Central, so it reads and writes their wire format with Apache Avro.
 */
@Configuration(proxyBeanMethods = false)
@EnableKafka
public class SpringAvroConsumer {
  private static final int READER = Integer.getInteger("reader");
  // A zero, and the id of the schema.
  private static final int FRAME_BYTES = 5;

  public static void main(String[] arguments) {
    new AnnotationConfigApplicationContext(SpringAvroConsumer.class);
  }

  @KafkaListener(topics = "${topic}", groupId = "${group}")
  public void charge(GenericRecord order) {
    throw new IllegalStateException("no rate for " + order.get("currency"));
  }

  @Bean
  ConcurrentKafkaListenerContainerFactory<String, GenericRecord> kafkaListenerContainerFactory() {
    String brokers = System.getProperty("brokers");
    var producers = new DefaultKafkaProducerFactory<String, GenericRecord>(
        Map.of("bootstrap.servers", brokers), new StringSerializer(), SpringAvroConsumer::serialize);
    var recoverer = new DeadLetterPublishingRecoverer(new KafkaTemplate<>(producers));
    var factory = new ConcurrentKafkaListenerContainerFactory<String, GenericRecord>();
    factory.setConsumerFactory(new DefaultKafkaConsumerFactory<String, GenericRecord>(
        Map.of("bootstrap.servers", brokers, "auto.offset.reset", "earliest"),
        new StringDeserializer(), SpringAvroConsumer::deserialize));
    factory.setCommonErrorHandler(new DefaultErrorHandler(recoverer, new FixedBackOff(0, 0)));
    return factory;
  }

  private static GenericRecord deserialize(String topic, byte[] value) {
    var reader = new GenericDatumReader<GenericRecord>(schema(ByteBuffer.wrap(value).getInt(1)), schema(READER));
    try {
      return reader.read(null, DecoderFactory.get().binaryDecoder(value, FRAME_BYTES, value.length - FRAME_BYTES, null));
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  private static byte[] serialize(String topic, GenericRecord order) {
    var value = new ByteArrayOutputStream();
    value.writeBytes(ByteBuffer.allocate(FRAME_BYTES).putInt(1, READER).array());
    try {
      new GenericDatumWriter<>(order.getSchema()).write(order, EncoderFactory.get().directBinaryEncoder(value, null));
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
    return value.toByteArray();
  }

  private static Schema schema(int id) {
    return new Schema.Parser().parse(System.getProperty("schema." + id));
  }
}
