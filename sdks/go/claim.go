package rdq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A claim is one attempt at a task, known by its token: a worker may hold two of the same task, of
// which the older one is lost.
//
// It has one report, or none if the handler's transaction has completed the task. After a timeout
// it has two: the timeout, which keeps the task's place in its lane, and then the handler's end,
// which frees that place.
type claim struct {
	id, token pgtype.UUID
	task      Task[[]byte]
	lease     time.Duration
	pool      *pgxpool.Pool
	sessions  *sessionPool // for its checkpoint
	log       *slog.Logger
	ctx       context.Context
	cancel    context.CancelCauseFunc

	timeout time.Duration                   // zero if there is none
	alarm   *time.Timer                     // reports the timeout of a handler that does not return
	timed   atomic.Pointer[context.Context] // ctx with that timeout

	admission sync.Once // see admit
	admitted  bool

	transactional atomic.Bool           // the handler is one of HandleTx
	completed     atomic.Bool           // the handler's transaction completes the task
	unstarted     atomic.Pointer[error] // why there is no connection for that transaction

	renewedAt time.Time // guarded by leases.mu

	// Only the exchanger uses the rest.
	reports            []report
	ended, timedOut    bool
	observed           bool
	claimedAt, endedAt time.Time
	dueSince           time.Time // at the earliest; zero in a lane, whose tasks wait for their turn
	refused            bool      // the database has refused its report, which now goes singly
	retryAt            time.Time
}

// A report says how an attempt has ended. The zero value is a success.
type report struct {
	failure  *string // as JSON
	logged   *Failure
	snooze   *snooze
	release  string        // why the task is handed back
	hasBegun bool          // the handler's own code had started before the release
	delay    time.Duration // of a release
	refusal  error         // what has led to a release
	verdict                // once it is answered
}

// shortageDelay is the wait of a task for which the worker had no connection.
const shortageDelay = 10 * time.Second

var stopped = report{release: "the worker has stopped the handler"}

func failed(failure described) report {
	text := failure.encode()
	return report{failure: &text, logged: &failure.Failure}
}

// timedOut has the type of every runner's timeouts, so that one error rule fits all.
func timedOut(timeout time.Duration, stack string) *report {
	r := failed(described{StillRunning: true, Failure: Failure{
		Type: "rdq_runner.TimedOut", Class: ClassAmbiguous, Cause: "timeout", Stack: stack,
		Message: fmt.Sprintf("the handler has not ended within %g s", timeout.Seconds()),
	}})
	return &r
}

// An event tells the exchanger that a handler has timed out, or ended, or both.
type event struct {
	claim   *claim
	timeout *report
	ended   bool
	end     *report // nil if there is nothing to report
}

// run calls the handler, and tells of its end whatever happens. It never uses the database, so
// timeouts also work in an outage.
func (c *claim) run(handle handler, timeout time.Duration, tell func(event)) {
	ctx := c.ctx
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, timeout, ErrTimedOut)
		defer cancel()
		c.timed.Store(new(ctx))
		// A handler that heeds its context gets to say where it was.
		c.timeout = timeout
		c.alarm = time.AfterFunc(timeout+cancelGrace, func() {
			if c.unstarted.Load() == nil {
				tell(event{claim: c, timeout: timedOut(timeout, "")})
			}
		})
		defer c.alarm.Stop()
	}
	err := errGoexit
	defer func() {
		e := c.judge(err)
		c.cancel(nil)
		tell(e)
	}()
	task := c.task
	err = catching(ctx, func(ctx context.Context) error {
		ctx, end := markRunning(ctx, &task)
		defer end()
		return handle(ctx, &task)
	})
}

// ownCode calls the application's handler, after middleware, decoding and the wait for a transaction.
func (c *claim) ownCode(handle func() error) error {
	if !c.admit() {
		return context.Cause(c.ctx)
	}
	return handle()
}

// admit tells whether the handler's own code begins. Its first call decides, and says no once ctx
// has ended. So no handler starts after a release has said that it had not begun.
func (c *claim) admit() bool {
	c.admission.Do(func() { c.admitted = c.ctx.Err() == nil })
	return c.admitted
}

