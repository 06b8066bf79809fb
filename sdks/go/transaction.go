package rdq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// The setting ends with the transaction, and so shows whether it is still ours. Unlike a query for
// the transaction's id, it takes no snapshot, and does not hold back vacuum.
const beginSQL = "begin isolation level read committed; set local rdq.handling = 'on'"

// It is permanent, because another attempt could repeat what this one has committed.
var errEnded = Permanent(errors.New("the handler must not end rdq's transaction; check what it has written"))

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
	askedAt := time.Now()
	c.unstarted.Store(true)
	tx, err := c.begin(ctx)
	if err != nil {
		return fmt.Errorf("begin the handler's transaction: %w", err)
	}
	if c.timeout > 0 && time.Since(askedAt) > c.timeout/100 {
		ctx = c.restartClock(ctx)
	}
	c.unstarted.Store(false)
	defer tx.Rollback(ctx)
	// A handler that ignores its context must not keep its locks from the next attempt. A pooler
	// passes the cancel on only while the connection is open.
	conn := tx.Conn().PgConn()
	socket := conn.Conn()
	keep := context.AfterFunc(ctx, func() {
		briefly, cancel := context.WithTimeout(context.Background(), cancelGrace)
		defer cancel()
		conn.CancelRequest(briefly)
		socket.Close()
	})
	defer keep()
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

// begin closes the read-only connections that it meets, which a pool may keep after a failover.
func (c *claim) begin(ctx context.Context) (pgx.Tx, error) {
	for range c.pool.Stat().MaxConns() + 1 {
		tx, err := c.pool.BeginTx(ctx, pgx.TxOptions{BeginQuery: beginSQL})
		if err != nil {
			return nil, err
		}
		var readOnly string
		if unprepared(tx)(ctx, into(&readOnly), "show transaction_read_only") == nil && readOnly == "off" {
			return tx, nil
		}
		tx.Conn().Close(ctx)
		tx.Rollback(ctx)
	}
	return nil, errors.New("the database is read-only")
}

// unprepared leaves no statement in a session that a pooler may lend to others.
func unprepared(tx pgx.Tx) query {
	return func(ctx context.Context, row func(scanner) error, statement string, args ...any) error {
		return viaPgx(tx)(ctx, row, statement, append([]any{pgx.QueryExecModeExec}, args...)...)
	}
}
