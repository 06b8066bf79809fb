package rdq.worker;

import java.util.Map;

/** Gets the metrics of each attempt once it is recorded, under the names that the Python runner has. */
@FunctionalInterface
public interface Metrics {
  /** Adds a sample to a counter, or to a histogram if the name ends with {@code _seconds}. It must not block. */
  void add(String name, Map<String, String> labels, double value);
}
