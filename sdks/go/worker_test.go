package rdq_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
	"rdq/rdqtest"
)

type charging = *rdq.Task[Charge]

func succeed(context.Context, charging) error { return nil }

func TestAHandlerGetsItsBytesAndMetadataInEveryQueryMode(t *testing.T) {
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		t.Run(mode.String(), func(t *testing.T) {
			b := newBed(t, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode })
			var seen sync.Map
			rdq.HandleRaw(b.handlers, "raw", func(_ context.Context, task *rdq.Task[[]byte]) error {
				if _, again := seen.Swap(task.ID, task); !again {
					return io.EOF
				}
				return nil
			})
			ids := must(b.client.SubmitMany(b.ctx, []rdq.Submission{
				{
					Payload: rdq.Raw{Handler: "raw", Bytes: oddBytes, ContentType: "image/png"},
					Opts:    &rdq.SubmitOpts{HandlerVersion: "v2", Headers: map[string]string{"a": "b"}},
				},
				{Payload: rdq.Raw{Handler: "raw"}},
			}))
			third := b.submit(rdq.Raw{Handler: "raw", Bytes: []byte("third")}, &rdq.SubmitOpts{Lane: "acme"})
			b.drain(rdq.WorkerConfig{Name: "one", CodeVersion: "abc"})

			for id, want := range map[string]string{
				ids[0].ID: fmt.Sprintf("%q image/png v2 map[a:b]  2 2", oddBytes),
				ids[1].ID: `"" application/octet-stream  map[]  2 2`,
				third:     `"third" application/octet-stream  map[] acme 2 2`,
			} {
				value, _ := seen.Load(id)
				task, e := value.(*rdq.Task[[]byte]), b.envelope(id)
				equal(t, fmt.Sprintf("%q %s %s %v %s %d %d", task.Payload, task.ContentType, task.HandlerVersion,
					task.Headers, task.Lane, task.AttemptNo, task.AttemptCount), want)
				equal(t, task.CreatedAt.Equal(e.CreatedAt), true)
				equal(t, b.history(id)+" "+e.Attempts[1].Runner+" "+e.Attempts[1].CodeVersion, "io.EOF SUCCEEDED one abc")
			}
		})
	}
}

func TestManyTasksRunOnceEachAndWithinTheConcurrency(t *testing.T) {
	b := newBed(t)
	var running, runs atomic.Int32
	full := make(chan struct{})
	rdq.Handle(b.handlers, func(context.Context, *rdq.Task[*Charge]) error {
		defer running.Add(-1)
		if running.Add(1) > 20 {
			t.Error("too many handlers run")
		}
		if runs.Add(1) == 20 {
			close(full)
		}
		<-full
		return nil
	})
	tasks := make([]rdq.Submission, 500)
	for i := range tasks {
		tasks[i].Payload = Charge{i}
	}
	must(b.client.SubmitMany(b.ctx, tasks))
	b.drain(rdq.WorkerConfig{Concurrency: 20})
	equal(t, runs.Load(), 500)
	equal(t, b.number("select count(*) from rdq.tasks where queue = $1 and status = 'SUCCEEDED'", b.queue), 500)
}

func TestEveryWayToFailIsRecordedAndNotLogged(t *testing.T) {
	b := newBed(t)
	b.alter(`{"ambiguous_attempts": 1, "error_rules": [{"match": "io.*", "class": "PERMANENT"}]}`)
	ways := map[string]func() error{
		"DEAD PERMANENT io.EOF secret: EOF":                                                func() error { return fmt.Errorf("secret: %w", io.EOF) },
		"DEAD AMBIGUOUS io.EOF EOF":                                                        func() error { return rdq.Ambiguous(io.EOF) },
		"DEAD AMBIGUOUS error a\uFFFDb\uFFFD\\u0000":                                       func() error { return errors.New("a\x00b\xff\\u0000") },
		"DEAD AMBIGUOUS panic secret":                                                      func() error { panic("secret") },
		"DEAD AMBIGUOUS error the handler has called runtime.Goexit":                       func() error { runtime.Goexit(); return nil },
		"DEAD AMBIGUOUS context.Canceled context canceled":                                 func() error { return context.Canceled },
		"PENDING TRANSIENT io.EOF EOF":                                                     func() error { return rdq.Transient(io.EOF, rdq.RetryAfter(time.Hour)) },
		"DEAD PERMANENT json.SyntaxError decode the payload: unexpected end of JSON input": nil,
	}
	rdq.Handle(b.handlers, succeed)
	rdq.HandleRaw(b.handlers, "raw", func(_ context.Context, task *rdq.Task[[]byte]) error { return ways[string(task.Payload)]() })
	ids := map[string]string{}
	for want, way := range ways {
		if way == nil {
			ids[want] = b.submit(rdq.Raw{Handler: "charge"}, nil)
		} else {
			ids[want] = b.submit(rdq.Raw{Handler: "raw", Bytes: []byte(want)}, nil)
		}
	}
	var log bytes.Buffer
	b.drain(rdq.WorkerConfig{Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))})
	for want, id := range ids {
		e := b.envelope(id)
		equal(t, fmt.Sprintf("%s %s %s %s", e.Status, e.Attempts[0].ErrorClass, b.history(id), e.Attempts[0].Message), want)
		contains(t, log.String(), id)
	}
	equal(t, strings.Contains(log.String(), "secret"), false)
}

