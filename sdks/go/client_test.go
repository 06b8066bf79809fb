package rdq_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"

	"rdq"
	"rdq/rdqtest"
)

var oddBytes = []byte("\x00\xff\r\n\x80{\"\\,}")

func TestATaskCommitsOrRollsBackWithItsTransaction(t *testing.T) {
	b := newBed(t)
	tx := b.begin()
	must(b.client.SubmitTx(b.ctx, tx, Charge{1}, nil))
	must(b.client.SubmitManyTx(b.ctx, tx, []rdq.Submission{{Payload: Charge{2}}}))
	equal(t, rdqtest.Pending[Charge](t, tx, b.queue), []Charge{{1}, {2}})
	b.ok(tx.Rollback(b.ctx))
	equal(t, b.tasks(), 0)

	tx = b.begin()
	submitted := must(b.client.SubmitTx(b.ctx, tx, Charge{42}, nil))
	b.ok(tx.Commit(b.ctx))
	e := b.envelope(submitted.ID)
	equal(t, string(e.Payload)+" "+e.ContentType, `{"order":42} application/json`)
}

func TestDatabaseSQLSubmitsInItsTransactionsAndKeepsBytes(t *testing.T) {
	b := newBed(t)
	db := stdlib.OpenDBFromPool(b.pool)
	defer db.Close()
	client := rdq.NewSQLClient(db, &rdq.Config{Queue: b.queue})
	odd := rdq.Raw{Handler: "null", Bytes: oddBytes}

	tx := must(db.BeginTx(b.ctx, nil))
	must(client.SubmitTx(b.ctx, tx, odd, nil))
	b.ok(tx.Rollback())
	equal(t, b.tasks(), 0)

	tx = must(db.BeginTx(b.ctx, nil))
	one := must(client.SubmitTx(b.ctx, tx, odd, nil))
	plain := must(client.SubmitManyTx(b.ctx, tx, []rdq.Submission{{Payload: odd}, {Payload: rdq.Raw{Handler: "empty"}}}))
	mixed := must(client.SubmitManyTx(b.ctx, tx, []rdq.Submission{{Payload: odd}, {Payload: odd, Opts: &rdq.SubmitOpts{Lane: `a"b\c`}}}))
	guarded := must(client.GuardTx(b.ctx, tx, odd, nil, func(context.Context) error { return io.EOF }))
	b.ok(tx.Commit())
	for _, id := range []string{one.ID, plain[0].ID, mixed[0].ID, mixed[1].ID, guarded.ID} {
		equal(t, must(client.Envelope(b.ctx, id)).Payload, oddBytes)
	}
	equal(t, b.envelope(plain[1].ID).Payload, []byte{})
	equal(t, b.envelope(mixed[1].ID).Lane, `a"b\c`)
	_, err := client.Submit(b.ctx, odd, &rdq.SubmitOpts{Queue: "nowhere"})
	equal(t, errors.Is(err, rdq.ErrUnknownQueue), true)
}

func TestEveryOptionArrivesSinglyAndInBulk(t *testing.T) {
	b := newBed(t)
	client := rdq.NewClient(b.pool, &rdq.Config{InjectHeaders: func(_ context.Context, headers map[string]string) {
		headers["traceparent"], headers["own"] = "00-1", "injected"
	}})
	deadline := time.Now().Add(48 * time.Hour).Truncate(time.Second)
	opts := func(key string) *rdq.SubmitOpts {
		return &rdq.SubmitOpts{
			Queue: b.queue, Lane: "acme", DedupeKey: key, Headers: map[string]string{"own": "é"}, RunAt: time.Now(),
			Delay: time.Hour, GiveUpAt: deadline, MaxAttempts: 7, HandlerVersion: "v2",
		}
	}
	one := must(client.Submit(b.ctx, Charge{1}, opts("one")))
	many := must(client.SubmitMany(b.ctx, []rdq.Submission{{Payload: Charge{2}, Opts: opts("two")}, {Payload: Charge{1}, Opts: opts("one")}}))
	equal(t, many[1], rdq.Submitted{ID: one.ID, Outcome: rdq.OutcomeJoined})
	for _, submitted := range []rdq.Submitted{one, many[0]} {
		e := b.envelope(submitted.ID)
		equal(t, submitted.Outcome, rdq.OutcomeNew)
		equal(t, fmt.Sprint(e.Lane, e.MaxAttempts, e.HandlerVersion, e.Headers), "acme7v2map[own:é traceparent:00-1]")
		equal(t, e.GiveUpAt.Equal(deadline), true)
		equal(t, e.RunAt.Sub(e.CreatedAt).Round(time.Hour), time.Hour)
	}
	id := &rdq.SubmitOpts{ID: rdqtest.NewTask(0).ID}
	equal(t, b.submit(Charge{3}, id), id.ID)
	equal(t, must(b.client.Submit(b.ctx, Charge{3}, id)).Outcome, rdq.OutcomeKnown)
	equal(t, b.history(b.submit(Charge{4}, &rdq.SubmitOpts{Err: io.EOF})), "io.EOF")
}

