package rdq.internal;

import java.io.PrintWriter;
import java.io.StringWriter;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import rdq.TaskException;

/** Describes an exception with the keys that {@code rdq.report} takes. */
public final class Failure {
  /** The database cuts texts to their limits. This only bounds what is sent to it. */
  private static final int MOST_CHARACTERS = 131_072;
  private static final int MOST_CAUSES = 100;
  /** Frames count for the fingerprint, so ours would split every cause at an upgrade of the SDK. */
  private static final Pattern OWN_FRAME = Pattern.compile("(?m)^\t+at (?:\\S*/)?rdq\\..*\\R");

  private Failure() {}

  /** Returns the type and message of the root cause, the whole stack, and what a {@link TaskException} says. */
  public static Map<String, Object> of(Throwable error) {
    List<Throwable> chain = chain(error);
    var failure = new HashMap<String, Object>();
    failure.put("type", chain.get(chain.size() - 1).getClass().getName());
    // If the root cause has no message, the nearest wrapper has the best one.
    chain.forEach(link -> putText(failure, "message", link::getMessage));
    putText(failure, "stack", () -> stack(error));
    chain.stream().filter(TaskException.class::isInstance).map(TaskException.class::cast).findFirst().ifPresent(own -> {
      failure.put("class", own.errorClass());
      failure.put("hold_lane", own.holdsLane());
      putText(failure, "cause", () -> own.group().orElse(null));
      own.retryAfter().ifPresent(wait -> failure.put("retry_after", Math.min(Math.max(Sql.seconds(wait), 0), 1e9)));
    });
    return failure;
  }

  /** Returns an exception and its causes, the root last. A cycle ends before its first repetition. */
  public static List<Throwable> chain(Throwable error) {
    var chain = new ArrayList<Throwable>();
    for (Throwable link = error; link != null && chain.size() < MOST_CAUSES && !chain.contains(link); ) {
      chain.add(link);
      link = orNull(link::getCause);
    }
    return chain;
  }

  private static String stack(Throwable error) {
    var text = new StringWriter();
    error.printStackTrace(new PrintWriter(text));
    return OWN_FRAME.matcher(text.toString().replace(System.lineSeparator(), "\n")).replaceAll("");
  }

  private static void putText(Map<String, Object> failure, String key, Supplier<String> source) {
    String text = orNull(source);
    if (text != null && text.length() > MOST_CHARACTERS) {
      // A stack ends with its root cause, so the middle goes.
      text = text.substring(0, MOST_CHARACTERS / 2) + "\n...\n" + text.substring(text.length() - MOST_CHARACTERS / 2);
    }
    if (text != null) {
      failure.put(key, Json.storable(text));
    }
  }

  /** Runs code of the exception itself, which may be broken too. */
  private static <T> T orNull(Supplier<T> source) {
    try {
      return source.get();
    } catch (RuntimeException | StackOverflowError | OutOfMemoryError e) {
      return null;
    }
  }
}
