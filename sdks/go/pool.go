package rdq

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"runtime"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// mostConnections is how many connections failed calls take from a pool without a limit, as that of
// database/sql is by default. All calls fail together, and must not fill the server.
const mostConnections = 16

// inTransactionSQL has a row unless it begins its transaction. It has no arguments, so that drivers
// send it as one message, which has one time.
const inTransactionSQL = "select where transaction_timestamp() < statement_timestamp()"

// A storePool is the pool of some driver, as far as storing a failed call needs it.
type storePool interface {
	state() *poolState
	usage() (idle int, isFull bool)
	borrow(ctx context.Context) (borrowed, error)
}

// borrowed must be called once. It runs work, and gives its connection back. If the database is away
// it closes the connection, because a session may stay read-only for ever. It does not roll back
// first: a pooler ends the server's session only if its client leaves in a transaction.
type borrowed func(ctx context.Context, autocommit bool, work storeWork) error

// storeWork is told whether it runs in a transaction that has been begun for it.
type storeWork func(db query, hasOwnTransaction bool) error

type pgxPool struct{ *pgxpool.Pool }

func (p pgxPool) state() *poolState { return stateOf(p.Pool) }

func (p pgxPool) usage() (idle int, isFull bool) {
	stat := p.Stat()
	return int(stat.IdleConns()), stat.AcquiredConns() >= stat.MaxConns()
}

func (p pgxPool) borrow(ctx context.Context) (borrowed, error) {
	conn, err := p.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, autocommit bool, work storeWork) error {
		defer conn.Release()
		var tx pgx.Tx
		if autocommit {
			err = work(viaPgx(conn), false)
		} else if tx, err = conn.Begin(ctx); err == nil {
			defer tx.Rollback(ctx)
			if err = work(viaPgx(tx), true); err == nil {
				err = tx.Commit(ctx)
			}
		}
		if isOutage(err) {
			conn.Conn().Close(ctx)
		}
		return typed(err)
	}, nil
}

type sqlPool struct{ *sql.DB }

func (p sqlPool) state() *poolState { return stateOf(p.DB) }

func (p sqlPool) usage() (idle int, isFull bool) {
	stats := p.Stats()
	// A pool beneath, as with stdlib.OpenDBFromPool, hides its idle connections.
	return max(stats.Idle, 1), stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections
}

func (p sqlPool) borrow(ctx context.Context) (borrowed, error) {
	free, err := p.takeSlot(ctx)
	if err != nil {
		return nil, err
	}
	conn, err := p.Conn(ctx)
	if err != nil {
		free()
		return nil, err
	}
	return func(ctx context.Context, autocommit bool, work storeWork) error {
		defer free()
		defer conn.Close()
		var tx *sql.Tx
		if !autocommit {
			tx, err = beginUnlessOpen(ctx, conn)
		}
		if tx != nil {
			defer tx.Rollback()
			if err = work(viaSQL(tx), true); err == nil {
				err = tx.Commit()
			}
		} else if err == nil {
			err = work(viaSQL(conn), false)
		}
		// Once ctx has ended, database/sql itself may be closing the connection.
		if isOutage(err) && ctx.Err() == nil {
			discard(ctx, conn, tx)
		}
		return typed(err)
	}, nil
}

// beginUnlessOpen returns nil for a connection that is in a transaction already. Tests keep one open
// on their pool, which a failed call must neither end nor limit. pgxpool lends no such connection.
func beginUnlessOpen(ctx context.Context, conn *sql.Conn) (*sql.Tx, error) {
	result, err := conn.ExecContext(ctx, inTransactionSQL)
	if err != nil {
		return nil, err
	}
	if rows, err := result.RowsAffected(); err == nil && rows > 0 {
		return nil, nil
	}
	return conn.BeginTx(ctx, nil)
}

// discard closes a connection for good. Its transaction may be nil.
func discard(ctx context.Context, conn *sql.Conn, tx *sql.Tx) {
	conn.Raw(func(raw any) error {
		// stdlib.OpenDBFromPool would only give the session back to the pool beneath.
		if wrapper, ok := raw.(interface{ Conn() *pgx.Conn }); ok {
			wrapper.Conn().Close(ctx)
		}
		return nil
	})
	// database/sql closes nothing while a Tx is open, so other drivers leave in a new transaction.
	// PgBouncer gives that the session which was used last.
	if tx != nil && tx.Rollback() == nil {
		conn.ExecContext(ctx, "begin")
	}
	conn.Raw(func(any) error { return driver.ErrBadConn })
}

func (p sqlPool) takeSlot(ctx context.Context) (free func(), err error) {
	if p.Stats().MaxOpenConnections > 0 {
		return func() {}, nil
	}
	slots := p.state().slots
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// poolState is what the clients of one pool share. An application may make one for each request.
type poolState struct {
	patience storePatience
	slots    chan struct{} // a semaphore, for a pool without a limit

	refusesTransactions atomic.Bool
}

// poolStates maps the weak pointer of a pool to its *poolState.
var poolStates sync.Map

func stateOf[Pool any](pool *Pool) *poolState {
	key := weak.Make(pool)
	state, isKnown := poolStates.LoadOrStore(key, &poolState{slots: make(chan struct{}, mostConnections)})
	if !isKnown && pool != nil {
		runtime.AddCleanup(pool, poolStates.Delete, any(key))
	}
	return state.(*poolState)
}
