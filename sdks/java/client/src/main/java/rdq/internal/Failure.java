package rdq.internal;

import java.io.PrintWriter;
import java.io.StringWriter;
import java.net.ConnectException;
import java.net.NoRouteToHostException;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.security.cert.CertificateException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.net.ssl.SSLHandshakeException;
import javax.net.ssl.SSLPeerUnverifiedException;
import rdq.HttpStatusException;
import rdq.TaskException;

/** Describes an exception with the keys that {@code rdq.report} takes. */
public final class Failure {
  /** The database cuts texts to their limits. This only bounds what is sent to it. */
  private static final int MOST_CHARACTERS = 131_072;
  private static final int MOST_CAUSES = 100;
  /** Frames count for the fingerprint, so ours would split every cause at an upgrade of the SDK. */
  private static final Pattern OWN_FRAME = Pattern.compile("(?m)^\t+at (?:\\S*/)?rdq\\..*\\R");

  private Failure() {}

  /** Returns the type and message of the root cause, the whole stack, and the facts for its class. */
  public static Map<String, Object> of(Throwable error) {
    List<Throwable> chain = chain(error);
    var failure = new HashMap<String, Object>();
    failure.put("type", typeOf(chain.get(chain.size() - 1)));
    // If the root cause has no message, the nearest wrapper has the best one.
    chain.forEach(link -> putText(failure, "message", link::getMessage));
    putText(failure, "stack", () -> stack(error));
    // A suppressed exception counts only if it has a class, because most come from cleaning up after the first.
    List<List<Throwable>> members =
        Stream.concat(Stream.of(chain), suppressed(chain).filter(other -> other.stream().anyMatch(Failure::isMark))).toList();
    var chains = new LinkedHashSet<List<Map<String, ?>>>();
    members.forEach(member -> chains.add(facts(member, failure)));
    failure.put("chains", chains);
    var raised = members.stream().flatMap(Failure::raised).distinct().toList();
    if (!raised.stream().allMatch(List::isEmpty)) {
      failure.put("raised", raised);
    }
    // A mark says all, so nothing behind it counts.
    var hints = chain.stream().takeWhile(link -> !isMark(link)).map(link -> orNull(() -> Hints.of(link)))
        .filter(Objects::nonNull).distinct().toList();
    if (!hints.isEmpty()) {
      failure.put("hints", hints);
    }
    if (chains.contains(List.of(Map.of("class", "PERMANENT")))) {
      // A schema that knows no chains must not retry this either.
      failure.put("class", "PERMANENT");
    } else if (chains.size() > 1) {
      failure.remove("class");
    }
    return failure;
  }

  /** Returns what is known of each link, from which the database decides. A mark stands for all, and adds to the failure. */
  private static List<Map<String, ?>> facts(List<Throwable> chain, Map<String, Object> failure) {
    var links = new ArrayList<Map<String, ?>>();
    for (Throwable link : chain) {
      if (link instanceof TaskException own) {
        failure.put("class", own.errorClass());
        own.group().ifPresent(name -> failure.putIfAbsent("cause", Json.storable(name)));
        own.retryAfter().ifPresent(wait -> putWait(failure, wait, own.holdsLane()));
        return List.of(Map.of("class", own.errorClass()));
      } else if (link instanceof HttpStatusException http) {
        http.retryAfter().ifPresent(wait -> putWait(failure, wait, http.status() == 429 || http.status() == 503));
        return List.of(answer(http));
      }
      links.add(Map.of("type", typeOf(link), "unsent", isUnsent(link)));
    }
    return links;
  }

  /** Returns a chain's elements of {@code raised}, from which the database decides whether the other side was only busy. */
  private static Stream<List<Map<String, ?>>> raised(List<Throwable> chain) {
    var links = new ArrayList<Map<String, ?>>();
    for (Throwable link : chain) {
      Optional.ofNullable(orNull(() -> Hints.link(link))).ifPresent(links::add);
      if (isMark(link)) {
        break;
      }
    }
    // JavaMail chains the replies for all recipients as causes, although they have come together.
    boolean areReplies = !links.isEmpty() && links.stream().allMatch(link -> link.containsKey("reply"));
    return areReplies ? links.stream().map(List::of) : Stream.of(links);
  }

  private static Map<String, ?> answer(HttpStatusException http) {
    var headers = new HashMap<>(http.headers());
    headers.replaceAll((name, value) -> Json.storable(value));
    var answer = new HashMap<String, Object>(Map.of("status", http.status(), "headers", headers));
    http.body().ifPresent(body -> answer.put("body", Json.storable(body)));
    return answer;
  }

  /** Returns the chain of each exception that a link of this one has suppressed. */
  public static Stream<List<Throwable>> suppressed(List<Throwable> chain) {
    return chain.stream().flatMap(link -> Stream.of(link.getSuppressed())).map(Failure::chain);
  }

  /** Tells whether an exception states the class of its failure. */
  public static boolean isMark(Throwable link) {
    return link instanceof TaskException || link instanceof HttpStatusException;
  }

  /** Tells whether no connection was made, or its certificate rejected. Each client has its own class for a timeout of that. */
  private static boolean isUnsent(Throwable link) {
    return link instanceof ConnectException || link instanceof UnknownHostException || link instanceof NoRouteToHostException
        || link instanceof SSLHandshakeException && orNull(link::getCause) instanceof CertificateException
        || link instanceof SSLPeerUnverifiedException
        || typeOf(link).endsWith("ConnectTimeoutException")
        || link instanceof SocketTimeoutException && "connect timed out".equalsIgnoreCase(orNull(link::getMessage));
  }

  private static String typeOf(Throwable link) {
    return link instanceof HttpStatusException http ? "http." + http.status() : link.getClass().getName();
  }

  private static void putWait(Map<String, Object> failure, Duration wait, boolean holdsLane) {
    failure.put("retry_after", Math.min(Math.max(Sql.seconds(wait), (double) failure.getOrDefault("retry_after", 0.0)), 1e9));
    if (holdsLane) {
      failure.put("hold_lane", true);
    }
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
    } catch (RuntimeException | LinkageError | StackOverflowError | OutOfMemoryError e) {
      return null;
    }
  }
}
