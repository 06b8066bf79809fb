package rdq_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
	"rdq/rdqtest"
)

func TestACheckpointOutlivesAFailureASnoozeAndABrokenConnection(t *testing.T) {
	name := rand.Text()
	b := newBed(t, func(config *pgxpool.Config) { config.ConnConfig.RuntimeParams["application_name"] = name })
	rdq.Handle(b.handlers, func(ctx context.Context, task charging) error {
		var done int
		equal(t, must(task.LoadCheckpoint(ctx, &done)), task.AttemptNo > 1)
		equal(t, done, task.AttemptNo-1)
		if done == 0 {
			equal(t, b.number(`select count(pg_terminate_backend(pid, 60000)) from pg_stat_activity
				where application_name = $1 and query like 'select rdq.load_checkpoint%'`, name), 1)
		}
		ended, cancel := context.WithCancelCause(ctx)
		cancel(rdq.ErrShutdown)
		equal(t, task.SaveCheckpoint(ended, done+1), nil)
		// Only the spaces of a jsonb make this too large.
		equal(t, errors.Is(task.SaveCheckpoint(ctx, make([]int, 30_000)), rdq.ErrPayloadTooLarge), true)
		if done < 2 {
			return []error{errDeclined, rdq.Snooze(300*time.Millisecond, "")}[done]
		}
		b.exec("select rdq.cancel($1::uuid)", task.ID)
		equal(t, task.SaveCheckpoint(ctx, 0), rdq.ErrClaimLost)
		_, err := task.LoadCheckpoint(b.ctx, &done)
		equal(t, err, rdq.ErrClaimLost)
		return err
	})
	id := b.submit(Charge{}, nil)
	stop := b.start(rdq.WorkerConfig{PollInterval: time.Hour, Grace: time.Hour})
	b.await(id, rdq.StatusDead)
	stop()
	equal(t, b.number("select value::integer from rdq.saved_value where task_id = $1", id), 3)
}

func TestATransactionalHandlerRollsBackAtASnoozeAndHasNoCheckpoint(t *testing.T) {
	b := newBed(t)
	rdq.HandleTx(b.handlers, func(ctx context.Context, tx pgx.Tx, task charging) error {
		contains(t, task.SaveCheckpoint(ctx, 1).Error(), "rolls back")
		return errors.Join(b.insertOrder(ctx, tx, task.Payload.Order), rdq.Snooze(2*time.Hour, "private\x00"))
	})
	waiting := b.submit(Charge{1}, &rdq.SubmitOpts{MaxAttempts: 1})
	b.submit(Charge{2}, &rdq.SubmitOpts{GiveUpAt: time.Now().Add(time.Hour)})
	var log strings.Builder
	samples := map[string]int{}
	b.drain(rdq.WorkerConfig{
		Logger: slog.New(slog.NewTextHandler(&log, nil)), LogErrors: true,
		Metrics: func(name string, labels map[string]string, _ float64) {
			samples[name+labels["outcome"]+labels["reason"]]++
		},
	})
	equal(t, b.orders(), 0)
	task := b.envelope(waiting)
	equal(t, task.Attempts[0].ErrorType+" "+task.Attempts[0].Message, "SNOOZED private\uFFFD")
	equal(t, time.Until(task.NextAttemptAt).Round(time.Hour), 2*time.Hour)
	equal(t, samples, map[string]int{"rdq_attempts_totalRELEASED": 2, "rdq_dead_letters_totalDEADLINE": 1})
	equal(t, strings.Count(log.String(), waiting), 0)
	contains(t, log.String(), "dead letter")
}

