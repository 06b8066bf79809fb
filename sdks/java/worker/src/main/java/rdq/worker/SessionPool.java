package rdq.worker;

import java.sql.SQLException;
import java.sql.SQLTimeoutException;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import javax.sql.DataSource;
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
  /** That is time to give up on a silent connection, and to use a new one. */
  private static final long PATIENCE_SECONDS = 60;
  private static final long IDLE_THREAD_SECONDS = 10;

  private final DataSource dataSource;
  private final ThreadPoolExecutor threads;
  private final Deque<Session> idle = new ArrayDeque<>();
  private boolean closed;

  SessionPool(DataSource dataSource) {
    this.dataSource = dataSource;
    // A connection that is kept from the application's pool is one that its handlers lack.
    int size = OwnConnections.areBeside(dataSource) ? MOST_SESSIONS : 1;
    threads = new ThreadPoolExecutor(size, size, IDLE_THREAD_SECONDS, TimeUnit.SECONDS, new LinkedBlockingQueue<>(),
        Dispatcher.daemons("rdq-checkpoint"));
    threads.allowCoreThreadTimeOut(true);
  }

  /** Makes a call that is safe to repeat. An interrupt does not end the wait, and the thread stays interrupted. */
  <T> T call(Sql.Call<Session, T> call) throws SQLException {
    try {
      return CompletableFuture.supplyAsync(() -> onSession(call), threads).orTimeout(PATIENCE_SECONDS, TimeUnit.SECONDS).join();
    } catch (CompletionException e) {
      if (e.getCause() instanceof SQLException cause) {
        throw cause;
      } else if (e.getCause() instanceof TimeoutException) {
        throw new SQLTimeoutException("the database has not answered within " + PATIENCE_SECONDS + " s", "08006");
      }
      throw e;
    }
  }

  private <T> T onSession(Sql.Call<Session, T> call) {
    Session session = take();
    try {
      for (boolean first = true; ; first = false) {
        try {
          return call.apply(session);
        } catch (SQLException e) {
          // The first connection may have broken while it was idle.
          if (!first || session.isConnected()) {
            throw new CompletionException(e);
          }
        }
      }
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
}
