package rdq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"
)

// storeLimit is the time that a guard has to store a failed call. Without it, requests that each
// hold a connection and need a second one would wait for each other for ever.
const storeLimit = 10 * time.Second

// Guard does some work now, and submits the task only if that fails or panics, with the failure as
// its first attempt. It returns that task, or nil if the work has succeeded.
//
// Without an error, the work is done or stored, and a consumer may acknowledge its message. Derive
// [SubmitOpts.ID] from the message, so that a redelivery makes no second task.
//
// The submit has ten seconds of its own, so work that runs into the deadline of ctx is stored. If
// ctx was cancelled, nothing is submitted. The error of a submit wraps that of the work too.
//
// The task commits at once, on a connection from the client's pool. If the caller holds a connection,
// give the client a pool of its own, or use [Client.GuardTx].
//
// A handler may call the same guarded code, with its context. If a running task stands for the same
// work, Guard returns the error of the work, so that the attempt fails.
func (c *Client[Tx]) Guard(
	ctx context.Context, payload Payload, opts *SubmitOpts, work func(context.Context) error,
) (*Submitted, error) {
	task, err := c.config.encodeGuarded(ctx, payload, opts)
	if err != nil {
		return nil, err
	}
	return c.handOver(ctx, c.aloneInTime, task, catching(ctx, work))
}

// GuardTx is [Client.Guard] in a transaction. The work runs in a savepoint, so a failure undoes its
// writes and leaves tx usable. Acknowledge the message after the commit.
//
// Begin and commit tx with a context that outlasts the work's, or the task is rolled back with it.
func (c *Client[Tx]) GuardTx(
	ctx context.Context, tx Tx, payload Payload, opts *SubmitOpts, work func(context.Context) error,
) (*Submitted, error) {
	task, err := c.config.encodeGuarded(ctx, payload, opts)
	if err != nil {
		return nil, err
	}
	db := pastDeadline(c.in(tx))
	if err := db(ctx, nil, "savepoint rdq_guard"); err != nil {
		return nil, err
	}
	failed := catching(ctx, work)
	// Even if ctx has ended, tx must not keep half of the work.
	tidying, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	if failed != nil {
		if err := db(tidying, nil, "rollback to rdq_guard"); err != nil {
			return nil, errors.Join(err, failed)
		}
	}
	if err := db(tidying, nil, "release rdq_guard"); err != nil {
		return nil, errors.Join(err, failed)
	}
	return c.handOver(ctx, db, task, failed)
}

func (c *Client[Tx]) handOver(ctx context.Context, db query, task encoded, failed error) (*Submitted, error) {
	if failed == nil || task.belongsToAttempt(ctx) {
		return nil, failed
	}
	failure := describe(failed)
	failure.UnlessRunning = true
	submitted, err := task.submit(ctx, db, failure.encode())
	if err != nil {
		return nil, errors.Join(err, failed)
	}
	// A dedupe key may have joined the work to the caller's own task.
	if submitted.Outcome == "running" ||
		submitted.Outcome == OutcomeJoined && mayWorkFor(ctx, func(r *runningTask) bool { return r.ID == submitted.ID }) {
		return nil, failed
	}
	// Only the type, because a message may quote the payload.
	cmp.Or(c.config.Logger, slog.Default()).WarnContext(ctx, "rdq: handed a failure over",
		"task_id", submitted.ID, "queue", task.queue, "error_type", failure.Type)
	return &submitted, nil
}

// aloneInTime is a query on the pool, with storeLimit in place of the caller's deadline.
func (c *Client[Tx]) aloneInTime(ctx context.Context, row func(scanner) error, statement string, args ...any) error {
	if wasCancelled(ctx) {
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeLimit)
	defer cancel()
	// Ask before the wait: at its end, other guards give up too, and their callers free the pool.
	why := "the pool or the database is slow, or an open transaction has the task's id or dedupe key"
	if c.isPoolFull() {
		why = "the pool had no free connection; give the client a pool of its own, or use GuardTx"
	}
	err := c.alone(ctx, row, statement, args...)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("rdq: gave up storing the failed call after %v: %s: %w", storeLimit, why, err)
	}
	return err
}

// pastDeadline gives each statement at least storeLimit. It shortens no wait, because a statement
// that times out takes the caller's transaction with it.
func pastDeadline(db query) query {
	return func(ctx context.Context, row func(scanner) error, statement string, args ...any) error {
		deadline, hasDeadline := ctx.Deadline()
		if isShort := ctx.Err() != nil || hasDeadline && time.Until(deadline) < storeLimit; isShort && !wasCancelled(ctx) {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), storeLimit)
			defer cancel()
		}
		return db(ctx, row, statement, args...)
	}
}

// wasCancelled tells whether ctx has ended for another reason than a deadline of the call. After the
// timeout of a handler, its own retry makes the call again.
func wasCancelled(ctx context.Context) bool {
	cause := context.Cause(ctx)
	return errors.Is(cause, ErrTimedOut) ||
		errors.Is(ctx.Err(), context.Canceled) && !errors.Is(cause, context.DeadlineExceeded)
}
