package rdq;

import java.io.IOException;
import java.util.Objects;

/** Converts payloads to and from JSON, with the library that your application has. It must be thread-safe. */
public final class JsonCodec {
  private final Encoder encoder;
  private final Decoder decoder;

  private JsonCodec(Encoder encoder, Decoder decoder) {
    this.encoder = Objects.requireNonNull(encoder, "encoder");
    this.decoder = Objects.requireNonNull(decoder, "decoder");
  }

  /** Makes a codec. For Jackson 2 or 3, it is {@code JsonCodec.of(mapper::writeValueAsBytes, mapper::readValue)}. */
  public static JsonCodec of(Encoder encoder, Decoder decoder) {
    return new JsonCodec(encoder, decoder);
  }

  /**
   * Returns a value as JSON in UTF-8.
   *
   * @throws IllegalArgumentException if the library refuses the value
   */
  public byte[] encode(Object value) {
    try {
      return encoder.encode(value);
    } catch (IOException | RuntimeException e) {
      throw new IllegalArgumentException("cannot encode a " + value.getClass().getName() + " as JSON", e);
    }
  }

  /**
   * Reads JSON in UTF-8.
   *
   * @throws IllegalArgumentException if the library refuses the JSON, or it is {@code null}
   */
  public <T> T decode(byte[] json, Class<T> type) {
    try {
      return type.cast(Objects.requireNonNull(decoder.decode(json, type), "the JSON is null"));
    } catch (IOException | RuntimeException e) {
      throw new IllegalArgumentException("cannot decode the JSON as a " + type.getName(), e);
    }
  }

  /** The half of a library that writes. */
  @FunctionalInterface
  public interface Encoder {
    /** Returns a value as JSON in UTF-8. */
    byte[] encode(Object value) throws IOException;
  }

  /** The half of a library that reads. */
  @FunctionalInterface
  public interface Decoder {
    /** Returns an instance of the type. For {@code Map.class}, it has maps, lists, strings, numbers and booleans. */
    Object decode(byte[] json, Class<?> type) throws IOException;
  }
}
