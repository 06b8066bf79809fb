package tests;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import rdq.AmbiguousException;
import rdq.Envelope;
import rdq.HttpStatusException;
import rdq.PermanentException;
import rdq.Rdq;
import rdq.TaskType;
import rdq.TransientException;

class FailureTest extends DatabaseTest {
  /** Lets one task fail with each of the errors, and returns the tasks. */
  private List<Envelope> fail(List<Rdq.Work> errors) throws InterruptedException {
    List<UUID> ids = IntStream.range(0, errors.size()).mapToObj(this::submit).toList();
    worker().handle(charge, (task, context) -> errors.get(task.payload().order()).run()).build().runUntilIdle();
    return ids.stream().map(rdq::envelope).toList();
  }

  private static Rdq.Work throwing(Supplier<Exception> error) {
    return () -> {
      throw error.get();
    };
  }

  private static Rdq.Work wrapped(Supplier<Exception> root) {
    return throwing(() -> new CompletionException(new IllegalStateException("the charge has failed", root.get())));
  }

  @Test
  void wrappedErrorsGiveTrueCausesAndDifferentOnesStayApart() throws InterruptedException {
    configure("{\"max_attempts\": 1}");
    List<Envelope> dead = fail(List.of(
        wrapped(() -> new IOException("no answer for order 41")),
        wrapped(() -> new IOException("no answer for order 42")),
        wrapped(() -> new IOException("the disk is full")),
        wrapped(() -> new TimeoutException("no answer for order 41"))));
    List<String> causes = dead.stream().map(task -> task.dead().orElseThrow().fingerprint()).toList();
    assertEquals(causes.get(0), causes.get(1));
    assertEquals(3, Set.copyOf(causes).size());
    Envelope.Attempt first = dead.get(0).attempts().get(0);
    assertEquals(Optional.of("java.io.IOException"), first.errorType());
    assertEquals(Optional.of("no answer for order 41"), first.message());
    String stack = first.stack().orElseThrow();
    assertTrue(stack.contains("the charge has failed") && stack.contains("at tests.FailureTest"), stack);
    assertFalse(stack.contains("at rdq."), stack);
  }

  @Test
  void theHandlerGivesTheClassOrLeavesItToTheQueue() throws InterruptedException {
    configure("{\"error_rules\": [{\"match\": \"java.io.IOException\", \"class\": \"PERMANENT\"}]}");
    List<Envelope> tasks = fail(List.of(
        wrapped(() -> new PermanentException("no such order")),
        wrapped(() -> new TransientException("closed", new IOException()).retryAfter(Duration.ofHours(9)).groupAs("bank")),
        wrapped(() -> new AmbiguousException("perhaps sent")),
        wrapped(IOException::new)));
    assertEquals(List.of("PERMANENT", "TRANSIENT", "AMBIGUOUS", "PERMANENT"),
        tasks.stream().map(task -> task.attempts().get(0).errorClass().orElseThrow()).toList());
    Envelope.Attempt closed = tasks.get(1).attempts().get(0);
    assertEquals(9, Duration.between(closed.finishedAt(), tasks.get(1).nextAttemptAt().orElseThrow()).toHours());
    assertEquals(Optional.of("closed"), closed.message());
    assertEquals(Optional.of(Map.of("rdq_cause", "bank")), closed.detail());
  }

  @Test
  void anAnswerIsKeptAsTheDetailAndNowhereElse() throws InterruptedException {
    var headers = Map.of("Set-Cookie", List.of("secret"), "X-RateLimit-Remaining", List.of("7", "8"));
    List<Envelope> tasks = fail(List.of(
        throwing(() -> new HttpStatusException(422, headers, "secret\0" + "ü".repeat(1 << 20))),
        throwing(() -> new HttpStatusException(403, "1, 7200.0"))));
    Envelope.Attempt refused = tasks.get(0).attempts().get(0);
    Map<?, ?> detail = (Map<?, ?>) refused.detail().orElseThrow();
    assertEquals(Map.of("x-ratelimit-remaining", "7, 8"), detail.get("headers"));
    assertEquals("secret\ufffd" + "ü".repeat(2037) + "\n[cut by rdq]", detail.get("body"));
    assertEquals(Optional.of("the service has answered 422"), refused.message());
    assertFalse(refused.stack().orElseThrow().contains("secret"));
    Envelope throttled = tasks.get(1);
    Duration wait = Duration.between(throttled.attempts().get(0).finishedAt(), throttled.nextAttemptAt().orElseThrow());
    assertEquals(2, wait.toHours());
  }

  @Test
  void noErrorIsTooOddToBeRecorded() throws InterruptedException {
    var cycle = new IOException("cycle");
    cycle.initCause(new IllegalStateException("back", cycle));
    List<Envelope> tasks = fail(List.of(
        throwing(() -> new IOException("a\0b\ud83dc")),
        throwing(() -> cycle),
        throwing(Unreadable::new),
        () -> recurse(0),
        throwing(InterruptedException::new),
        throwing(CancellationException::new),
        wrapped(() -> new IOException("💳".repeat(1 << 20))),
        throwing(() -> new TransientException("never").retryAfter(ChronoUnit.FOREVER.getDuration()))));
    tasks.forEach(task -> assertEquals(List.of("FAILED"), outcomes(task.id())));
    assertEquals(Optional.of("a\ufffdb\ufffdc"), tasks.get(0).attempts().get(0).message());
    assertEquals(Optional.of(Unreadable.class.getName()), tasks.get(2).attempts().get(0).errorType());
    assertEquals(Optional.of("java.lang.StackOverflowError"), tasks.get(3).attempts().get(0).errorType());
  }

  @Test
  void aPayloadThatDoesNotFitIsADeadLetterAtOnce() throws InterruptedException {
    for (String payload : List.of("{\"order\": \"x\"}", "null", "", "\0")) {
      rdq.submit(TaskType.ofBytes(queue, "charge").with(payload.getBytes(UTF_8)));
    }
    worker().handle(charge, (task, context) -> {}).build().runUntilIdle();
    assertEquals(Collections.nCopies(4, "PERMANENT"),
        tasks().stream().map(id -> rdq.envelope(id).dead().orElseThrow().reason()).toList());
  }

  private static int recurse(int depth) {
    return recurse(depth + 1) + 1;
  }

  private static final class Unreadable extends Exception {
    private static final long serialVersionUID = 1;

    @Override
    public String getMessage() {
      throw new UnsupportedOperationException();
    }
  }
}
