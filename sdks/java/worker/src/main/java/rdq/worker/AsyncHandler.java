package rdq.worker;

import java.util.concurrent.Future;

/**
 * A handler whose work ends with a future.
 *
 * @param <T> the type of the payload
 */
@FunctionalInterface
public interface AsyncHandler<T> {
  /** Begins the work. The attempt succeeds or fails with the future. No interrupt reaches it, so ask the context. */
  Future<?> handle(Task<T> task, TaskContext context) throws Exception;
}
