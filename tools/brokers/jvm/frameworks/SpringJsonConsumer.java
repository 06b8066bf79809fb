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
import org.springframework.kafka.support.serializer.JacksonJsonDeserializer;
import org.springframework.kafka.support.serializer.JacksonJsonSerializer;
import org.springframework.util.backoff.FixedBackOff;

/**
 * A consumer that parses JSON and always fails, so that its dead letters are serialized again.
 * Its system properties are brokers, topic and group.
 */
@Configuration(proxyBeanMethods = false)
@EnableKafka
public class SpringJsonConsumer {
  public record Order(int id, String currency, String coupon) {}

  public static void main(String[] arguments) {
    new AnnotationConfigApplicationContext(SpringJsonConsumer.class);
  }

  @KafkaListener(topics = "${topic}", groupId = "${group}")
  public void charge(Order order) {
    throw new IllegalStateException("no rate for " + order.currency());
  }

  @Bean
  ConcurrentKafkaListenerContainerFactory<String, Order> kafkaListenerContainerFactory() {
    String brokers = System.getProperty("brokers");
    var producers = new DefaultKafkaProducerFactory<>(
        Map.of("bootstrap.servers", brokers), new StringSerializer(), new JacksonJsonSerializer<Order>());
    var recoverer = new DeadLetterPublishingRecoverer(new KafkaTemplate<>(producers));
    var factory = new ConcurrentKafkaListenerContainerFactory<String, Order>();
    factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(
        Map.of("bootstrap.servers", brokers, "auto.offset.reset", "earliest"),
        new StringDeserializer(), new JacksonJsonDeserializer<>(Order.class, false)));
    factory.setCommonErrorHandler(new DefaultErrorHandler(recoverer, new FixedBackOff(0, 0)));
    return factory;
  }
}
