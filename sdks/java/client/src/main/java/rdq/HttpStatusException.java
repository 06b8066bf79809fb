package rdq;

import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.time.format.DateTimeFormatter;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.TreeMap;
import java.util.regex.Pattern;

/**
 * An HTTP answer that is no success. Its status decides the class, and the retry obeys a request to wait in its headers.
 * The history keeps the beginning of the body, and the headers that tell of waits. Neither is in the message.
 */
public final class HttpStatusException extends RuntimeException {
  private static final long serialVersionUID = 1;
  /** The headers from which the database reads a wait. Any other may be a secret. */
  private static final Pattern WAIT_HEADERS = Pattern.compile(
      "date|(x-ms-)?retry-after(-ms)?|ratelimit|(x-)?rate-?limit-(remaining|reset)(-after|-requests|-tokens)?",
      Pattern.CASE_INSENSITIVE);
  /** The database cuts a body to its limit. This only bounds what is sent to it. */
  private static final int MOST_BODY_CHARACTERS = 8192;

  private final int status;
  private final Duration retryAfter;
  private final TreeMap<String, String> headers = new TreeMap<>();
  private final String body;

  /** Takes the status, all headers, as {@code response.headers().map()} has them, and the body or null. */
  public HttpStatusException(int status, Map<String, List<String>> headers, String body) {
    this(status, headers, body, null);
  }

  /** Takes only the status, and the value of the header {@code Retry-After} or null. */
  public HttpStatusException(int status, String retryAfter) {
    this(status, retryAfter == null ? null : Map.of("retry-after", List.of(retryAfter)), null,
        parse(Objects.toString(retryAfter, "").strip()));
  }

  private HttpStatusException(int status, Map<String, List<String>> all, String body, Duration retryAfter) {
    super("the service has answered " + status);
    this.status = status;
    this.retryAfter = retryAfter;
    this.body = body == null ? null : body.substring(0, Math.min(body.length(), MOST_BODY_CHARACTERS));
    Objects.requireNonNullElse(all, Map.<String, List<String>>of()).forEach((name, values) -> {
      // HttpURLConnection has the status line under the name null.
      if (name != null && WAIT_HEADERS.matcher(name).matches()) {
        headers.put(name.toLowerCase(Locale.ROOT), String.join(", ", values));
      }
    });
  }

  /** Returns the status. */
  public int status() {
    return status;
  }

  /** Returns the wait in a {@code Retry-After} that was given by itself. Only the database reads whole headers. */
  public Optional<Duration> retryAfter() {
    return Optional.ofNullable(retryAfter);
  }

  /** Returns the headers that tell of waits, by name in lower case. */
  public Map<String, String> headers() {
    return Collections.unmodifiableMap(headers);
  }

  /** Returns the beginning of the body. */
  public Optional<String> body() {
    return Optional.ofNullable(body);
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
