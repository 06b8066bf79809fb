package rdq.worker;

import java.sql.Connection;

/** Lets a framework begin and end the transaction of a handler, so that its repositories take part. */
@FunctionalInterface
public interface TransactionScope {
  /** Runs the work in a new transaction. It commits if the work returns, and otherwise rolls back and throws the same. */
  void run(Work work) throws Exception;

  /** The handler, and the completion of its task. */
  @FunctionalInterface
  interface Work {
    /** Takes the transaction's connection, which has run no query in it, and what makes an ORM send its writes. */
    void run(Connection connection, Runnable flush) throws Exception;
  }
}
