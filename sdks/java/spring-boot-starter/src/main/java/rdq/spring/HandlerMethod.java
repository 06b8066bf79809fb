package rdq.spring;

import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import org.slf4j.LoggerFactory;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;

/** A method with {@link RdqHandler}, and the name and class of its bean. */
record HandlerMethod(String bean, Class<?> type, Method method, RdqHandler annotation) {
  /** Returns those of all singletons, and warns of the others. */
  static List<HandlerMethod> findAll(ConfigurableListableBeanFactory beans) {
    var all = new ArrayList<HandlerMethod>();
    List<String> singletons = List.of(beans.getBeanNamesForType(Object.class, false, false));
    for (String name : beans.getBeanNamesForType(Object.class, true, false)) {
      Class<?> type = ScopedProxyUtils.isScopedTarget(name) ? null : AutoProxyUtils.determineTargetClass(beans, name);
      for (HandlerMethod found : of(name, type)) {
        if (singletons.contains(name)) {
          all.add(found);
        } else {
          LoggerFactory.getLogger(RdqWorker.class).warn("rdq does not run {}: its bean is not a singleton", found);
        }
      }
    }
    return all;
  }

  /** Returns those of one bean, whose class may be unknown. */
  static List<HandlerMethod> of(String bean, Class<?> type) {
    if (type == null || !AnnotationUtils.isCandidateClass(type, RdqHandler.class)) {
      return List.of();
    }
    return MethodIntrospector
        .selectMethods(type, (Method method) -> AnnotatedElementUtils.findMergedAnnotation(method, RdqHandler.class))
        .entrySet().stream().map(found -> new HandlerMethod(bean, type, found.getKey(), found.getValue())).toList();
  }

  @Override
  public String toString() {
    return "@RdqHandler " + type.getName() + "." + method.getName();
  }
}
