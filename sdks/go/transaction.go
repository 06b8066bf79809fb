package rdq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// The setting ends with the transaction, and so shows whether it is still ours. Unlike a query for
// the transaction's id, it takes no snapshot, and does not hold back vacuum.
const beginSQL = "begin isolation level read committed; set local rdq.handling = 'on'"

// It is permanent, because another attempt could repeat what this one has committed.
var errEnded = Permanent(errors.New("the handler must not end rdq's transaction; check what it has written"))

var errWaiting = errors.New("the pool has not lent one yet")

// guardedTx is the transaction as a handler gets it.
type guardedTx struct {
	pgx.Tx
	rolledBack bool
}

func (*guardedTx) Commit(context.Context) error { return errEnded }

// Rollback takes effect when the handler has returned.
func (g *guardedTx) Rollback(context.Context) error {
	g.rolledBack = true
	return nil
}

// inTransaction does some work in a transaction that also completes the task.
func (c *claim) inTransaction(ctx context.Context, work func(context.Context, pgx.Tx) error) error {
	askedAt, untimed := time.Now(), c.untimed(ctx)
	c.transactional.Store(true)
	c.unstarted.Store(&errWaiting)
	conn, tx, err := c.borrow(untimed)
	if err != nil {
		c.unstarted.Store(&err)
		return fmt.Errorf("begin the handler's transaction: %w", err)
	}
	if c.timeout > 0 && time.Since(askedAt) > c.timeout/100 {
		ctx = c.restartClock(untimed)
	}
	c.unstarted.Store(nil)
	// A handler that ignores its context must not keep its locks from the next attempt.
	raw := conn.Conn()
	drop := sync.OnceFunc(func() { hangUp(raw) })
	keep := context.AfterFunc(ctx, drop)
	defer func() {
		keep()
		// pgx closes a connection whose statement it has given up on, but that statement may run on.
		if tx.Rollback(ctx); raw.IsClosed() {
			go drop()
		}
		conn.Release()
	}()
	guarded := &guardedTx{Tx: tx}
	err = catching(ctx, func(ctx context.Context) error { return work(ctx, guarded) })
	if !keep() {
		return cmp.Or(err, context.Cause(ctx))
	}
	db, isOurs := unprepared(tx), true
	unknown := db(ctx, into(&isOurs), "select current_setting('rdq.handling', true) is not distinct from 'on'")
	if !isOurs || guarded.rolledBack && err == nil {
		return errors.Join(errEnded, err)
	}
	if err := cmp.Or(err, unknown); err != nil {
		return err
	}
	if err := c.complete(ctx, db); err != nil {
		return err
	}
	return tx.Commit(ctx)
}

// borrow waits for a transaction, in the pool and in a pooler, for as long as that takes. It starts
// anew from time to time, because a connection may have gone silent.
func (c *claim) borrow(ctx context.Context) (*pgxpool.Conn, pgx.Tx, error) {
	for first := true; ; first = false {
		try, cancel := context.WithTimeout(ctx, patience)
		conn, tx, err := c.begin(try)
		isOver := err == nil || try.Err() == nil || ctx.Err() != nil
		cancel()
		if isOver {
			return conn, tx, err
		}
		if first {
			c.log.Warn("rdq: a task is still waiting for a connection", "task", c.task.TaskInfo)
		}
	}
}

// begin closes the read-only connections that it meets, which a pool may keep after a failover.
func (c *claim) begin(ctx context.Context) (*pgxpool.Conn, pgx.Tx, error) {
	for range c.pool.Stat().MaxConns() + 1 {
		conn, err := c.pool.Acquire(ctx)
		if err != nil {
			return nil, nil, err
		}
		var readOnly string
		tx, err := conn.BeginTx(ctx, pgx.TxOptions{BeginQuery: beginSQL})
		if err == nil {
			err = unprepared(tx)(ctx, into(&readOnly), "show transaction_read_only")
		}
		if err == nil && readOnly == "off" {
			return conn, tx, nil
		}
		conn.Conn().Close(ctx)
		conn.Release()
		if err != nil {
			return nil, nil, err
		}
	}
	return nil, nil, errors.New("the database is read-only")
}

// unprepared leaves no statement in a session that a pooler may lend to others.
func unprepared(tx pgx.Tx) query {
	return func(ctx context.Context, row func(scanner) error, statement string, args ...any) error {
		return viaPgx(tx)(ctx, row, statement, append([]any{pgx.QueryExecModeExec}, args...)...)
	}
}
