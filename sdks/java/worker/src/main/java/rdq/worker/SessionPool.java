package rdq.worker;

import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import javax.sql.DataSource;
import rdq.RdqException;
import rdq.internal.Sql;

/**
 * The connections on which handlers load and save checkpoints. It opens one only when all that it has are busy. Claims and
 * heartbeats have others, so no save delays them.
 *
 * <p>Calls run in its own threads, because a shutdown interrupts those of the handlers, and that would end a login.
 */
final class SessionPool implements AutoCloseable {
  /** With several connections, saves share the wait for the disk, and one locked task holds up no other. */
  private static final int MOST_SESSIONS = 4;
  /**
   * The refusals that may be gone at the next try: a statement that was prepared before an upgrade, a read-only server, a
   * rollback, a shortage, a lock, a cancel and a fault of the system.
   */
  private static final String PASSING_STATES = "(0A|25|26|40|53|55|57|58)...";
  private static final long PAUSE_MS = 100;
  private static final long LONGEST_PAUSE_MS = 1000;
  private static final long IDLE_THREAD_SECONDS = 10;

  private final DataSource dataSource;
  private final ThreadPoolExecutor threads;
  private final Deque<Session> idle = new ArrayDeque<>();
  /** That outlasts a restart, and is time to give up on a silent connection and use a new one. */
  private final Duration patience = Duration.ofMinutes(1);
  private volatile boolean closed;

  SessionPool(DataSource dataSource) {
    this.dataSource = dataSource;
    // A connection that is kept from the application's pool is one that its handlers lack.
    int size = OwnConnections.areBeside(dataSource) ? MOST_SESSIONS : 1;
    threads = new ThreadPoolExecutor(size, size, IDLE_THREAD_SECONDS, TimeUnit.SECONDS, new LinkedBlockingQueue<>(),
        Dispatcher.daemons("rdq-checkpoint"));
    threads.allowCoreThreadTimeOut(true);
  }

  /**
   * Makes a call that is safe to repeat. It waits through an outage, because a handler that failed instead would spend an
   * attempt, and repeat the step that it has just done. An interrupt does not end the wait, and the thread stays interrupted.
   */
  <T> T call(Sql.Call<Session, T> call) throws SQLException {
    long giveUpAt = Clock.now() + patience.toNanos();
    String why = "the database has not answered in time";
    // The first repeat comes at once, because the connection may have broken while it was idle.
    for (long pause = 0; Clock.now() < giveUpAt; pause = Math.min(pause + PAUSE_MS, LONGEST_PAUSE_MS)) {
      try {
        return CompletableFuture.supplyAsync(() -> onSession(call), threads)
            .orTimeout(giveUpAt - Clock.now(), TimeUnit.NANOSECONDS).join();
      } catch (CompletionException e) {
        if (e.getCause() instanceof Unavailable away && !closed) {
          why = away.getMessage();
        } else if (e.getCause() instanceof SQLException cause) {
          throw cause;
        } else if (!(e.getCause() instanceof TimeoutException)) {
          throw e;
        }
      }
      // Unlike a sleep, this ignores an interrupt.
      new CompletableFuture<Void>().completeOnTimeout(null, pause, TimeUnit.MILLISECONDS).join();
    }
    throw new Unavailable(why);
  }

  private <T> T onSession(Sql.Call<Session, T> call) {
    Session session = take();
    try {
      return call.apply(session);
    } catch (SQLException e) {
      boolean mayPass = !session.isConnected() || String.valueOf(e.getSQLState()).matches(PASSING_STATES);
      throw new CompletionException(mayPass ? new Unavailable(new RdqException(e).getMessage()) : e);
    } finally {
      put(session);
    }
  }

  private synchronized Session take() {
    return idle.isEmpty() ? new Session(dataSource) : idle.pop();
  }

  private synchronized void put(Session session) {
    if (closed) {
      session.close();
    } else if (session.isConnected()) {
      idle.push(session);
    }
  }

  /** Closes the idle connections now, and any other when its call has ended. */
  @Override
  public synchronized void close() {
    closed = true;
    idle.forEach(Session::close);
    idle.clear();
    // Not a shutdown, because a handler that outlasts its worker should learn that its claim is lost.
    threads.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
  }

  /** The database is away, which is not the task's fault. */
  static final class Unavailable extends SQLTransientConnectionException {
    private static final long serialVersionUID = 1;

    Unavailable(String why) {
      super(why, "08006");
    }
  }
}
