package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import rdq.NewTask;
import rdq.Rdq;
import rdq.Submitted;
import rdq.worker.Worker;

/** A failure that repeats within a batch travels once, and is recorded for each task. */
class RepeatsTest extends DatabaseTest {
  private final Exception[] errors = {null, new Exception("declined"), new Exception("expired")};
  private final AtomicInteger mostCopies = new AtomicInteger();
  private final DataSource watched = watch(DataSource.class, direct(queue));

  private <T> T watch(Class<T> type, Object real) {
    return type.cast(Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {type}, (proxy, method, arguments) -> {
      mostCopies.accumulateAndGet(Arrays.deepToString(arguments).split("Exception: declined").length - 1, Math::max);
      try {
        Object result = method.invoke(real, arguments);
        Class<?> returned = method.getReturnType();
        return returned == Connection.class || returned == PreparedStatement.class ? watch(returned, result) : result;
      } catch (InvocationTargetException e) {
        throw e.getCause();
      }
    }));
  }

  private void check(boolean handedOver) throws InterruptedException {
    List<Submitted> all = Rdq.create(watched, CODEC).submitAll(IntStream.range(0, 30).mapToObj(n -> {
      NewTask task = charge.with(new Charge(n));
      return handedOver && n % 3 > 0 ? task.error(errors[n % 3]) : task;
    }).toList());
    Worker.builder(watched, CODEC).concurrency(30).handle(charge, (task, context) -> {
      if (task.payload().order() % 3 > 0) {
        throw errors[task.payload().order() % 3];
      }
    }).build().runUntilIdle();
    for (int n = 0; n < all.size(); n++) {
      assertEquals(n % 3 > 0 ? errors[n % 3].getMessage() : null,
          db.queryForObject("select message from rdq.attempt where task_id = ?", String.class, all.get(n).id()));
    }
    assertEquals(1, mostCopies.get());
  }

  @Test
  void aBulkSubmitSendsARepeatedFailureOnce() throws InterruptedException {
    check(true);
  }

  @Test
  void aWorkerSendsARepeatedFailureOnce() throws InterruptedException {
    check(false);
  }
}
