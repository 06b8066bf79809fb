package rdq

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"runtime"
	"sync"
	"weak"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// mostConnections is how many connections failed calls take from a pool without a limit, as that of
// database/sql is by default. All calls fail together, and must not fill the server.
const mostConnections = 16

// A storePool is the pool of some driver, as far as storing a failed call needs it.
type storePool interface {
	state() *poolState
	usage() (idle int, isFull bool)
	borrow(ctx context.Context) (borrowed, error)
}

// borrowed must be called once. It runs work in a transaction, and gives its connection back. If the
// database is away it closes the connection, because a session may stay read-only for ever.
type borrowed func(ctx context.Context, work func(query) error) error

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
	return func(ctx context.Context, work func(query) error) error {
		defer conn.Release()
		tx, err := conn.Begin(ctx)
		if err == nil {
			if err = work(viaPgx(tx)); err == nil {
				err = tx.Commit(ctx)
			}
			tx.Rollback(ctx)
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
	return func(ctx context.Context, work func(query) error) error {
		defer free()
		defer conn.Close()
		tx, err := conn.BeginTx(ctx, nil)
		if err == nil {
			if err = work(viaSQL(tx)); err == nil {
				err = tx.Commit()
			}
			tx.Rollback()
		}
		// Once ctx has ended, database/sql itself may be closing the connection.
		if isOutage(err) && ctx.Err() == nil {
			conn.Raw(func(raw any) error {
				// stdlib.OpenDBFromPool would only give the session back to the pool beneath.
				if wrapper, ok := raw.(interface{ Conn() *pgx.Conn }); ok {
					wrapper.Conn().Close(ctx)
				}
				return driver.ErrBadConn
			})
		}
		return typed(err)
	}, nil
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
