package tests;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import rdq.Envelope;

class EnvelopeTest {
  private static final Path FIXTURES = Path.of("../../fixtures");

  private static Envelope parse(String json) {
    return Envelope.parse(json.getBytes(UTF_8), DatabaseTest.CODEC);
  }

  private static String text(String name) throws IOException {
    return Files.readString(FIXTURES.resolve(name + ".json"));
  }

  @Test
  void everyFixtureIsRead() throws IOException {
    try (var files = Files.newDirectoryStream(FIXTURES, "*.json")) {
      int count = 0;
      for (Path file : files) {
        assertTrue(Files.readString(file).contains(parse(Files.readString(file)).id().toString()));
        count++;
      }
      assertTrue(count >= 8);
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"dead", "future"})
  void aDeadLetterHasItsHistoryWhateverKeysAreAdded(String name) throws IOException {
    Envelope dead = parse(text(name));
    assertEquals("{\"order\": 42, \"card\": \"4242\"}", new String(dead.payload().orElseThrow(), UTF_8));
    assertEquals(Optional.of(1769860800123456L), dead.seq());
    assertEquals(Instant.parse("2026-01-31T12:00:00.123456Z"), dead.createdAt());
    assertEquals(List.of("FAILED", "RELEASED", "LEASE_EXPIRED", "FAILED"),
        dead.attempts().stream().map(Envelope.Attempt::outcome).toList());
    assertEquals(Optional.of(Map.of("status", 402)), dead.attempts().get(3).detail());
    assertEquals(Optional.of("Zoë's card is declined 💳"), dead.dead().orElseThrow().message());
  }

  @Test
  void whatIsAbsentOrHiddenSaysSo() throws IOException {
    Envelope succeeded = parse(text("succeeded"));
    assertArrayEquals(HexFormat.of().parseHex("00ff0d0a80"), succeeded.payload().orElseThrow());
    assertEquals(Optional.empty(), succeeded.attempts().get(0).startedAt());
    assertEquals(Optional.empty(), parse(text("brief")).payload());
    assertEquals(2, parse(text("in-flight")).attemptCount());
    assertEquals(1, parse(text("edited")).redriveCount());
    assertTrue(parse(text("pending")).nextAttemptAt().isPresent());
    assertTrue(parse(text("redacted")).redacted());
    assertFalse(succeeded.redacted());
  }

  @Test
  void anotherVersionAndOtherJsonAreRefused() throws IOException {
    String newer = text("dead").replace("\"envelope_version\": 1", "\"envelope_version\": 2");
    assertTrue(assertThrows(IllegalArgumentException.class, () -> parse(newer)).getMessage().endsWith("its version is 2"));
    for (String other : List.of("{}", "[]", "null", "{", "{\"envelope_version\": 1, \"id\": 7}")) {
      assertThrows(IllegalArgumentException.class, () -> parse(other), other);
    }
  }
}
