package rdq.internal;

import java.util.HashMap;
import java.util.Map;

/** Sends a failure that repeats within one batch only once. */
public final class Repeats {
  private final Map<Object, Integer> firsts = new HashMap<>();
  private int position;

  /** Begins a batch. */
  public Repeats() {}

  /** Takes the failure of each task in turn, or null. Returns it, or the position of the first equal one, from 1. */
  public Object next(Object failure) {
    position++;
    Integer first = failure == null ? null : firsts.putIfAbsent(failure, position);
    return first == null ? failure : first;
  }
}
