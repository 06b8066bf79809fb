package rdq

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"
)

// Guard does some work now, and submits the task only if that fails or panics, with the failure as
// its first attempt. It returns that task, or nil if the work has succeeded. If the work returns a
// [Snooze], the task has that delay and no failure.
//
// Without an error, the work is done or stored, and a consumer may acknowledge its message. Derive
// [SubmitOpts.ID] from the message, so that a redelivery makes no second task. An option that cannot
// be stored, such as an ID that is no UUID, gives [ErrInvalidArgument] before the work.
//
// The submit has ten seconds of its own, so work that runs into the deadline of ctx is stored. If
// ctx was cancelled, nothing is submitted. The error of a submit wraps that of the work too.
//
// If the database is down or read-only, the failed calls of a pool wait for it during the first ten
// seconds of the outage. After that, each tries once.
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
	return c.handOver(ctx, c.storeAlone, task, catching(ctx, work))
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
	return c.handOver(ctx, func(ctx context.Context, task encoded, failure described) (Submitted, error) {
		return task.submit(ctx, db, failure.encode())
	}, task, failed)
}

// A submitter stores a task with its failure.
type submitter func(context.Context, encoded, described) (Submitted, error)

func (c *Client[Tx]) handOver(ctx context.Context, submit submitter, task encoded, failed error) (*Submitted, error) {
	if failed == nil || task.belongsToAttempt(ctx) {
		return nil, failed
	}
	failure := describe(failed)
	delay, hasSnoozed := Snoozed(failed)
	if hasSnoozed {
		task, failure = task.delayed(delay), described{Failure: Failure{Class: classSnoozed}}
	}
	failure.UnlessRunning = true
	submitted, err := submit(ctx, task, failure)
	if err != nil {
		return nil, errors.Join(err, failed)
	}
	// A dedupe key may have joined the work to the caller's own task.
	if submitted.Outcome == outcomeRunning ||
		submitted.Outcome == OutcomeJoined && mayWorkFor(ctx, func(r *runningTask) bool { return r.ID == submitted.ID }) {
		return nil, failed
	}
	log := cmp.Or(c.config.Logger, slog.Default())
	if hasSnoozed {
		log.InfoContext(ctx, "rdq: handed a snooze over", "task_id", submitted.ID, "queue", task.queue)
	} else {
		// Only the type, because a message may quote the payload.
		log.WarnContext(ctx, "rdq: handed a failure over", "task_id", submitted.ID, "queue", task.queue, "error_type", failure.Type)
	}
	return &submitted, nil
}

// storeAlone commits a failed call on the pool, once, however often its commit goes unanswered.
func (c *Client[Tx]) storeAlone(ctx context.Context, task encoded, failure described) (Submitted, error) {
	if wasCancelled(ctx) {
		return Submitted{}, ctx.Err()
	}
	task = task.withID()
	var answer Submitted
	err := store(context.WithoutCancel(ctx), c.pool, true, func(ctx context.Context, db query) error {
		next, err := task.submit(ctx, db, failure.encode())
		if err != nil {
			return err
		}
		// The answer comes before the commit. If the work does not run now, the caller is not its
		// receiver, and what a repeat finds running is the task that this try has stored.
		failure.UnlessRunning = next.Outcome == outcomeRunning
		answer = next.after(answer)
		return nil
	})
	return answer, err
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
