package rdq.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Makes a {@code void} method of a singleton bean the handler of a kind of task.
 *
 * <p>One parameter is the payload, or a {@link rdq.worker.Task} of it: {@code byte[]} for raw bytes, and any other class
 * for JSON. Another may be the {@link rdq.worker.TaskContext}.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface RdqHandler {
  /** The queue. It may have placeholders such as <code>${shop.queue}</code>. */
  String queue();

  /** The name of the handler, which tasks give. It may have placeholders. */
  String name();

  /**
   * Whether the method runs in a transaction that also completes the task, so that its writes happen exactly once. With
   * {@code @Transactional} alone, they commit before the task is reported, and a crash in between repeats them.
   */
  boolean transactional() default false;
}
