package rdq.worker;

import java.sql.Connection;

/**
 * A handler whose writes commit together with the completion of its task, and so happen exactly once.
 *
 * @param <T> the type of the payload
 */
@FunctionalInterface
public interface TransactionalHandler<T> {
  /** Works on the connection, which it must not commit, roll back or close. An exception undoes the work. */
  void handle(Task<T> task, TaskContext context, Connection connection) throws Exception;
}
