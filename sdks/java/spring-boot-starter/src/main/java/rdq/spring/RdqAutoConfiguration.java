package rdq.spring;

import javax.sql.DataSource;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnSingleCandidate;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration;
import org.springframework.boot.sql.init.dependency.DependsOnDatabaseInitialization;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import rdq.JsonCodec;
import rdq.Rdq;
import tools.jackson.databind.json.JsonMapper;

/** Sets rdq up on the application's data source, or on its primary one. */
@AutoConfiguration(after = DataSourceAutoConfiguration.class)
@ConditionalOnSingleCandidate(DataSource.class)
@EnableConfigurationProperties(RdqProperties.class)
public final class RdqAutoConfiguration {
  @Bean
  @ConditionalOnMissingBean
  @DependsOnDatabaseInitialization
  Rdq rdq(DataSource dataSource, JsonCodec codec, ObjectProvider<RdqTracing> tracing) {
    DataSource target = Transactions.target(dataSource);
    return Rdq.create(target, codec)
        .joining(() -> Transactions.current(target))
        .withTracing(headers -> tracing.ifAvailable(bean -> bean.inject(headers)));
  }

  @Bean
  RdqWorker rdqWorker(DataSource dataSource, JsonCodec codec, RdqProperties properties, ConfigurableListableBeanFactory beans) {
    return new RdqWorker(Transactions.target(dataSource), codec, properties, beans);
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
