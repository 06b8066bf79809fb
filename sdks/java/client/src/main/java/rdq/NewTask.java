package rdq;

import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.function.Consumer;
import rdq.internal.Failure;
import rdq.internal.Json;
import rdq.internal.Names;
import rdq.internal.Repeats;
import rdq.internal.Sql;

/** A task that is not submitted yet, from {@link TaskType#with}. It is immutable: each option returns a copy. */
public final class NewTask {
  private final TaskType<?> type;
  private final Payload payload;
  private final Map<String, String> headers;
  private final Map<String, Object> options;

  NewTask(TaskType<?> type, Payload payload, Map<String, String> headers, Map<String, Object> options) {
    this.type = type;
    this.payload = payload;
    this.headers = headers;
    this.options = options;
  }

  /** Gives the task an id of your own, which makes the submit idempotent for as long as the task is kept. */
  public NewTask id(UUID id) {
    return set("task_id", id);
  }

  /** Joins a waiting task of this handler that has the same key; or also a running one, by the queue's dedupe_while. */
  public NewTask dedupeKey(String key) {
    return set("dedupe_key", key);
  }

  /** Puts the task into a lane, such as a tenant, whose limits, breaker and order it shares. */
  public NewTask lane(String lane) {
    return set("lane", lane);
  }

  /** Sets the earliest start. */
  public NewTask runAt(Instant time) {
    return set("run_at", time);
  }

  /** Puts off the start, by the database's clock. With {@link #runAt} as well, the later time counts. */
  public NewTask delay(Duration delay) {
    return set("delay", Sql.seconds(delay));
  }

  /** Sets the deadline, in place of the queue's {@code give_up_after}. */
  public NewTask giveUpAt(Instant time) {
    return set("give_up_at", time);
  }

  /** Sets the budget, from 1 to 10,000, in place of the handler's or the queue's. */
  public NewTask maxAttempts(int attempts) {
    return set("max_attempts", attempts);
  }

  /** Names the version of the handler that the task was made for. */
  public NewTask handlerVersion(String version) {
    return set("handler_version", version);
  }

  /** Sets the media type, which is otherwise {@code application/json} or {@code application/octet-stream}. */
  public NewTask contentType(String contentType) {
    return set("content_type", contentType);
  }

  /**
   * Records the failure that made you submit this work as attempt 1. It does not use up the budget, unless the task's or
   * its handler's own is 1. Outside a transaction, the submit then waits out a short outage, as a guard does. A
   * {@link SnoozeException} only delays the task.
   */
  public NewTask error(Throwable error) {
    return set("error", SnoozeException.in(error).<Object>map(SnoozeException::delay).orElseGet(() -> Failure.of(error)));
  }

  /** Adds a header. Together they may have 16 KiB, and no name may begin with {@code rdq.}. */
  public NewTask header(String name, String value) {
    var copy = new HashMap<>(headers);
    copy.put(Objects.requireNonNull(name, "name"), Objects.requireNonNull(value, "value"));
    return new NewTask(type, payload, copy, options);
  }

  private NewTask set(String option, Object value) {
    var copy = new HashMap<>(options);
    copy.put(option, Objects.requireNonNull(value, option));
    return new NewTask(type, payload, headers, copy);
  }

  boolean hasFailed() {
    return options.containsKey("error");
  }

  NewTask traced(Consumer<Map<String, String>> tracing) {
    var all = new HashMap<String, String>();
    tracing.accept(all);
    all.putAll(headers);
    return new NewTask(type, payload, all, options);
  }

  void requireStorable() {
    Names.check("queue", type.queue());
    Names.check("handler", type.handler());
    Limits.check(options, headers);
  }

  Encoded encode(JsonCodec codec, Repeats batch) {
    var all = new HashMap<>(options);
    if (!headers.isEmpty()) {
      all.put("headers", headers);
    }
    if (all.get("error") instanceof Duration snooze) {
      // It is no failure, so no later task can name it by its position.
      batch.next(null);
      all.put("error", Map.of("class", SnoozeException.CLASS));
      all.put("delay", Math.max((double) all.getOrDefault("delay", 0.0), Sql.seconds(snooze)));
    } else {
      all.compute("error", (key, failure) -> batch.next(failure));
    }
    boolean raw = type.payloadType() == byte[].class;
    String contentType = Objects.toString(all.remove("content_type"), raw ? null : "application/json");
    return new Encoded(type, payload.bytes(codec), contentType, all.isEmpty() ? null : Json.write(all),
        (UUID) all.get("task_id"), (String) all.get("lane"), (double) all.getOrDefault("delay", 0.0));
  }

  /** A task as the database takes it. The options are JSON. All but the type and the payload may be null. */
  record Encoded(
      TaskType<?> type, byte[] payload, String contentType, String options, UUID id, String lane, double delaySeconds) {
    /** Returns a UUID of version 7: 48 bits of time, the version, and chance (RFC 9562, section 5.7). */
    private static UUID newId() {
      UUID random = UUID.randomUUID();
      long high = System.currentTimeMillis() << 16 | 0x7000 | random.getMostSignificantBits() & 0xFFF;
      return new UUID(high, random.getLeastSignificantBits());
    }

    /** Returns the task with an id, so that a repeat makes no second task. */
    Encoded withId() {
      if (id != null) {
        return this;
      }
      UUID made = newId();
      return new Encoded(type, payload, contentType, optionsWith("task_id", made), made, lane, delaySeconds);
    }

    /** Returns the task as it is stored after a call has thrown this: with at least the delay of a snooze. */
    Encoded after(Throwable error) {
      return SnoozeException.in(error).map(snooze -> Math.max(delaySeconds, Sql.seconds(snooze.delay())))
          .map(seconds -> new Encoded(type, payload, contentType, optionsWith("delay", seconds), id, lane, seconds))
          .orElse(this);
    }

    /** Of two members with one key, a jsonb keeps the last. */
    private String optionsWith(String key, Object value) {
      String added = Json.write(Map.of(key, value));
      return options == null ? added : options.substring(0, options.length() - 1) + "," + added.substring(1);
    }
  }
}
