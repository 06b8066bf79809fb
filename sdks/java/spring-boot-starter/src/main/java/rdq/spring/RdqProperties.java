package rdq.spring;

import java.time.Duration;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The properties {@code rdq.worker.*}. Each that is null keeps the default of {@link rdq.worker.Worker.Builder}. A time
 * needs its unit, as in {@code 30s}.
 *
 * @param autoStartup false for a process that only submits, or a test that calls {@link RdqWorker#runUntilIdle}
 */
@ConfigurationProperties("rdq.worker")
public record RdqProperties(
    @DefaultValue("true") boolean autoStartup, Integer concurrency, Duration timeout, Duration pollInterval, Duration grace,
    String name, String codeVersion, boolean logErrors) {}
