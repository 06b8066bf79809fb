/**
 * Submits tasks to rdq, a retry engine and dead-letter queue inside PostgreSQL. Start with {@link rdq.Rdq}.
 *
 * <p>No argument or result is null unless its comment says so.
 */
package rdq;
