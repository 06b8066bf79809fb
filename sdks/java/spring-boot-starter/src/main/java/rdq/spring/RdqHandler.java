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
 *
 * <p>The attributes from {@link #maxAttempts} on are the handler's {@link rdq.worker.Policy}. A delay needs its unit, as in
 * {@code "10s"} or {@code "5 minutes"}, and may have placeholders. With a wrong value, the worker does not start.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface RdqHandler {
  /** The default of a number, which leaves it to the queue. */
  int UNSET = Integer.MIN_VALUE;

  /** The queue. It may have placeholders such as <code>${shop.queue}</code>. */
  String queue();

  /** The name of the handler, which tasks give. It may have placeholders. */
  String name();

  /**
   * Whether the method runs in a transaction that also completes the task, so that its writes happen exactly once. With
   * {@code @Transactional} alone, they commit before the task is reported, and a crash in between repeats them.
   */
  boolean transactional() default false;

  /** After how many attempts a task dies. */
  int maxAttempts() default UNSET;

  /** After how many ambiguous failures a task dies. With 1, no call is repeated that may have had its effect. */
  int ambiguousAttempts() default UNSET;

  /** After how many expired leases in a row a task dies. */
  int vanishLimit() default UNSET;

  /** The first delay. A ladder of the queue then does not apply. */
  String backoffBase() default "";

  /** The factor by which the delay grows. */
  double backoffFactor() default UNSET;

  /** The longest delay. */
  String backoffCap() default "";

  /** The delays, in place of the backoff. The last one repeats. */
  String[] ladder() default {};

  /** The share by which each delay varies at random, from 0 to 1. */
  double jitter() default UNSET;
}
