package rdq;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Instant;
import java.util.Map;
import rdq.internal.Json;

/** The limits of {@code rdq._check_task}. A guard checks them before its call, which a later refusal would lose. */
final class Limits {
  private static final int MOST_ATTEMPTS = 10_000;
  private static final int MOST_KEY_BYTES = 65_536;
  private static final int MOST_LABEL_CHARACTERS = 240;
  private static final int MOST_HEADER_BYTES = 16_384;
  private static final Instant FIRST_TIME = Instant.parse("0001-01-01T00:00:00Z");
  private static final Instant LAST_TIME = Instant.parse("9999-12-31T23:59:59.999999Z");

  private Limits() {}

  /** Takes the options and headers of a {@link NewTask}. */
  static void check(Map<String, Object> options, Map<String, String> headers) {
    if (options.get("max_attempts") instanceof Integer attempts) {
      require(attempts >= 1 && attempts <= MOST_ATTEMPTS, "maxAttempts must be 1 to " + MOST_ATTEMPTS);
    }
    checkKey("dedupeKey", options.get("dedupe_key"));
    checkKey("lane", options.get("lane"));
    if (options.get("handler_version") instanceof String version) {
      require(version.codePoints().count() <= MOST_LABEL_CHARACTERS,
          "handlerVersion may have " + MOST_LABEL_CHARACTERS + " characters");
    }
    if (options.get("content_type") instanceof String type) {
      require(type.length() <= MOST_LABEL_CHARACTERS && type.matches("[ -~]+"),
          "contentType must have 1 to " + MOST_LABEL_CHARACTERS + " printable characters of ASCII");
    }
    checkTimes(options);
    require(headers.keySet().stream().noneMatch(name -> name.startsWith("rdq.")), "no header's name may begin with \"rdq.\"");
    require(!headers.containsValue(null), "no header may be null");
    // PostgreSQL measures its own JSON, which has a space after each colon and comma.
    require(Json.write(headers).getBytes(UTF_8).length + 2 * headers.size() - 1 <= MOST_HEADER_BYTES,
        "the headers may have " + MOST_HEADER_BYTES + " bytes");
  }

  private static void checkKey(String option, Object value) {
    if (value instanceof String key) {
      require(!key.isEmpty() && key.getBytes(UTF_8).length <= MOST_KEY_BYTES,
          option + " must have 1 to " + MOST_KEY_BYTES + " bytes");
    }
  }

  private static void checkTimes(Map<String, Object> options) {
    for (var option : Map.of("give_up_at", "giveUpAt", "run_at", "runAt").entrySet()) {
      if (options.get(option.getKey()) instanceof Instant time) {
        require(isUsable(time), option.getValue() + " must be in the years 1 to 9999");
      }
    }
    if (options.get("delay") instanceof Double seconds) {
      // The cast cannot overflow, and ofEpochMilli takes every long.
      Instant start = Instant.ofEpochMilli((long) (System.currentTimeMillis() + seconds * 1e3));
      require(isUsable(start), "delay must end in the years 1 to 9999");
    }
  }

  private static boolean isUsable(Instant time) {
    return !time.isBefore(FIRST_TIME) && !time.isAfter(LAST_TIME);
  }

  private static void require(boolean condition, String complaint) {
    if (!condition) {
      throw new IllegalArgumentException("a failure of this call could not be stored: " + complaint);
    }
  }
}
