/**
 * rdq for Spring Boot: a bean {@link rdq.Rdq} that joins {@code @Transactional}, a worker for the methods with
 * {@link rdq.spring.RdqHandler}, and {@link rdq.spring.RdqRecoverer} for Spring Kafka.
 */
package rdq.spring;
