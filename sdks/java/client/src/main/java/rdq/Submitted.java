package rdq;

import java.util.UUID;

/**
 * The answer to a submit.
 *
 * @param id the task that stands for the work
 * @param outcome whether this submit has stored it
 */
public record Submitted(UUID id, Outcome outcome) {
  /** What a submit has done. */
  public enum Outcome {
    /** It has stored the task. */
    NEW,
    /** Nothing, because a task with this id was submitted before. */
    KNOWN,
    /** Nothing, because it has joined a task by its dedupe key. */
    JOINED
  }
}
