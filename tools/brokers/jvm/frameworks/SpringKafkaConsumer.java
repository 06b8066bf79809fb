import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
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
 * A consumer that knows nothing of rdq, and dead-letters to TOPIC-dlt until a file exists.
 * Its system properties are brokers, topic, group and fix, which names that file.
 */
@Configuration(proxyBeanMethods = false)
@EnableKafka
public class SpringKafkaConsumer {
  public static void main(String[] arguments) {
    new AnnotationConfigApplicationContext(SpringKafkaConsumer.class);
  }

  @KafkaListener(topics = "${topic}", groupId = "${group}")
  public void charge(String order) {
    if (!Files.exists(Path.of(System.getProperty("fix")))) {
      throw new IllegalStateException("no price for " + order);
    }
    System.out.println("charged " + order);
  }

  @Bean
  ConcurrentKafkaListenerContainerFactory<String, String> kafkaListenerContainerFactory() {
    String brokers = System.getProperty("brokers");
    var producers = new DefaultKafkaProducerFactory<>(
        Map.of("bootstrap.servers", brokers), new StringSerializer(), new StringSerializer());
    var recoverer = new DeadLetterPublishingRecoverer(new KafkaTemplate<>(producers));
    var factory = new ConcurrentKafkaListenerContainerFactory<String, String>();
    factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(
        Map.of("bootstrap.servers", brokers, "auto.offset.reset", "earliest"),
        new StringDeserializer(), new StringDeserializer()));
    factory.setCommonErrorHandler(new DefaultErrorHandler(recoverer, new FixedBackOff(0, 0)));
    return factory;
  }
}