func TestRefusalsAreTypedAndStoreNothing(t *testing.T) {
	b := newBed(t)
	b.alter(`{"max_payload_bytes": 1024}`)
	for want, task := range map[error][]rdq.Submission{
		rdq.ErrUnknownQueue:    {{Payload: Charge{}, Opts: &rdq.SubmitOpts{Queue: "nowhere"}}},
		rdq.ErrPayloadTooLarge: {{Payload: rdq.Raw{Handler: "big", Bytes: make([]byte, 1025)}}},
		rdq.ErrInvalidArgument: {
			{}, {Payload: rdq.Raw{}}, {Payload: Charge{}, Opts: &rdq.SubmitOpts{MaxAttempts: -1}},
			{Payload: Charge{}, Opts: &rdq.SubmitOpts{DedupeKey: "\xff"}}, {Payload: Charge{}, Opts: &rdq.SubmitOpts{Lane: "\x00"}},
		},
	} {
		for _, bad := range task {
			_, single := b.client.Submit(b.ctx, bad.Payload, bad.Opts)
			_, bulk := b.client.SubmitMany(b.ctx, []rdq.Submission{{Payload: Charge{}}, bad})
			if !errors.Is(single, want) || bulk == nil {
				t.Errorf("%+v: got %v and %v, want %v", bad, single, bulk, want)
			}
		}
	}
	equal(t, b.tasks(), 0)

	_, err := b.client.Envelope(b.ctx, rdqtest.NewTask(0).ID)
	var pg *pgconn.PgError
	equal(t, []bool{errors.Is(err, rdq.ErrNotFound), errors.Is(err, rdq.ErrBusy), errors.As(err, &pg)}, []bool{true, false, true})
}

func TestGuardSubmitsOnlyWhatFails(t *testing.T) {
	b := newBed(t)
	equal(t, must(b.client.Guard(b.ctx, Charge{1}, nil, func(context.Context) error { return nil })), nil)
	ended, cancel := context.WithCancel(b.ctx)
	_, err := b.client.Guard(ended, Charge{1}, nil, func(context.Context) error { cancel(); return io.EOF })
	equal(t, errors.Is(err, context.Canceled) && errors.Is(err, io.EOF), true)
	equal(t, b.tasks(), 0)

	message := []byte("message")
	handed := must(b.client.Guard(b.ctx, rdq.Raw{Handler: "raw", Bytes: message}, nil, func(context.Context) error {
		clear(message)
		return rdq.Permanent(io.EOF)
	}))
	e := b.envelope(handed.ID)
	equal(t, fmt.Sprintf("%s %s %s", e.Payload, e.Status, e.Dead.ErrorType), "message DEAD io.EOF")
	handed = must(b.client.Guard(b.ctx, Charge{2}, nil, func(context.Context) error { panic("poison") }))
	equal(t, b.history(handed.ID), "panic")
}

func TestGuardTxUndoesTheWritesOfFailedWorkOnly(t *testing.T) {
	b := newBed(t)
	var handed *rdq.Submitted
	b.ok(pgx.BeginFunc(b.ctx, b.pool, func(tx pgx.Tx) (err error) {
		must(b.client.GuardTx(b.ctx, tx, Charge{1}, nil, func(ctx context.Context) error { return b.insertOrder(ctx, tx, 1) }))
		handed, err = b.client.GuardTx(b.ctx, tx, Charge{2}, nil, func(ctx context.Context) error {
			return errors.Join(b.insertOrder(ctx, tx, 2), b.insertOrder(ctx, tx, 1))
		})
		return err
	}))
	equal(t, []int{b.orders(), b.tasks()}, []int{1, 1})
	equal(t, b.history(handed.ID), "pgconn.PgError.23505")
}
