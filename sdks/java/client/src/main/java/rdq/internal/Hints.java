package rdq.internal;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import rdq.HttpStatusException;

/**
 * Reads what the exceptions of libraries carry: a status, codes, and a request to wait. No library is known here, only the
 * getters that they commonly have. The database judges what is found, and it changes no class.
 */
final class Hints {
  private static final List<List<String>> STATUSES = paths("statusCode", "getStatusCode", "getStatusCode.value", "status",
      "getStatus", "getResponse.getStatusCode", "getResponse.getStatus", "getResponseCode", "getReturnCode", "code", "getCode");
  private static final List<List<String>> HEADERS = paths("getResponseHeaders", "responseHeaders", "headers", "getHeaders",
      "getResponse.getHeaders", "awsErrorDetails.sdkHttpResponse.headers");
  private static final List<List<String>> CODES = paths("getSQLState", "getSqlState", "getStatus.getCode", "getResultCode");
  /** AWS throttles with a 400, so its code is reported beside the status. */
  private static final List<List<String>> SERVICE_CODES = paths("awsErrorDetails.errorCode", "getErrorCode");
  /** With these, AWS, Stripe and Anthropic say more than with a status, which in a stream is 200. */
  private static final List<List<String>> VENDOR_CODES =
      paths("awsErrorDetails.errorCode", "getErrorCode", "getStripeError.getCode", "errorType.get.toString");
  /** How headers that are no map give one of their values. */
  private static final List<String> LOOKUPS = List.of("getFirst", "values", "getValue", "get");
  /** Anything longer, or with a space, is a message, which may quote the payload. */
  private static final Pattern CODE = Pattern.compile("[\\w.]{1,100}");
  /** JavaMail's getter. SMTP shares its numbers with HTTP, but not their meaning. */
  private static final List<String> REPLY = List.of("getReturnCode");
  /** The trailers of gRPC give a value only for a key of gRPC's own class, so their text is read. */
  private static final List<String> TRAILERS = List.of("getTrailers", "toString");
  /** With any other value than a number, such as a negative one, the server forbids a retry. */
  private static final Pattern PUSHBACK = Pattern.compile("[(,]grpc-retry-pushback-ms=(?:(\\d{1,18})[,)])?");
  private static final Pattern DETAILS = Pattern.compile("[(,]grpc-status-details-bin=([A-Za-z0-9+/]+)=*[,)]");
  /** A RetryInfo in an encoded status: the seconds of its delay as a varint, and whether nanoseconds follow. */
  private static final Pattern RETRY_INFO = Pattern.compile(
      "/google\\.rpc\\.RetryInfo\\x12.\\n.(?:\\x08([\\x80-\\xff]{0,5}[\\x00-\\x7f]))?(\\x10)?", Pattern.DOTALL);
  private static final long NO_PUSHBACK = -1;
  /** As a 500 does, these codes of gRPC leave the work in doubt, also with a pushback. */
  private static final List<String> IN_DOUBT = List.of("CANCELLED", "DATA_LOSS", "DEADLINE_EXCEEDED", "INTERNAL", "UNKNOWN");

  /** The getters of each class, by name. Asking for a method that is missing would cost an exception each time. */
  private static final ClassValue<Map<String, Method>> GETTERS = new ClassValue<>() {
    @Override
    protected Map<String, Method> computeValue(Class<?> type) {
      var getters = new HashMap<String, Method>();
      for (Method method : type.getMethods()) {
        if (method.getParameterCount() == 0 && method.getReturnType() != void.class
            && !Modifier.isStatic(method.getModifiers())) {
          getters.put(method.getName(), method);
        }
      }
      return getters;
    }
  };

  private Hints() {}

  /** Returns one element of a failure's {@code hints}, or null if the exception carries nothing. */
  static Map<String, ?> of(Throwable error) {
    for (List<String> path : STATUSES) {
      if (read(error, path) instanceof Integer status && status >= 400 && status < 600) {
        var hint = new HashMap<String, Object>(Map.of("status", status, "headers", waits(status, error)));
        List<String> codes = codes(error, SERVICE_CODES);
        if (!codes.isEmpty()) {
          hint.put("codes", codes);
        }
        return hint;
      }
    }
    List<String> codes = codes(error, CODES);
    long wait = pushback(error);
    if (wait > 0) {
      return Map.of("codes", codes, "headers", Map.of("retry-after", Long.toString(wait)));
    }
    return codes.isEmpty() ? null : Map.of("codes", codes);
  }

