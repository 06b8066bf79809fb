package rdq.worker;

import java.sql.Connection;
import java.util.Optional;

/** The context as middleware has it. To log or trace a cancel must not cost a handler its success. */
record MiddlewareContext(Attempt attempt) implements TaskContext {
  @Override
  public boolean isCancelled() {
    // Middleware may pass its context on to the handler, as in a ThreadLocal.
    return attempt.isCalledByHandler() ? attempt.isCancelled() : attempt.shouldStop();
  }

  @Override
  public void complete(Connection connection) {
    attempt.complete(connection);
  }

  @Override
  public <T> Optional<T> loadCheckpoint(Class<T> type) {
    return attempt.loadCheckpoint(type);
  }

  @Override
  public void saveCheckpoint(Object value) {
    attempt.saveCheckpoint(value);
  }
}
