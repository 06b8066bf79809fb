package rdq.spring;

import java.util.List;
import javax.sql.DataSource;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;

/** Sets rdq up on the application's data source, or on its primary one, or says why it cannot. */
@AutoConfiguration(afterName = {
    "org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration",
    "org.springframework.boot.autoconfigure.jdbc.DataSourceAutoConfiguration"})
@EnableConfigurationProperties(RdqProperties.class)
@Import(Beans.class)
public final class RdqAutoConfiguration {
  /** A guess could put tasks into another database than the writes with which they must commit. */
  @Bean
  @ConditionalOnMissingBean(RdqWorker.class)
  SmartInitializingSingleton rdqIsOff(RdqProperties properties, ConfigurableListableBeanFactory beans) {
    return () -> {
      List<String> sources = List.of(beans.getBeanNamesForType(DataSource.class));
      String why = sources.isEmpty() ? "the application has no DataSource"
          : sources.size() == 1 ? "the DataSource " + sources.get(0) + " is defined after RdqAutoConfiguration has run"
          : "of the data sources " + sources + ", the one that has rdq must be @Primary";
      List<HandlerMethod> handlers = HandlerMethod.findAll(beans);
      if (properties.autoStartup() && !handlers.isEmpty()) {
        throw new IllegalStateException("rdq cannot run " + handlers.get(0) + ": " + why
            + ". To start without a worker, set rdq.worker.auto-startup=false");
      }
      LoggerFactory.getLogger(RdqAutoConfiguration.class).warn("rdq is off: {}", why);
    };
  }
}
