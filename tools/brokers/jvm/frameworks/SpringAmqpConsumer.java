import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.MessageListener;
import org.springframework.amqp.rabbit.config.RetryInterceptorBuilder;
import org.springframework.amqp.rabbit.connection.CachingConnectionFactory;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.rabbit.listener.SimpleMessageListenerContainer;
import org.springframework.amqp.rabbit.retry.MessageRecoverer;
import org.springframework.amqp.rabbit.retry.RepublishMessageRecoverer;

/** A consumer that knows nothing of rdq. It fails until a file exists, and then prints. */
public class SpringAmqpConsumer {
  public static void main(String[] arguments) {
    var connections = new CachingConnectionFactory(URI.create(arguments[0]));
    var template = new RabbitTemplate(connections);
    String errorExchange = arguments[1];
    Path fix = Path.of(arguments[2]);
    var withStack = new RepublishMessageRecoverer(template, errorExchange).includeStackTrace(true);
    listen(connections, arguments[3], withStack, fix);
    listen(connections, arguments[4], new RepublishMessageRecoverer(template, errorExchange), fix);
  }

  static void listen(
      CachingConnectionFactory connections, String queue, MessageRecoverer recoverer, Path fix) {
    var container = new SimpleMessageListenerContainer(connections);
    container.setQueueNames(queue);
    container.setAdviceChain(
        RetryInterceptorBuilder.stateless().maxRetries(0).recoverer(recoverer).build());
    container.setMessageListener((MessageListener) message -> charge(message, fix));
    container.start();
  }

  static void charge(Message message, Path fix) {
    if (!Files.exists(fix)) {
      throw new IllegalStateException("no rate for NOK");
    }
    String key = message.getMessageProperties().getReceivedRoutingKey();
    System.out.println("charged " + new String(message.getBody()) + " from " + key);
  }
}