  /** Returns one link of a failure's {@code raised}, or null if the exception carries nothing. */
  static Map<String, ?> link(Throwable error) {
    // A success counts too: after a partial send, the outermost reply is the 250 with which the mail was accepted.
    if (read(error, REPLY) instanceof Integer reply && reply >= 200 && reply < 600) {
      return Map.of("reply", reply);
    } else if (pushback(error) != NO_PUSHBACK) {
      return Map.of("busy", codes(error, CODES).stream().noneMatch(IN_DOUBT::contains));
    }
    var link = new HashMap<String, Object>(Objects.requireNonNullElse(of(error), Map.of()));
    link.remove("headers");
    var codes = new LinkedHashSet<Object>(link.get("codes") instanceof List<?> known ? known : List.of());
    codes.addAll(codes(error, VENDOR_CODES));
    if (read(error, List.of("cancellationReasons")) instanceof List<?> reasons) { // DynamoDB
      reasons.forEach(reason -> codes.addAll(codes(reason, paths("code"))));
    }
    if (!codes.isEmpty()) {
      link.put("codes", List.copyOf(codes));
    }
    return link.isEmpty() ? null : link;
  }

  /** Returns the whole seconds after which a gRPC server has asked for a call again. */
  private static long pushback(Throwable error) {
    if (!(read(error, TRAILERS) instanceof String trailers)) {
      return NO_PUSHBACK;
    }
    Matcher given = PUSHBACK.matcher(trailers);
    if (given.find()) {
      return given.group(1) == null ? NO_PUSHBACK : Math.ceilDiv(Long.parseLong(given.group(1)), 1000);
    }
    Matcher details = DETAILS.matcher(trailers);
    Matcher info = RETRY_INFO.matcher(
        details.find() ? new String(Base64.getDecoder().decode(details.group(1)), StandardCharsets.ISO_8859_1) : "");
    if (!info.find()) {
      return NO_PUSHBACK;
    }
    long seconds = 0;
    String varint = Objects.requireNonNullElse(info.group(1), "");
    for (int place = 0; place < varint.length(); place++) {
      seconds |= (varint.charAt(place) & 0x7fL) << 7 * place;
    }
    return seconds + (info.group(2) == null ? 0 : 1);
  }

  private static List<String> codes(Object error, List<List<String>> paths) {
    var codes = new ArrayList<String>();
    for (List<String> path : paths) {
      Object found = read(error, path);
      if ((found instanceof Enum<?> constant ? constant.name() : found) instanceof String code && CODE.matcher(code).matches()) {
        codes.add(code);
      }
    }
    return codes;
  }

  /** Returns the headers that tell of waits, as an answer keeps them. Any other may be a secret. */
  private static Map<String, String> waits(int status, Throwable error) {
    var all = new HashMap<String, List<String>>();
    for (List<String> path : HEADERS) {
      Object headers = read(error, path);
      if (headers instanceof Map<?, ?> map) {
        map.forEach((name, values) -> all.put(String.valueOf(name), texts(values)));
      } else if (headers != null) {
        all.put("retry-after", texts(lookUp(headers, "Retry-After")));
      }
    }
    all.values().removeIf(List::isEmpty);
    return new HttpStatusException(status, all, null).headers();
  }

  private static List<String> texts(Object values) {
    Stream<?> each = values instanceof Collection<?> many ? many.stream() : Stream.ofNullable(values);
    return each.filter(String.class::isInstance).map(value -> Json.storable((String) value)).toList();
  }

  private static Object lookUp(Object headers, String name) {
    for (Method method : headers.getClass().getMethods()) {
      if (LOOKUPS.contains(method.getName()) && List.of(method.getParameterTypes()).equals(List.of(String.class))) {
        return call(method, headers, name);
      }
    }
    return null;
  }

  /** Follows a path of getters, and returns null where one is missing or fails. */
  private static Object read(Object value, List<String> path) {
    for (String name : path) {
      Method getter = value == null ? null : GETTERS.get(value.getClass()).get(name);
      value = getter == null ? null : call(getter, value);
    }
    return value;
  }

  private static Object call(Method method, Object target, Object... arguments) {
    try {
      // The method is public, but its class may not be.
      method.trySetAccessible();
      return method.invoke(target, arguments);
    } catch (ReflectiveOperationException e) {
      return null;
    }
  }

  private static List<List<String>> paths(String... paths) {
    return Stream.of(paths).map(path -> List.of(path.split("\\."))).toList();
  }
}
