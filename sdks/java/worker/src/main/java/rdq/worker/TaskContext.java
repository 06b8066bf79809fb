package rdq.worker;

import java.sql.Connection;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import rdq.internal.StopException;

/** What a handler can ask of its worker. */
public interface TaskContext {
  /**
   * Returns a context that is never cancelled and completes nothing, for a test without a database. It keeps the very object
   * of the last checkpoint, unchecked, so call the handler with the same context again to see it resume.
   */
  static TaskContext none() {
    return new TaskContext() {
      private volatile Object checkpoint;

      @Override
      public boolean isCancelled() {
        return false;
      }

      @Override
      public void complete(Connection connection) {}

      @Override
      public <T> Optional<T> loadCheckpoint(Class<T> type) {
        return Optional.ofNullable(Checkpoints.boxed(type).cast(checkpoint));
      }

      @Override
      public void saveCheckpoint(Object value) {
        checkpoint = value;
      }
    };
  }

  /**
   * Tells whether the handler should stop: the worker is shutting down, the lease is lost or has run out, an operator
   * has cancelled the task, or the timeout has passed. Once the result can no longer count, the handler's thread is
   * interrupted as well.
   *
   * <p>A handler that was told true cannot succeed. If it returns, its task is released, and its transaction rolled back.
   * So ask before a step, and not after the last.
   */
  boolean isCancelled();

  /**
   * Stops a handler between two steps if it is cancelled. At a shutdown, that costs the task no attempt.
   *
   * @throws CancellationException if {@link #isCancelled}
   */
  default void throwIfCancelled() {
    if (isCancelled()) {
      throw new StopException("the attempt is cancelled");
    }
  }

  /**
   * Completes the task in a transaction of your own, so that its writes happen exactly once. Call it last, then commit,
   * and let an exception roll back. If you roll back and return normally, the task waits for its lease to expire. Use
   * read committed, because renewals of the lease conflict with higher levels.
   *
   * @throws CancellationException if this attempt no longer holds the task, or its handler was told that it is cancelled
   * @throws IllegalStateException if the connection is in autocommit mode
   * @see Worker.Builder#handleInTransaction
   */
  void complete(Connection connection);

  /**
   * Returns the task's last checkpoint, and nothing only if it has none. A read that fails throws, as a save does.
   *
   * @throws IllegalArgumentException if the codec cannot decode it as this type
   */
  default <T> Optional<T> loadCheckpoint(Class<T> type) {
    throw new UnsupportedOperationException(getClass().getName() + " does not implement loadCheckpoint");
  }

  /**
   * Commits how far the task has got, as JSON of up to 64 KiB, for its later attempts. Null clears the checkpoint. Commit
   * your own writes first, because the save joins no transaction. The step between the last save and a crash runs twice.
   *
   * <p>It works in a shutdown, also in an interrupted thread. If the save is refused, the last checkpoint stays.
   *
   * <p>A save or load waits a minute for a database that is away. Let its exception pass then, and the task is released,
   * which costs no attempt.
   *
   * @throws CancellationException if this attempt no longer holds the task
   * @throws rdq.PermanentException if the value is too large or cannot be stored, since each retry would repeat the work and
   *     fail again; and in a transactional handler, whose work is rolled back as a whole
   * @throws rdq.RdqException if the database stays away, or the role lacks a right
   */
  default void saveCheckpoint(Object value) {
    throw new UnsupportedOperationException(getClass().getName() + " does not implement saveCheckpoint");
  }
}