func TestATaskWithoutAHandlerIsHandedBackForLater(t *testing.T) {
	b := newBed(t)
	rdq.Handle(b.handlers, succeed)
	id := b.submit(rdq.Raw{Handler: "newer"}, nil)
	b.drain(rdq.WorkerConfig{})
	e := b.envelope(id)
	equal(t, fmt.Sprint(e.Attempts[0].Outcome, e.AttemptCount), "RELEASED0")
	equal(t, e.NextAttemptAt.Sub(e.Attempts[len(e.Attempts)-1].FinishedAt), time.Minute)
}

func TestMiddlewareRunsInOrderAndCanChangeContextAndError(t *testing.T) {
	b := newBed(t)
	type trail struct{}
	named := func(name string) rdq.Middleware {
		return func(ctx context.Context, _ *rdq.Task[[]byte], next func(context.Context) error) error {
			return rdq.Permanent(next(context.WithValue(ctx, trail{}, fmt.Sprint(ctx.Value(trail{}), " ", name))))
		}
	}
	rdq.Handle(b.handlers, func(ctx context.Context, _ charging) error { return fmt.Errorf("%v", ctx.Value(trail{})) })
	id := b.submit(Charge{}, nil)
	worker := b.worker(rdq.WorkerConfig{Middleware: []rdq.Middleware{named("outer"), named("inner")}})
	b.ok(worker.RunUntilIdle(context.WithValue(b.ctx, trail{}, "run")))
	dead := b.envelope(id).Dead
	equal(t, dead.Reason+" "+dead.Message, "PERMANENT run outer inner")
}

func TestTheQueuesTimeoutEndsTheContextAndFreesTheLane(t *testing.T) {
	b := newBed(t)
	b.alter(`{"handler_timeout": 0.1, "lane_order": "strict"}`)
	causes := make(chan error, 2)
	rdq.Handle(b.handlers, func(ctx context.Context, _ charging) error {
		<-ctx.Done()
		causes <- context.Cause(ctx)
		return nil
	})
	id := b.submit(Charge{}, &rdq.SubmitOpts{Lane: "acme", MaxAttempts: 2})
	b.start(rdq.WorkerConfig{})
	b.await(id, rdq.StatusDead)
	equal(t, b.history(id), "rdq_runner.TimedOut rdq_runner.TimedOut")
	equal(t, receive(b, causes), rdq.ErrTimedOut)
}

func TestAHandlerThatNeverReturnsLosesItsSlotAndItsLocks(t *testing.T) {
	b := newBed(t)
	stuck, hold := make(chan string, 1), make(chan struct{})
	defer close(hold)
	var taken atomic.Bool
	rdq.HandleTx(b.handlers, func(ctx context.Context, tx pgx.Tx, task charging) error {
		err := b.insertOrder(ctx, tx, 1)
		if err == nil && taken.CompareAndSwap(false, true) {
			stuck <- task.ID
			<-hold
		}
		return err
	})
	// On a slow machine, attempts may time out before they reach the table.
	b.alter(`{"max_attempts": 100, "ambiguous_attempts": 100}`)
	id := b.submit(Charge{}, nil)
	stop := b.start(rdq.WorkerConfig{Concurrency: 1, Timeout: time.Second, Grace: time.Millisecond})
	equal(t, receive(b, stuck), id)
	b.await(id, rdq.StatusSucceeded)
	contains(t, b.history(id), "rdq_runner.TimedOut")
	equal(t, b.orders(), 1)
	stop()
}

