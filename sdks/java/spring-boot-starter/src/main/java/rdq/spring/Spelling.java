package rdq.spring;

import java.util.List;
import java.util.Map;
import java.util.stream.StreamSupport;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.PropertySourcesPlaceholdersResolver;
import org.springframework.boot.context.properties.bind.handler.NoUnboundElementsBindHandler;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.UnboundElementsSourceFilter;
import org.springframework.core.env.Environment;

/** Stops the start at a setting that would be ignored, or read otherwise than it was meant. */
final class Spelling {
  private static final ConfigurationPropertyName PREFIX = ConfigurationPropertyName.of("rdq");
  private static final List<String> TIMES = List.of("rdq.worker.timeout", "rdq.worker.poll-interval", "rdq.worker.grace");

  private Spelling() {}

  /** Every property that the starter reads. */
  record Known(Boolean migrate, Map<String, String> createQueues, RdqProperties worker) {}

  /** Unknown variables and system properties pass, because rdq-runner and Kubernetes set some that begin with RDQ_. */
  static void check(Environment environment) {
    // Only what is under the prefix, because a variable RDQ would be taken for the value of the whole.
    var sources = StreamSupport.stream(ConfigurationPropertySources.get(environment).spliterator(), false)
        .map(source -> source.filter(PREFIX::isAncestorOf)).toList();
    var binder = new Binder(sources, new PropertySourcesPlaceholdersResolver(environment));
    TIMES.forEach(name -> binder.bind(name, String.class).ifBound(time -> withUnit(name, time)));
    binder.bind(PREFIX, Bindable.of(Known.class),
        new NoUnboundElementsBindHandler(BindHandler.DEFAULT, new UnboundElementsSourceFilter()));
  }

  /** Returns a time, but refuses a bare number other than zero: it means milliseconds to Spring, and seconds to rdq. */
  static String withUnit(String name, String time) {
    if (time.strip().matches("[-+]?[0.]*[1-9][\\d.]*")) {
      throw new IllegalStateException("%1$s is %2$s, which has no unit; write %2$ss or %2$sms".formatted(name, time.strip()));
    }
    return time;
  }
}