func TestAFirstCallThatSnoozesIsADelayedTaskUnlessItsCallbackRuns(t *testing.T) {
	b := newBed(t)
	snooze := rdq.Snooze(2*time.Hour, "")
	work := func(context.Context) error { return snooze }
	for _, id := range []string{
		must(b.setupClient.Guard(b.ctx, Charge{1}, &rdq.SubmitOpts{Delay: time.Hour}, work)).ID,
		b.submit(Charge{2}, &rdq.SubmitOpts{Err: snooze}),
	} {
		equal(t, b.history(id), "")
		equal(t, time.Until(b.envelope(id).NextAttemptAt).Round(time.Hour), 2*time.Hour)
	}
	id := b.submit(Charge{3}, nil)
	b.exec("select rdq.claim(array[$1], 'elsewhere'), rdq.set_endpoint($1, 'charge', 'https://shop.example')", b.queue)
	_, err := b.setupClient.Guard(b.ctx, Charge{3}, &rdq.SubmitOpts{ID: id}, work)
	equal(t, err, snooze)
}

func TestAWrappedSnoozeIsOneButHidesNoFailure(t *testing.T) {
	second := rdq.Snooze(time.Second, "")
	for _, err := range []error{
		fmt.Errorf("poll: %w", second), fmt.Errorf("%w: %w", errDeclined, second), errors.Join(rdq.Snooze(0, ""), second),
		fmt.Errorf("%w: %w", second, errDeclined),
	} {
		delay, _ := rdq.Snoozed(err)
		equal(t, delay, time.Second)
	}
	for _, err := range []error{
		nil, (*fs.PathError)(nil), rdq.Permanent(second), errors.Join(second, errDeclined), rdq.Snooze(math.MaxInt64, ""),
		rdq.Transient(second), rdq.Ambiguous(second), fmt.Errorf("%w: %w", fs.ErrNotExist, second),
	} {
		_, ok := rdq.Snoozed(err)
		equal(t, ok, false)
	}
}

func TestWhatCannotBeStoredOrReadIsRefusedWithoutBeingQuoted(t *testing.T) {
	ctx, task, kept := t.Context(), rdqtest.NewTask(Charge{}), "secret \\u0000 \uFFFD 💳"
	equal(t, task.SaveCheckpoint(ctx, json.RawMessage(`"\ud83d\udcb3"`)), nil)
	equal(t, task.SaveCheckpoint(ctx, kept), nil)
	for _, value := range []any{
		math.NaN(), "secret\x00", "secret\xff", json.RawMessage(`"secret\ud800"`), strings.Repeat("secret", 11_000),
		map[string]int{"secret\xff": 1}, struct{ Done []string }{[]string{"\uFFFD", "secret\xff"}},
	} {
		equal(t, strings.Contains(task.SaveCheckpoint(ctx, value).Error(), "secret"), false)
	}
	_, err := task.LoadCheckpoint(ctx, new(time.Time))
	equal(t, strings.Contains(err.Error(), "secret"), false)
	var got string
	must(task.LoadCheckpoint(ctx, &got))
	equal(t, got, kept)
	equal(t, task.SaveCheckpoint(ctx, nil), nil)
	equal(t, must(task.LoadCheckpoint(ctx, &got)), false)
}

func TestARefusedSaveSaysWhatToDoAndARefusedSnoozeWaitsForTheGrant(t *testing.T) {
	b := newBed(t)
	b.exec(fmt.Sprintf(`create role %[1]s; select rdq.grant_access('%[1]s', 'worker');
		revoke all on function rdq.save_checkpoint, rdq.snooze_many from %[1]s`, b.queue))
	defer b.exec(fmt.Sprintf("select rdq.revoke_access('%[1]s', 'worker'); drop role %[1]s", b.queue))
	owner, config := b.pool, b.pool.Config()
	config.ConnConfig.RuntimeParams["role"] = b.queue
	b.pool = must(pgxpool.NewWithConfig(b.ctx, config))
	defer b.pool.Close()
	rdq.Handle(b.handlers, func(ctx context.Context, task charging) error {
		contains(t, task.SaveCheckpoint(ctx, 1).Error(), "rdq.grant_access")
		return rdq.Snooze(time.Hour, "")
	})
	id := b.submit(Charge{}, nil)
	lines := make(logLines, 100)
	stop := b.start(rdq.WorkerConfig{Logger: slog.New(slog.NewTextHandler(lines, &slog.HandlerOptions{Level: slog.LevelWarn}))})
	defer stop()
	contains(t, receive(b, lines), "rdq.grant_access")
	must(owner.Exec(b.ctx, "select rdq.grant_access($1, 'worker')", b.queue))
	b.until(func() bool { return b.history(id) != "" })
	contains(t, b.history(id), "RELEASED")
}