func TestACancelEndsTheContext(t *testing.T) {
	b := newBed(t)
	causes := make(chan error, 1)
	rdq.Handle(b.handlers, func(ctx context.Context, _ charging) error {
		<-ctx.Done()
		causes <- context.Cause(ctx)
		return ctx.Err()
	})
	id := b.submit(Charge{}, nil)
	b.start(rdq.WorkerConfig{})
	b.await(id, rdq.StatusInFlight)
	b.exec("select rdq.cancel($1::uuid)", id)
	equal(t, receive(b, causes), rdq.ErrClaimLost)
}

func TestAShutdownCostsNoAttemptAndLeavesTheRunners(t *testing.T) {
	b := newBed(t)
	started, hold := make(chan struct{}, 3), make(chan struct{})
	defer close(hold)
	rdq.Handle(b.handlers, func(ctx context.Context, task charging) error {
		started <- struct{}{}
		<-ctx.Done()
		if task.Payload.Order == 2 {
			<-hold
		}
		return []error{nil, io.EOF, nil}[task.Payload.Order]
	})
	ids := []string{b.submit(Charge{0}, nil), b.submit(Charge{1}, nil), b.submit(Charge{2}, nil)}
	stop := b.start(rdq.WorkerConfig{Name: b.queue, Grace: time.Millisecond})
	for range ids {
		receive(b, started)
	}
	const runners = "select count(*) from rdq.runners where runner = $1 and version = 'go " + rdq.Version + "'"
	equal(t, b.number(runners, b.queue), 1)
	stop()
	for _, id := range ids {
		equal(t, fmt.Sprint(b.history(id), b.envelope(id).AttemptCount), "RELEASED0")
	}
	equal(t, b.number(runners, b.queue), 0)
}

func TestATransactionsWritesCommitOnlyWithTheSuccess(t *testing.T) {
	b := newBed(t, func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["default_transaction_isolation"] = "serializable" })
	rdq.HandleTx(b.handlers, func(ctx context.Context, tx pgx.Tx, task charging) error {
		err := b.insertOrder(ctx, tx, task.Payload.Order)
		if task.Payload.Order == 2 {
			must(b.pool.Exec(ctx, "select rdq.cancel($1::uuid)", task.ID))
		} else if task.AttemptNo == 1 {
			panic("after the write")
		}
		return err
	})
	retried := b.submit(Charge{1}, nil)
	b.drain(rdq.WorkerConfig{})
	cancelled := b.submit(Charge{2}, nil)
	b.drain(rdq.WorkerConfig{})
	equal(t, b.history(retried), "panic SUCCEEDED")
	equal(t, b.envelope(retried).Attempts[1].LateOutcome, "")
	equal(t, b.envelope(cancelled).Status, rdq.StatusDead)
	equal(t, b.number("select sum(id) from "+b.queue), 1)
}

func TestACompletionThatIsRolledBackIsNoSuccess(t *testing.T) {
	b := newBed(t)
	handle := func(ctx context.Context, task charging) error {
		tx := must(b.pool.Begin(ctx))
		defer tx.Rollback(ctx)
		return task.CompleteTx(ctx, tx)
	}
	b.ok(handle(b.ctx, rdqtest.NewTask(Charge{})))
	rdq.Handle(b.handlers, handle)
	id := b.submit(Charge{}, nil)
	b.drain(rdq.WorkerConfig{})
	equal(t, b.envelope(id).Status, rdq.StatusInFlight)
}

func TestADroppedQueueStopsNoOtherAndIsServedWhenItIsBack(t *testing.T) {
	b := newBed(t)
	old := b.queue + ".old"
	rdq.Handle(b.handlers, succeed)
	b.exec("select rdq.create_queue($1)", old)
	b.start(rdq.WorkerConfig{Queues: []string{old}})
	b.await(b.submit(Charge{}, nil), rdq.StatusSucceeded)
	b.exec("select rdq.drop_queue($1)", old)
	b.await(b.submit(Charge{}, nil), rdq.StatusSucceeded)
	b.exec("select rdq.create_queue($1)", old)
	b.await(b.submit(Charge{}, &rdq.SubmitOpts{Queue: old}), rdq.StatusSucceeded)
}

