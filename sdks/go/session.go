package rdq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Without a limit, a network that goes silent would block a call for ever.
const patience = 30 * time.Second

var errUnreplicated = errors.New("the commit was cancelled before the standby had it")

// A session is the connection of one goroutine, which is opened again after it has broken. It is
// made like those of the pool but outside it, so that handlers that drain the pool cannot keep the
// worker from renewing and reporting.
type session struct {
	pool *pgxpool.Pool
	log  *slog.Logger
	job  string // for the log
	// It gets the notices of the server, unless it is nil.
	onNotice func(*pgconn.Notice)

	// After an error, a connection means that the database has refused the call, and nil that its
	// fate is unknown.
	conn       *pgx.Conn
	answeredAt time.Time
	failures   int
	// PostgreSQL has warned that a failover can undo the last commit.
	inDoubt bool
	// A pooler may lend the server's session to others, so nothing may be left in it.
	pooled, needsTransactions bool
}

func (s *session) connect(ctx context.Context) (err error) {
	if s.conn != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	config := s.pool.Config()
	s.inDoubt = false
	s.conn, err = connectLike(ctx, config, func(notice *pgconn.Notice) {
		s.inDoubt = s.inDoubt || notice.Routine == "SyncRepWaitForLSN"
		if s.onNotice != nil {
			s.onNotice(notice)
		}
	})
	if err != nil {
		return err
	}
	if config.AfterConnect != nil {
		err = config.AfterConnect(ctx, s.conn)
	}
	if err == nil {
		err = s.adapt(ctx)
	}
	if err != nil {
		s.close()
	}
	return err
}

// adapt sees to it that calls on a new connection run at read committed.
func (s *session) adapt(ctx context.Context) error {
	var pid int64
	var level string
	err := viaPgx(s.conn)(ctx, into(&pid, &level),
		"select pg_backend_pid(), current_setting('transaction_isolation')", pgx.QueryExecModeExec)
	// A pooler makes up the process id that it tells at the login.
	s.pooled = pid != int64(s.conn.PgConn().PID())
	s.needsTransactions = s.pooled && level != "read committed"
	if err == nil && !s.pooled && level != "read committed" {
		_, err = s.conn.Exec(ctx, "set default_transaction_isolation = 'read committed'")
	}
	return err
}

func (s *session) send(ctx context.Context, row func(scanner) error, statement string, args []any) error {
	if s.pooled {
		args = append([]any{pgx.QueryExecModeCacheDescribe}, args...)
	}
	if !s.needsTransactions {
		return viaPgx(s.conn)(ctx, row, statement, args...)
	}
	return pgx.BeginTxFunc(ctx, s.conn, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
		return viaPgx(tx)(ctx, row, statement, args...)
	})
}

func (s *session) query(ctx context.Context, row func(scanner) error, statement string, args ...any) error {
	if err := s.connect(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err := s.send(ctx, row, statement, args)
	if err == nil && s.inDoubt {
		err = errUnreplicated
	}
	if err == nil {
		s.answeredAt = time.Now()
		return nil
	}
	// 25006 comes from a primary that has become a standby.
	if code := sqlState(err); code == "" || code == "25006" || strings.HasPrefix(code, "08") || s.conn.IsClosed() {
		s.close()
	} else if code == insufficientPrivilege {
		return fmt.Errorf("%w; give this role the capability worker with rdq.grant_access", err)
	}
	return err
}

// failed logs the first of a series of errors and every thirtieth, and returns how long to wait.
func (s *session) failed(ctx context.Context, err error) time.Duration {
	if s.failures%30 == 0 && ctx.Err() == nil {
		s.log.Warn("rdq: cannot "+s.job+", and will try again", "error", err.Error())
	}
	wait := 125 * time.Millisecond << min(s.failures, 4)
	s.failures++
	return wait/2 + rand.N(wait/2)
}

// worked ends a series of errors.
func (s *session) worked() {
	if s.failures > 0 {
		s.log.Info("rdq: can " + s.job + " again")
	}
	s.failures = 0
}

func (s *session) close() {
	if s.conn != nil {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		s.conn.Close(ctx)
		s.conn = nil
	}
}

// A signal wakes a goroutine, and is remembered while that one is awake.
type signal chan struct{}

func (s signal) raise() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// await sleeps until the signal is raised, the time has passed or ctx ends.
func (s signal) await(ctx context.Context, limit time.Duration) {
	select {
	case <-s:
	case <-time.After(limit):
	case <-ctx.Done():
	}
}
