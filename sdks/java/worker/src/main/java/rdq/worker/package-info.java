/**
 * Runs the handlers of rdq's tasks. Start with {@link rdq.worker.Worker}.
 *
 * <p>The database decides about retries, backoff and dead letters. A worker follows the page "Worker protocol" of the
 * manual with three threads, each of which has a connection of its own:
 *
 * <ul>
 *   <li>{@code Exchanger} reports outcomes, claims tasks for the free slots, and does the periodic work.
 *   <li>{@code Renewer} renews the leases, and stops the handlers that have lost theirs.
 *   <li>{@code Listener} wakes the exchanger when a notification names one of its queues.
 * </ul>
 *
 * <p>They share one set of {@code Attempt}s. An attempt is in it from its claim until its handler has ended and its
 * last report has been answered, and for so long its lease is renewed.
 */
package rdq.worker;
