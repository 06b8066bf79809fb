package rdq

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// storePause is the mean time between two tries of a call.
const storePause = 200 * time.Millisecond

// A server that does not notice that its client has gone would keep the task's id locked against
// the next try. Not set_config(), which a hardened database denies to applications.
const limitIdleSQL = "set local idle_in_transaction_session_timeout = '%s'"

const (
	idleLimit     = "5s"
	longIdleLimit = "1min" // for a submit, because it counts the time in which a large batch is sent
)

const (
	poolIsFull   = "the pool had no free connection; give the client a pool of its own, or use GuardTx"
	noConnection = "the pool gave no connection"
	noAnswer     = "the database is slow, or an open transaction has the task's id or dedupe key"
)

// With this PgBouncer ends the connection that begins a transaction, if its pool_mode is statement.
const noTransactions = "transaction blocks not allowed"

var errGaveUp = errors.New("rdq: gave up storing the failed call")

// storing is the submit of failed calls on a pool.
type storing struct {
	pool     storePool
	patience *storePatience
	// A guard limits the time of each try. For a submit, only the caller's context does.
	isLimited bool
	submit    func(context.Context, query) error
}

// store commits a submit, and repeats it while the database is away and the patience lasts.
func store(ctx context.Context, pool storePool, isLimited bool, submit func(context.Context, query) error) error {
	s := storing{pool, &pool.state().patience, isLimited, submit}
	var giveUpAt time.Time
	for {
		err := s.try(ctx)
		if !isOutage(err) || ctx.Err() != nil {
			return err
		}
		now := time.Now()
		// The commits of other calls renew the patience, so this call needs an end of its own.
		if giveUpAt.IsZero() {
			giveUpAt = now.Add(storeLimit)
		}
		if !s.patience.refused(now, now) || now.After(giveUpAt) {
			return err
		}
		select {
		case <-time.After(storePause/2 + rand.N(storePause)):
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		}
	}
}

// try goes on past the pool's idle connections, which may be left from an outage that is over.
func (s storing) try(ctx context.Context) error {
	start := time.Now()
	limit := s.patience.beginTry(start)
	refuses, mayRefuse := &s.pool.state().refusesTransactions, false
	for stale, _ := s.pool.usage(); ; stale-- {
		conn, err := s.borrow(ctx, start, limit)
		if err != nil {
			return err
		}
		autocommit := refuses.Load() || mayRefuse
		err = s.commit(ctx, conn, autocommit, start)
		if !autocommit && isOutage(err) && strings.Contains(err.Error(), noTransactions) {
			refuses.Store(true)
		} else if !isOutage(err) || stale <= 0 {
			return err
		}
		// lib/pq does not tell why a connection was ended.
		mayRefuse = errors.Is(err, driver.ErrBadConn)
	}
}

func (s storing) borrow(ctx context.Context, start time.Time, limit time.Duration) (borrowed, error) {
	if !s.isLimited {
		return s.pool.borrow(ctx)
	}
	// Ask before the wait: at its end, other guards give up too, and their callers free the pool.
	why := noConnection
	if _, isFull := s.pool.usage(); isFull {
		why = poolIsFull
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		for left := shortLimit; left > 0; left = time.Until(s.patience.deadline(start, limit)) {
			select {
			case <-time.After(left):
			case <-ctx.Done():
				return
			}
		}
	}()
	conn, err := s.pool.borrow(ctx)
	if err != nil && ctx.Err() != nil {
		now := time.Now()
		s.patience.refused(now.Add(-limit), now)
		return nil, fmt.Errorf("%w after %v: %s: %w", errGaveUp, limit, why, context.DeadlineExceeded)
	}
	return conn, err
}

func (s storing) commit(ctx context.Context, conn borrowed, autocommit bool, start time.Time) error {
	idle := longIdleLimit
	if s.isLimited {
		limited, cancel := context.WithTimeout(ctx, max(shortLimit, time.Until(s.patience.deadline(start, storeLimit))))
		defer cancel()
		ctx, idle = limited, idleLimit
	}
	err := conn(ctx, autocommit, func(db query, hasOwnTransaction bool) error {
		if hasOwnTransaction {
			if err := db(ctx, nil, fmt.Sprintf(limitIdleSQL, idle)); err != nil {
				return err
			}
		}
		return s.submit(ctx, db)
	})
	if err == nil {
		s.patience.committed(time.Now())
	} else if s.isLimited && ctx.Err() != nil {
		return fmt.Errorf("%w after %v: %s: %w", errGaveUp, storeLimit, noAnswer, err)
	}
	return err
}

// after returns the answer for the caller, given that of an earlier try, which may have committed.
func (s Submitted) after(earlier Submitted) Submitted {
	if s.Outcome == OutcomeKnown && earlier.Outcome == OutcomeNew {
		return earlier
	}
	return s
}

var (
	// The connection is lost or was ended, or the server is stopping, starting, full or read-only.
	outageStates = regexp.MustCompile(`^(08...|57P0[1235]|25P03|53300|25006)$`)
	// PgBouncer has the one SQLSTATE 08P01 for these and for an outage.
	wrongLogin = regexp.MustCompile(`authentication failed|no such (database|user)|does not exist`)
)

// isOutage tells whether the database is away, so that the same submit may soon succeed.
func isOutage(err error) bool {
	if err == nil || errors.Is(err, errGaveUp) {
		return false
	}
	if state := sqlState(err); state != "" {
		var server *pgconn.PgError
		// At a login, this is a database whose allow_connections is off.
		isClosed := state == "55000" && errors.As(err, &server) && server.Routine == "CheckMyDatabase"
		return isClosed || outageStates.MatchString(state) && !wrongLogin.MatchString(err.Error())
	}
	for _, known := range []error{
		io.EOF, io.ErrUnexpectedEOF, driver.ErrBadConn,
		pgconn.ErrConnClosed, pgconn.ErrReadOnlyConnection, pgconn.ErrStandbyConnection,
	} {
		if errors.Is(err, known) {
			return true
		}
	}
	var network net.Error
	return errors.As(err, &network)
}
