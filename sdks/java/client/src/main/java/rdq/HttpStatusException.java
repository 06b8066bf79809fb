package rdq;

import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.time.format.DateTimeFormatter;
import java.util.Objects;
import java.util.Optional;

/** An HTTP answer that is no success. Its status decides the class, and the retry obeys its {@code Retry-After}. */
public final class HttpStatusException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private final int status;
  private final Duration retryAfter;

  /** Takes the status, and the value of the header {@code Retry-After} or null. */
  public HttpStatusException(int status, String retryAfter) {
    super("the service has answered " + status);
    this.status = status;
    this.retryAfter = parse(Objects.toString(retryAfter, "").strip());
  }

  /** Returns the status. */
  public int status() {
    return status;
  }

  /** Returns the wait that the service has asked for. */
  public Optional<Duration> retryAfter() {
    return Optional.ofNullable(retryAfter);
  }

  private static Duration parse(String wait) {
    try {
      return wait.endsWith("GMT")
          ? Duration.between(Instant.now(), DateTimeFormatter.RFC_1123_DATE_TIME.parse(wait, Instant::from))
          : Duration.ofMillis((long) (Double.parseDouble(wait) * 1000));
    } catch (DateTimeException | NumberFormatException e) {
      return null;
    }
  }
}
