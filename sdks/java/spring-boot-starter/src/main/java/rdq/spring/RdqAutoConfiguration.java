package rdq.spring;

import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Tag;
import io.micrometer.core.instrument.composite.CompositeMeterRegistry;
import java.time.Duration;
import java.util.List;
import javax.sql.DataSource;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnSingleCandidate;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.sql.init.dependency.DependsOnDatabaseInitialization;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;
import rdq.JsonCodec;
import rdq.Rdq;
import rdq.worker.Metrics;
import tools.jackson.databind.json.JsonMapper;

/** Sets rdq up on the application's data source, or on its primary one. */
@AutoConfiguration(afterName = {
    "org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration",
    "org.springframework.boot.autoconfigure.jdbc.DataSourceAutoConfiguration"})
@ConditionalOnSingleCandidate(DataSource.class)
@EnableConfigurationProperties(RdqProperties.class)
public final class RdqAutoConfiguration {
  @Bean
  @ConditionalOnMissingBean
  @DependsOnDatabaseInitialization
  Rdq rdq(DataSource dataSource, JsonCodec codec, ObjectProvider<RdqTracing> tracing, Environment environment) {
    DataSource target = Transactions.target(dataSource);
    if (environment.getProperty("rdq.migrate", Boolean.class, false)) {
      Rdq.create(target, codec).migrate();
    }
    return Rdq.create(Transactions.outside(target), codec)
        .joining(() -> Transactions.current(target))
        .withTracing(headers -> tracing.ifAvailable(bean -> bean.inject(headers)));
  }

  @Bean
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
