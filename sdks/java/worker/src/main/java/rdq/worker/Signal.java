package rdq.worker;

import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/** Wakes one thread. A signal that comes while the thread is awake ends its next sleep, so none is lost. */
final class Signal {
  private final Semaphore permits = new Semaphore(0);

  void raise() {
    permits.release();
  }

  /** Sleeps until a signal, or for so many nanoseconds. Returns false if it was interrupted. */
  boolean await(long nanos) {
    try {
      permits.tryAcquire(nanos, TimeUnit.NANOSECONDS);
      permits.drainPermits();
      return true;
    } catch (InterruptedException e) {
      return false;
    }
  }
}
