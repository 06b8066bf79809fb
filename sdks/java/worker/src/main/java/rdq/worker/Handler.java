package rdq.worker;

/**
 * Does the work of a task. Tasks run at least once, so it must be idempotent.
 *
 * @param <T> the type of the payload
 */
@FunctionalInterface
public interface Handler<T> {
  /**
   * Succeeds by returning, unless it was {@linkplain TaskContext#isCancelled told to stop}, and fails by throwing anything.
   * A {@link rdq.TaskException} says what happens next.
   */
  void handle(Task<T> task, TaskContext context) throws Exception;
}
