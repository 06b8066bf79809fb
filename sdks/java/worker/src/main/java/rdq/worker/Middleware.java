package rdq.worker;

import rdq.Rdq;

/** Wraps every attempt in the handler's thread, for a trace, a logging context, metrics or an error tracker. */
@FunctionalInterface
public interface Middleware {
  /**
   * Calls {@code next}, which decodes the payload and runs the handler. Throw on what it throws, or the attempt counts
   * as a success. To ask the context whether it is cancelled does not change the outcome of a handler.
   */
  void around(Task<byte[]> task, TaskContext context, Rdq.Work next) throws Exception;
}