// logLines passes on what a worker logs, and drops what nobody reads in time.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	select {
	case l <- string(line):
	default:
	}
	return len(line), nil
}

func TestTheReportOfALockedTaskDoesNotWaitAndIsRepeated(t *testing.T) {
	b := newBed(t)
	hold, log := make(chan struct{}), make(logLines, 100)
	rdq.Handle(b.handlers, func(context.Context, charging) error { <-hold; return nil })
	id := b.submit(Charge{}, nil)
	b.start(rdq.WorkerConfig{Logger: slog.New(slog.NewTextHandler(log, nil))})
	b.await(id, rdq.StatusInFlight)
	lunch := b.begin()
	must(lunch.Exec(b.ctx, "select rdq.cancel($1::uuid)", id))
	close(hold)
	line := ""
	for !strings.Contains(line, "cannot report a task") {
		line = receive(b, log)
	}
	contains(t, line, "could not obtain lock") // after a wait, it would say "lock timeout"
	b.await(b.submit(Charge{}, nil), rdq.StatusSucceeded)
	b.ok(lunch.Rollback(b.ctx))
	b.await(id, rdq.StatusSucceeded)
}

func TestAWrongConfigurationIsRefusedAtTheStart(t *testing.T) {
	b := newBed(t)
	rdq.Handle(b.handlers, succeed)
	queues := []string{b.queue}
	for _, config := range []*rdq.WorkerConfig{
		nil, {Queues: queues}, {Handlers: b.handlers},
		{Queues: queues, Handlers: b.handlers, Concurrency: 10_001}, {Queues: queues, Handlers: b.handlers, Grace: -1},
		{Queues: queues, Handlers: b.handlers, Grace: 30}, {Queues: queues, Handlers: b.handlers, Timeout: 30},
		{Queues: queues, Handlers: b.handlers, PollInterval: time.Millisecond - 1},
	} {
		_, err := rdq.NewWorker(b.pool, config)
		equal(t, errors.Is(err, rdq.ErrInvalidArgument), true)
	}
	worker := must(rdq.NewWorker(b.pool, &rdq.WorkerConfig{Queues: []string{"nowhere"}, Handlers: b.handlers}))
	equal(t, errors.Is(worker.Run(b.ctx), rdq.ErrUnknownQueue), true)
	equal(t, errors.Is(b.worker(rdq.WorkerConfig{Name: strings.Repeat("x", 9999)}).Run(b.ctx), rdq.ErrInvalidArgument), true)
}

func TestAShutdownReleasesTasksTogether(t *testing.T) {
	b := newBed(t)
	rdq.Handle(b.handlers, func(context.Context, charging) error { <-b.ctx.Done(); return nil })
	for range 5 {
		b.submit(Charge{}, nil)
	}
	stop := b.start(rdq.WorkerConfig{Grace: time.Millisecond})
	b.until(func() bool { return b.number("select count(*) from rdq.lease where queue = $1", b.queue) == 5 })
	stop()
	equal(t, b.number("select count(distinct finished_at) from rdq.attempt where queue = $1", b.queue), 1)
}

type loose struct {
	ID    int64
	Extra any
}

func (loose) Kind() string { return "loose" }

func TestAPayloadArrivesUnchangedOrNotAtAll(t *testing.T) {
	b := newBed(t)
	rdq.Handle(b.handlers, func(context.Context, *rdq.Task[loose]) error { return nil })
	for payload, want := range map[string]rdq.Status{
		` null`:                            rdq.StatusDead,
		`{"Extra": [1234567890123456789]}`: rdq.StatusDead,
		`{"ID": 1234567890123456789, "Extra": [1.0, 1700000000000000]}`: rdq.StatusSucceeded,
	} {
		id := b.submit(rdq.Raw{Handler: "loose", Bytes: []byte(payload)}, nil)
		b.drain(rdq.WorkerConfig{})
		equal(t, b.envelope(id).Status, want)
	}
}

func TestAKindThatNoTaskCanHaveIsRefused(t *testing.T) {
	b := newBed(t)
	rdq.HandleRaw(b.handlers, "SendMail", func(context.Context, *rdq.Task[[]byte]) error { return nil })
	_, err := rdq.NewWorker(b.pool, &rdq.WorkerConfig{Queues: []string{b.queue}, Handlers: b.handlers})
	equal(t, errors.Is(err, rdq.ErrInvalidArgument), true)
}
