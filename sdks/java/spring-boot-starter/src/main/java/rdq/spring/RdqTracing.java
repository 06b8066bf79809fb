package rdq.spring;

import java.util.Map;

/** A bean of this type adds headers, such as the trace context, to each task. It runs in the submitting thread. */
@FunctionalInterface
public interface RdqTracing {
  /** Puts headers into the map. */
  void inject(Map<String, String> headers);
}
