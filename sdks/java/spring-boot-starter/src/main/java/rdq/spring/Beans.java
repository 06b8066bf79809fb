package rdq.spring;

import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Tag;
import io.micrometer.core.instrument.composite.CompositeMeterRegistry;
import java.time.Duration;
import java.util.List;
import javax.sql.DataSource;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AbstractDependsOnBeanFactoryPostProcessor;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnSingleCandidate;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.sql.init.dependency.DependsOnDatabaseInitialization;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.DependsOn;
import org.springframework.core.env.Environment;
import rdq.JsonCodec;
import rdq.Rdq;
import rdq.worker.Metrics;
import tools.jackson.databind.json.JsonMapper;

/** The beans of an application that has one data source, or a primary one. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnSingleCandidate(DataSource.class)
final class Beans {
  private static final String SCHEMA = "rdqSchema";

  @Bean(SCHEMA)
  @DependsOnDatabaseInitialization
  Schema rdqSchema(DataSource dataSource, JsonCodec codec, Environment environment) {
    Schema schema = Schema.of(environment);
    schema.install(Transactions.target(dataSource), codec);
    return schema;
  }

  /** It runs before any bean is made, also with lazy initialization. */
  @Bean
  static BeanFactoryPostProcessor rdqSpelling(Environment environment) {
    return beans -> Spelling.check(environment);
  }

  /** Lets a bean {@link Rdq} of the application wait too. Only if there is something to wait for, since Flyway may use it. */
  @Bean
  static BeanFactoryPostProcessor rdqAfterSchema(Environment environment) {
    return Schema.of(environment).isWanted() ? new AbstractDependsOnBeanFactoryPostProcessor(Rdq.class, SCHEMA) {} : beans -> {};
  }

  @Bean
  @ConditionalOnMissingBean
  @DependsOnDatabaseInitialization
  Rdq rdq(DataSource dataSource, JsonCodec codec, ObjectProvider<RdqTracing> tracing) {
    DataSource target = Transactions.target(dataSource);
    return Rdq.create(Transactions.outside(target), codec)
        .joining(() -> Transactions.current(target))
        .withTracing(headers -> tracing.ifAvailable(bean -> bean.inject(headers)));
  }

  @Bean
  @DependsOn(SCHEMA)
  RdqWorker rdqWorker(DataSource dataSource, JsonCodec codec, RdqProperties properties, ConfigurableListableBeanFactory beans) {
    return new RdqWorker(Transactions.target(dataSource), codec, properties, beans);
  }

  @Bean
  static Transactions rdqTransactions() {
    return new Transactions();
  }

  /** The names follow Micrometer's convention, from which its registry for Prometheus makes the runner's again. */
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(MeterRegistry.class)
  static class Micrometer {
    @Bean
    @ConditionalOnMissingBean
    Metrics rdqMetrics(ObjectProvider<MeterRegistry> registries) {
      MeterRegistry registry = registries.getIfUnique(CompositeMeterRegistry::new);
      return (name, labels, value) -> {
        String dotted = name.substring(0, name.lastIndexOf('_')).replace('_', '.');
        List<Tag> tags = labels.entrySet().stream().map(label -> Tag.of(label.getKey(), label.getValue())).toList();
        if (name.endsWith("_seconds")) {
          registry.timer(dotted, tags).record(Duration.ofNanos((long) (value * 1e9)));
        } else {
          registry.counter(dotted, tags).increment(value);
        }
      };
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(HealthIndicator.class)
  @ConditionalOnProperty(name = "management.health.rdq.enabled", matchIfMissing = true)
  static class Actuator {
    @Bean
    @ConditionalOnMissingBean(name = "rdqHealthIndicator")
    HealthIndicator rdqHealthIndicator(RdqWorker worker) {
      return () -> (worker.isHealthy() ? Health.up() : Health.down()).build();
    }
  }

  /** Payloads use the application's Jackson, unless it has a bean {@link JsonCodec}. */
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(JsonMapper.class)
  static class Jackson {
    @Bean
    @ConditionalOnMissingBean
    JsonCodec rdqJsonCodec(ObjectProvider<JsonMapper> mappers) {
      JsonMapper mapper = mappers.getIfAvailable(JsonMapper::shared);
      return JsonCodec.of(mapper::writeValueAsBytes, mapper::readValue);
    }
  }
}