func TestARefusedCheckpointIsPermanent(t *testing.T) {
	b := newBed(t)
	// The database refuses the last two.
	values := []any{math.NaN(), make([]int, 40_000), make([]int, 30_000), json.Number("1e999999")}
	rdq.Handle(b.handlers, func(ctx context.Context, task charging) error {
		return task.SaveCheckpoint(ctx, values[task.Payload.Order])
	})
	var ids []string
	for i := range values {
		ids = append(ids, b.submit(Charge{i}, &rdq.SubmitOpts{MaxAttempts: 2}))
	}
	b.drain(rdq.WorkerConfig{})
	for _, id := range ids {
		equal(t, b.envelope(id).Dead.Reason, "PERMANENT")
	}
}

func TestASaveWaitsForTheDatabaseAndThenReleasesItsTask(t *testing.T) {
	var refusals atomic.Int32
	b := newBed(t, func(config *pgxpool.Config) {
		config.BeforeConnect = func(_ context.Context, login *pgx.ConnConfig) error {
			if refusals.Add(-1) >= 0 {
				login.Database = "missing"
			}
			return nil
		}
	})
	rdq.Handle(b.handlers, func(ctx context.Context, task charging) error {
		if task.AttemptNo > 1 {
			return nil
		}
		refusals.Store(4)
		equal(t, task.SaveCheckpoint(ctx, 1), nil)
		task.SpendPatience()
		return rdq.Transient(fmt.Errorf("save: %w", task.SaveCheckpoint(ctx, 2)))
	})
	id := b.submit(Charge{}, nil)
	b.drain(rdq.WorkerConfig{})
	equal(t, b.envelope(id).Attempts[0].Outcome, "RELEASED")
}

func TestACallThatSnoozesPastItsDeadlineIsStoredUntilThen(t *testing.T) {
	b := newBed(t)
	snooze, opts := rdq.Snooze(2*time.Hour, ""), &rdq.SubmitOpts{GiveUpAt: time.Now().Add(time.Hour)}
	guarded := must(b.setupClient.Guard(b.ctx, Charge{}, opts, func(context.Context) error { return snooze }))
	opts.Err = snooze
	single, task := b.submit(Charge{}, opts), rdq.Submission{Payload: Charge{}, Opts: opts}
	for _, id := range []string{guarded.ID, single, must(b.setupClient.SubmitMany(b.ctx, []rdq.Submission{task, task}))[1].ID} {
		stored := b.envelope(id)
		equal(t, stored.NextAttemptAt, stored.GiveUpAt)
	}
}

func TestAnImportTakesTheJSONOfAnEnvelopeButNotWhatIsLeftOfItInTheStruct(t *testing.T) {
	b := newBed(t)
	id := b.submit(Charge{}, &rdq.SubmitOpts{Err: rdq.Permanent(errDeclined)})
	b.exec("select rdq.set_checkpoint($1::uuid, '9007199254740993')", id)
	whole, partial := must(b.setupClient.EnvelopeJSON(b.ctx, id)), must(json.Marshal(b.envelope(id)))
	copyID := rdqtest.NewTask(0).ID
	importCopy := func(envelope []byte) error {
		_, err := b.setupPool.Exec(b.ctx, "select rdq.import_tasks(jsonb_build_array(replace($1, $2, $3)::jsonb))",
			string(envelope), id, copyID)
		return err
	}
	contains(t, fmt.Sprint(importCopy(partial)), rdq.ErrInvalidArgument.Code)
	b.ok(importCopy(whole))
	contains(t, string(must(b.setupClient.EnvelopeJSON(b.ctx, copyID))), `"checkpoint": 9007199254740993`)
}
