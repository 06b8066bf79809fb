package rdq_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
)

func TestAHandlerThatEndsItsTransactionNeitherSucceedsNorRunsAgain(t *testing.T) {
	b := newBed(t)
	ways := []func(pgx.Tx) error{
		func(tx pgx.Tx) error { return tx.Commit(b.ctx) },
		func(tx pgx.Tx) error { return tx.Rollback(b.ctx) },
		func(tx pgx.Tx) error { must(tx.Exec(b.ctx, "rollback; begin")); return nil },
		func(tx pgx.Tx) error { must(tx.Exec(b.ctx, "commit")); return errDeclined },
	}
	rdq.HandleTx(b.handlers, func(ctx context.Context, tx pgx.Tx, task charging) error {
		if err := b.insertOrder(ctx, tx, task.Payload.Order); err != nil {
			return err
		}
		return ways[task.Payload.Order](tx)
	})
	for order := range ways {
		id := b.submit(Charge{order}, nil)
		b.drain(rdq.WorkerConfig{})
		equal(t, b.history(id), "error")
	}
	equal(t, b.orders(), 1)
}

func TestNeitherTheWaitForAConnectionNorAReadOnlyOneCountsAgainstAHandler(t *testing.T) {
	b := newBed(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
	const timeout = time.Minute
	waits, deadlines := make(chan bool, 9), make(chan time.Time, 9)
	rdq.HandleTx(b.handlers, func(ctx context.Context, tx pgx.Tx, _ charging) error {
		deadline, _ := ctx.Deadline()
		deadlines <- deadline
		return b.insertOrder(ctx, tx, 1)
	})
	id := b.submit(Charge{}, nil)
	taken := must(b.pool.Acquire(b.ctx))
	must(taken.Exec(b.ctx, "set default_transaction_read_only = on"))
	stop := b.start(rdq.WorkerConfig{Timeout: timeout, Middleware: []rdq.Middleware{
		func(ctx context.Context, _ *rdq.Task[[]byte], next func(context.Context) error) error {
			waits <- true
			return next(ctx)
		},
	}})
	receive(b, waits)
	time.Sleep(3 * time.Second)
	freed := time.Now()
	taken.Release()
	equal(t, receive(b, deadlines).Sub(freed) >= timeout, true)
	stop()
	equal(t, b.history(id), "SUCCEEDED")
}