// current returns the context whose end decides the outcome, whichever one middleware has passed on.
func (c *claim) current() context.Context {
	if timed := c.timed.Load(); timed != nil {
		return *timed
	}
	return c.ctx
}

// untimed returns a context that has the values of ctx, and ends with it, unless for the timeout.
func (c *claim) untimed(ctx context.Context) context.Context {
	if c.timeout == 0 {
		return ctx
	}
	next, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	context.AfterFunc(c.ctx, func() { cancel(context.Cause(c.ctx)) })
	context.AfterFunc(ctx, func() {
		if cause := context.Cause(ctx); cause != ErrTimedOut {
			cancel(cause)
		}
	})
	return next
}

// restartClock gives a handler its whole timeout from now on.
func (c *claim) restartClock(untimed context.Context) context.Context {
	own, stop := context.WithTimeoutCause(c.ctx, c.timeout, ErrTimedOut)
	c.timed.Store(&own)
	c.alarm.Reset(c.timeout + cancelGrace)
	next, stopNext := context.WithTimeoutCause(untimed, c.timeout, ErrTimedOut)
	context.AfterFunc(own, stop)
	context.AfterFunc(next, stopNext)
	return next
}

var errGoexit = errors.New("the handler has called runtime.Goexit")

func (c *claim) judge(err error) event {
	e, ctx := event{claim: c, ended: true}, c.current()
	if err == nil && !c.completed.Load() {
		// Many handlers answer the end of their context by returning nil, with their work half done.
		err = context.Cause(ctx)
	}
	deadline, limited := ctx.Deadline()
	snoozed, away := snoozeIn(err), unavailableIn(err)
	switch unstarted := c.unstarted.Load(); {
	case err == nil && c.completed.Load():
		// If that transaction was rolled back, a success would lose the work. The lease expires then.
	case err == nil:
		e.end = &report{}
	case unstarted != nil && c.ctx.Err() != nil:
		e.end = &stopped
	case unstarted != nil:
		e.end = &report{release: "the worker had no connection for the handler", refusal: *unstarted, delay: shortageDelay}
	case context.Cause(ctx) == ErrTimedOut, ctx.Err() == nil && limited && !time.Now().Before(deadline):
		// A socket that has the context's deadline may notice it first.
		e.timeout, e.end = timedOut(c.timeout, Describe(err).Stack), &stopped
	case snoozed != nil:
		e.end = &report{snooze: snoozed}
	case ctx.Err() != nil:
		// After a cancellation, libraries return all kinds of errors, and none is the task's fault.
		e.end = &stopped
	case away != nil:
		e.end = &report{release: "the database was unavailable for the checkpoint", refusal: away.last, delay: shortageDelay}
	default:
		r := failed(describe(err))
		e.end = &r
	}
	return e
}

// lose stops the handler because the lease is gone, which is no loss if this attempt has ended it.
func (c *claim) lose() {
	if c.ctx.Err() == nil && !c.completed.Load() {
		c.log.Warn("rdq: stopping a task that was cancelled or has lost its lease", "task", c.task.TaskInfo)
		c.cancel(ErrClaimLost)
	}
}

func (c *claim) complete(ctx context.Context, db query) error {
	if c == nil {
		return nil
	}
	// The handler may have cut its work short, and come here with another context.
	if cause := context.Cause(c.current()); cause != nil {
		return cause
	}
	var held bool
	err := db(ctx, into(&held), "select rdq.complete($1::text::uuid, $2::text::uuid)", c.id.String(), c.token.String())
	if err != nil {
		return err
	}
	if !held {
		c.cancel(ErrClaimLost)
		return ErrClaimLost
	}
	c.completed.Store(true)
	return nil
}

type uuids = pgtype.FlatArray[pgtype.UUID]

func keys(claims []*claim) (ids, tokens uuids) {
	ids, tokens = make(uuids, len(claims)), make(uuids, len(claims))
	for i, c := range claims {
		ids[i], tokens[i] = c.id, c.token
	}
	return ids, tokens
}
