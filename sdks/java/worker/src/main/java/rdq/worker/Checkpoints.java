package rdq.worker;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.lang.invoke.MethodType;
import java.sql.SQLException;
import java.util.Optional;
import java.util.UUID;
import java.util.regex.Pattern;
import rdq.JsonCodec;
import rdq.PermanentException;
import rdq.RdqException;
import rdq.internal.Json;

/** Loads and saves the checkpoints of a worker's tasks. It passes on no exception of the codec, which may quote them. */
final class Checkpoints implements AutoCloseable {
  private static final int MOST_BYTES = 64 * 1024;
  private static final String TOO_DEEP_OR_LARGE = "RD002|RD006";
  /** The SQLSTATEs of bad data, such as a character that the encoding lacks, and of a limit. */
  private static final String UNSTORABLE = "(22|54)...";
  /** JSON as far as its tokens go. A lenient library writes NaN without quotes, and reads it back. */
  private static final Pattern TOKENS =
      Pattern.compile("(?:\"(?:[^\"\\\\]++|\\\\.)*+\"|[-+.\\deE\\s,:\\[\\]{}]++|true|false|null)*+");

  private final JsonCodec codec;
  private final SessionPool sessions;

  Checkpoints(Settings settings) {
    codec = settings.codec();
    sessions = new SessionPool(settings.dataSource());
  }

  <T> Optional<T> load(UUID id, UUID token, Class<T> type) throws SQLException {
    String sql = "select rdq.load_checkpoint(?::uuid, ?::uuid)";
    String json = sessions.call(session -> session.query(row -> row.getString(1), sql, id, token)).get(0);
    try {
      return Optional.ofNullable(json).map(text -> codec.decode(text.getBytes(UTF_8), boxed(type)));
    } catch (IllegalArgumentException e) {
      throw new IllegalArgumentException("the checkpoint cannot be decoded as a " + type.getName() + typeOfCause(e));
    }
  }

  void save(UUID id, UUID token, Object value) throws SQLException {
    String json = value == null ? null : encode(value);
    String sql = "select rdq.save_checkpoint(?::uuid, ?::uuid, ?::jsonb)";
    try {
      sessions.call(session -> session.query(row -> null, sql, id, token, json));
    } catch (SQLException e) {
      // Without the cause, which may quote the value.
      String state = String.valueOf(e.getSQLState());
      if (state.matches(TOO_DEEP_OR_LARGE)) {
        throw new PermanentException(new RdqException(e).getMessage());
      } else if (state.matches(UNSTORABLE)) {
        throw new PermanentException("the database cannot store the checkpoint (" + state + ")");
      }
      throw e;
    }
  }

  /** Returns {@code Long.class} for {@code long.class}, which has the same static type but can cast nothing. */
  @SuppressWarnings("unchecked")
  static <T> Class<T> boxed(Class<T> type) {
    return (Class<T>) MethodType.methodType(type).wrap().returnType();
  }

  /** Refuses what PostgreSQL cannot parse, and would quote in its log. */
  private String encode(Object value) {
    String refusal = "the checkpoint, a " + value.getClass().getName() + ", must be JSON without NaN, NUL or unpaired surrogates";
    String json;
    int size;
    try {
      byte[] bytes = codec.encode(value);
      json = new String(bytes, UTF_8);
      // Writing it again checks its strings, and drops the codec's spaces and escapes, which do not count for the limit.
      size = json.equals("null") ? 0 : Json.write(codec.decode(bytes, Object.class)).getBytes(UTF_8).length;
    } catch (IllegalArgumentException e) {
      throw new PermanentException(refusal + typeOfCause(e));
    }
    if (size > MOST_BYTES) {
      throw new PermanentException("the checkpoint has " + size + " bytes, and the limit is " + MOST_BYTES
          + ". Keep the data elsewhere, and save a key or a position. Nothing was changed.");
    } else if (!TOKENS.matcher(json).matches()) {
      throw new PermanentException(refusal);
    }
    return json;
  }

  private static String typeOfCause(Exception error) {
    return error.getCause() == null ? "" : " (" + error.getCause().getClass().getName() + ")";
  }

  @Override
  public void close() {
    sessions.close();
  }
}
