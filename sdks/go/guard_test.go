package rdq_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"rdq"
	"rdq/rdqtest"
)

func outlast(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestEveryGuardStoresACallThatRunsIntoItsDeadline(t *testing.T) {
	b := newBed(t)
	db := stdlib.OpenDBFromPool(b.pool)
	defer db.Close()
	client := rdq.NewSQLClient(db, &rdq.Config{Queue: b.queue})
	for _, timeout := range []time.Duration{0, 100 * time.Millisecond} {
		short := func() context.Context {
			ctx, cancel := context.WithTimeout(b.ctx, timeout)
			t.Cleanup(cancel)
			return ctx
		}
		_, err := b.client.Guard(short(), Charge{1}, nil, outlast)
		b.ok(err)
		must(client.Guard(short(), Charge{2}, nil, outlast))
		tx := b.begin()
		must(b.client.GuardTx(short(), tx, Charge{3}, nil, outlast))
		b.ok(tx.Commit(b.ctx))
		sqlTx := must(db.BeginTx(b.ctx, nil))
		must(client.GuardTx(short(), sqlTx, Charge{4}, nil, outlast))
		b.ok(sqlTx.Commit())
	}
	// An errgroup ends its context so when one of its calls has timed out.
	group, cancel := context.WithCancelCause(b.ctx)
	cancel(context.DeadlineExceeded)
	must(b.client.Guard(group, Charge{5}, nil, outlast))
	equal(t, b.number(`select count(*) from rdq.tasks t, rdq.history(t.task_id) h
		where t.queue = $1 and h.error_class = 'AMBIGUOUS'`, b.queue), 9)
}

func TestAGuardStoresNothingAfterTheTimeoutOfItsHandler(t *testing.T) {
	b := newBed(t)
	ctx, cancel := context.WithTimeoutCause(b.ctx, 0, rdq.ErrTimedOut)
	defer cancel()
	_, err := b.client.Guard(ctx, Charge{1}, nil, outlast)
	equal(t, errors.Is(err, context.DeadlineExceeded), true)
	equal(t, b.tasks(), 0)
}

func TestAGuardGivesUpOnAFullPoolAndSaysWhy(t *testing.T) {
	b := newBed(t, func(config *pgxpool.Config) { config.MaxConns = 1 })
	tx := b.begin()
	err := b.guardFailure(b.ctx, Charge{1}, nil)
	contains(t, err.Error(), "no free connection")
	equal(t, errors.Is(err, errDeclined), true)
	must(b.client.GuardTx(b.ctx, tx, Charge{2}, nil, func(context.Context) error { return errDeclined }))
	b.ok(tx.Commit(b.ctx))
	equal(t, b.tasks(), 1)
}

func TestAGuardThatGivesUpOnALockStoresNothingLater(t *testing.T) {
	b := newBed(t)
	b.alter(`{"dedupe_while": "live"}`)
	tx, opts := b.begin(), &rdq.SubmitOpts{DedupeKey: "k"}
	must(b.client.SubmitTx(b.ctx, tx, Charge{1}, opts))
	contains(t, b.guardFailure(b.ctx, Charge{2}, opts).Error(), "dedupe key")
	b.until(func() bool {
		return b.number("select count(*) from pg_stat_activity where $1 = any(pg_blocking_pids(pid))", tx.Conn().PgConn().PID()) == 0
	})
	b.ok(tx.Rollback(b.ctx))
	equal(t, b.tasks(), 0)
}

// headersOf returns two headers that have so many bytes as the text of a jsonb.
func headersOf(size int) map[string]string {
	return map[string]string{"a": "<", "b": strings.Repeat("x", size-len(`{"a": "<", "b": ""}`))}
}

func TestAGuardRefusesBeforeTheCallWhatTheDatabaseWouldRefuseAfterIt(t *testing.T) {
	b := newBed(t)
	soon, long := time.Now().Add(time.Hour), strings.Repeat("x", 65_537)
	all := []rdq.Submission{{Payload: rdq.Raw{Handler: "charge", ContentType: "text/ü"}}}
	for _, opts := range []rdq.SubmitOpts{
		{ID: "order-42"}, {MaxAttempts: -1}, {MaxAttempts: 10_001}, {DedupeKey: long}, {Lane: long},
		{HandlerVersion: long[:241]},
		{Headers: map[string]string{"rdq.own": ""}}, {Headers: headersOf(16_385)},
	} {
		all = append(all, rdq.Submission{Payload: Charge{}, Opts: &opts})
	}
	for i, task := range all {
		_, err := b.setupClient.Guard(b.ctx, task.Payload, task.Opts, func(context.Context) error {
			t.Errorf("call %d was made", i)
			return nil
		})
		equal(t, errors.Is(err, rdq.ErrInvalidArgument), true)
		_, err = b.setupClient.Submit(b.ctx, task.Payload, task.Opts)
		equal(t, err != nil, true)
	}
	b.ok(b.guardFailure(b.ctx, Charge{}, &rdq.SubmitOpts{
		ID: "{" + strings.ReplaceAll(rdqtest.NewTask(0).ID, "-", "") + "}", MaxAttempts: 10_000, DedupeKey: long[1:], Lane: long[1:],
		HandlerVersion: strings.Repeat("ü", 240), RunAt: soon.Add(time.Hour), GiveUpAt: soon, Headers: headersOf(16_384),
	}))
	equal(t, b.tasks(), 1)
}

func TestACallThatRunsOnceIsRetriedOnlyIfItsOwnCodeCallsTheFailureTransient(t *testing.T) {
	b := newBed(t)
	b.alter(`{"ambiguous_attempts": 1}`)
	refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	for failure, want := range map[error]rdq.Status{refused: rdq.StatusDead, rdq.Transient(refused): rdq.StatusPending} {
		calls := 0
		stored := must(b.setupClient.Guard(b.ctx, Charge{}, nil, func(context.Context) error { calls++; return failure }))
		equal(t, b.envelope(stored.ID).Status, want)
		equal(t, calls, 1)
	}
}
