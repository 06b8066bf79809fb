package rdq.spring;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import javax.sql.DataSource;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.context.SmartLifecycle;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import rdq.JsonCodec;
import rdq.TaskType;
import rdq.worker.Handler;
import rdq.worker.Metrics;
import rdq.worker.Middleware;
import rdq.worker.Policy;
import rdq.worker.Task;
import rdq.worker.TaskContext;
import rdq.worker.Worker;

/**
 * Runs the {@link RdqHandler} methods while the application runs, inside all beans of type {@link Middleware} in their
 * order. Without such methods, it does nothing and takes no connection.
 */
public final class RdqWorker implements SmartLifecycle, SmartInitializingSingleton {
  private static final Logger LOG = LoggerFactory.getLogger(RdqWorker.class);

  private final DataSource dataSource;
  private final Worker.Builder builder;
  private final boolean autoStartup;
  private final ConfigurableListableBeanFactory beans;
  private Optional<Worker> worker = Optional.empty();

  RdqWorker(DataSource dataSource, JsonCodec codec, RdqProperties properties, ConfigurableListableBeanFactory beans) {
    this.dataSource = dataSource;
    this.beans = beans;
    autoStartup = properties.autoStartup();
    builder = Worker.builder(dataSource, codec).logErrors(properties.logErrors());
    Optional.ofNullable(properties.concurrency()).ifPresent(builder::concurrency);
    Optional.ofNullable(properties.timeout()).ifPresent(builder::timeout);
    Optional.ofNullable(properties.pollInterval()).ifPresent(builder::pollInterval);
    Optional.ofNullable(properties.grace()).ifPresent(builder::grace);
    Optional.ofNullable(properties.name()).ifPresent(builder::name);
    Optional.ofNullable(properties.codeVersion()).ifPresent(builder::codeVersion);
  }

  /** For a test with {@code rdq.worker.auto-startup=false}: see {@link Worker#runUntilIdle}. */
  public void runUntilIdle() throws InterruptedException {
    worker.orElseThrow(() -> new IllegalStateException("no bean has a method with @RdqHandler")).runUntilIdle();
  }

  @Override
  public void afterSingletonsInstantiated() {
    List<HandlerMethod> handlers = HandlerMethod.findAll(beans);
    for (HandlerMethod found : handlers) {
      register(beans.getBean(found.bean()), found.method(), found.annotation(), payloadType(found.method(), found.type()));
    }
    warnOfLateHandlers(handlers.stream().map(HandlerMethod::bean).collect(Collectors.toSet()));
    if (!handlers.isEmpty()) {
      beans.getBeanProvider(Middleware.class).orderedStream().forEach(builder::use);
      beans.getBeanProvider(Metrics.class).ifAvailable(builder::metrics);
      if (beans.containsBean("rdqConnections")) {
        builder.connections(beans.getBean("rdqConnections", DataSource.class));
      }
      worker = Optional.of(builder.build());
      if (!autoStartup) {
        LOG.info("rdq runs no handler yet, because rdq.worker.auto-startup is false");
      }
    }
  }

  /** The class of a lazy bean is known only once it exists, if its factory method declares another type. */
  private void warnOfLateHandlers(Set<String> known) {
    beans.addBeanPostProcessor(new BeanPostProcessor() {
      @Override
      public Object postProcessBeforeInitialization(Object bean, String name) {
        if (!known.contains(name) && beans.containsBeanDefinition(name) && beans.getBeanDefinition(name).isSingleton()) {
          HandlerMethod.of(name, bean.getClass()).forEach(late ->
              LOG.warn("rdq does not run {}: its bean is lazy, and its @Bean method declares another type", late));
        }
        return bean;
      }
    });
  }

  @Override
  public boolean isAutoStartup() {
    return autoStartup;
  }

  @Override
  public void start() {
    worker.ifPresent(Worker::start);
  }

  @Override
  public void stop() {
    worker.ifPresent(Worker::close);
  }

  @Override
  public boolean isRunning() {
    return worker.map(Worker::isRunning).orElse(false);
  }

  /** A process that is not meant to work is healthy. */
  boolean isHealthy() {
    return worker.filter(own -> autoStartup || own.isRunning()).map(Worker::isHealthy).orElse(true);
  }

  private static Class<?> payloadType(Method method, Class<?> bean) {
    List<ResolvableType> payloads = IntStream.range(0, method.getParameterCount())
        .mapToObj(index -> ResolvableType.forMethodParameter(method, index, bean))
        .filter(type -> type.resolve() != TaskContext.class)
        .map(type -> type.resolve() == Task.class ? type.getGeneric(0) : type)
        .toList();
    // A returned future would count as a success before its work is done, and a generic type would lose its arguments.
    if (method.getReturnType() != void.class || payloads.size() != 1 || payloads.get(0).resolve() == null
        || payloads.get(0).hasGenerics()) {
      throw new IllegalStateException("@RdqHandler " + method.toGenericString() + " must return void, and take one payload"
          + " or Task<payload> of a class that is not generic, and perhaps a TaskContext");
    }
    if (AnnotatedElementUtils.hasAnnotation(method, Async.class) || AnnotatedElementUtils.hasAnnotation(bean, Async.class)) {
      throw new IllegalStateException("@RdqHandler " + method.toGenericString() + " must not be @Async, because its task"
          + " would succeed before the work is done");
    }
    return ClassUtils.resolvePrimitiveIfNecessary(payloads.get(0).toClass());
  }

  private <T> void register(Object bean, Method method, RdqHandler annotation, Class<T> payloadType) {
    // On the proxy, so that the method's other annotations apply.
    Method invocable = AopUtils.selectInvocableMethod(method, bean.getClass());
    ReflectionUtils.makeAccessible(invocable);
    Handler<T> handler = (task, context) -> {
      try {
        invocable.invoke(bean, Arrays.stream(method.getParameterTypes())
            .map(type -> type == Task.class ? task : type == TaskContext.class ? context : task.payload()).toArray());
      } catch (InvocationTargetException e) {
        ReflectionUtils.rethrowException(e.getCause());
      }
    };
    var type = TaskType.of(
        beans.resolveEmbeddedValue(annotation.queue()), beans.resolveEmbeddedValue(annotation.name()), payloadType);
    if (annotation.transactional()) {
      var scope = Transactions.scope(beans.getBean(PlatformTransactionManager.class), dataSource);
      builder.handleInTransaction(type, scope, (task, context, connection) -> handler.handle(task, context));
    } else {
      builder.handle(type, handler);
    }
    builder.policy(type, policy(annotation));
  }

  private Policy policy(RdqHandler given) {
    var settings = new HashMap<String, Object>(Map.of(
        "max_attempts", given.maxAttempts(),
        "ambiguous_attempts", given.ambiguousAttempts(),
        "vanish_limit", given.vanishLimit(),
        "backoff_base", delay(given, "backoffBase", given.backoffBase()),
        "backoff_factor", given.backoffFactor(),
        "backoff_cap", delay(given, "backoffCap", given.backoffCap()),
        "ladder", Arrays.stream(given.ladder()).map(step -> delay(given, "a step of the ladder", step)).toList(),
        "jitter", given.jitter()));
    settings.values().removeAll(List.of(RdqHandler.UNSET, (double) RdqHandler.UNSET, "", List.of()));
    return Policy.of(settings);
  }

  private String delay(RdqHandler handler, String attribute, String text) {
    return Spelling.withUnit(attribute + " of the @RdqHandler " + handler.name(), beans.resolveEmbeddedValue(text));
  }
}
