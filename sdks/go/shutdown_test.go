package rdq_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"rdq"
)

func TestThirtyDeploysLeaveNoItemOfABatchUndone(t *testing.T) {
	const deploys, itemsPerDeploy, items = 30, 3, 100
	b := newBed(t)
	var sent, all []int
	due := make(chan bool)
	rdq.Handle(b.handlers, func(ctx context.Context, task charging) error {
		var next int
		must(task.LoadCheckpoint(ctx, &next))
		for next < items && ctx.Err() == nil {
			sent, next = append(sent, next), next+1
			if next%itemsPerDeploy == 0 && task.AttemptNo <= deploys {
				equal(t, task.SaveCheckpoint(ctx, next), nil)
				due <- true
				<-ctx.Done()
			}
		}
		return nil
	})
	id := b.submit(Charge{}, nil)
	for range deploys {
		stop := b.start(rdq.WorkerConfig{Grace: time.Millisecond})
		receive(b, due)
		stop()
	}
	b.drain(rdq.WorkerConfig{})
	for item := range items {
		all = append(all, item)
	}
	equal(t, sent, all)
	equal(t, b.history(id), strings.Repeat("RELEASED ", deploys)+"SUCCEEDED")
}

func TestAHandlerThatFinishesWithinTheGraceRunsOnce(t *testing.T) {
	b := newBed(t)
	running, shutDown := context.WithCancel(b.ctx)
	defer shutDown()
	rdq.Handle(b.handlers, func(ctx context.Context, task charging) error {
		shutDown()
		_, err := b.pool.Exec(ctx, "insert into "+b.queue+" values (1)")
		return err
	})
	id := b.submit(Charge{}, nil)
	b.ok(b.worker(rdq.WorkerConfig{Grace: time.Hour}).Run(running))
	equal(t, b.history(id), "SUCCEEDED")
}

func TestAHandlerThatIsCutShortCommitsNothingWithAnyContext(t *testing.T) {
	b := newBed(t)
	written := make(chan error)
	rdq.HandleTx(b.handlers, func(ctx context.Context, tx pgx.Tx, _ charging) error {
		written <- b.insertOrder(ctx, tx, 1)
		<-ctx.Done()
		return nil
	})
	rdq.HandleRaw(b.handlers, "own", func(ctx context.Context, task *rdq.Task[[]byte]) error {
		_ = pgx.BeginFunc(b.ctx, b.pool, func(tx pgx.Tx) error {
			written <- b.insertOrder(ctx, tx, 2)
			<-ctx.Done()
			return task.CompleteTx(b.ctx, tx)
		})
		return nil
	})
	ids := []string{b.submit(Charge{}, nil), b.submit(rdq.Raw{Handler: "own"}, nil)}
	stop := b.start(rdq.WorkerConfig{Grace: time.Millisecond})
	for range ids {
		b.ok(receive(b, written))
	}
	stop()
	equal(t, fmt.Sprint(b.history(ids[0]), " ", b.history(ids[1]), " ", b.orders()), "RELEASED RELEASED 0")
}

func TestAShutdownBuriesACallThatMustNotBeRepeatedOnlyIfItHadBegun(t *testing.T) {
	b := newBed(t)
	waiting := make(chan bool)
	rdq.HandleRaw(b.handlers.With(rdq.AmbiguousAttempts(1)), "once", func(ctx context.Context, task *rdq.Task[[]byte]) error {
		equal(t, string(task.Payload), "begins")
		waiting <- true
		<-ctx.Done()
		return nil
	})
	throttle := func(ctx context.Context, task *rdq.Task[[]byte], next func(context.Context) error) error {
		if string(task.Payload) == "waits" {
			waiting <- true
			<-ctx.Done()
		}
		return next(ctx)
	}
	begun := b.submit(rdq.Raw{Handler: "once", Bytes: []byte("begins")}, nil)
	waited := b.submit(rdq.Raw{Handler: "once", Bytes: []byte("waits")}, nil)
	var log bytes.Buffer
	samples := map[string]int{}
	stop := b.start(rdq.WorkerConfig{
		Grace: time.Millisecond, Middleware: []rdq.Middleware{throttle}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
		Metrics: func(name string, labels map[string]string, _ float64) {
			samples[name+labels["outcome"]+labels["reason"]]++
		},
	})
	receive(b, waiting)
	receive(b, waiting)
	stop()
	equal(t, b.envelope(begun).Status, rdq.StatusDead)
	equal(t, b.envelope(waited).Status, rdq.StatusPending)
	equal(t, samples, map[string]int{"rdq_attempts_totalRELEASED": 2, "rdq_dead_letters_totalAMBIGUOUS": 1})
	contains(t, log.String(), `is a dead letter" task_id=`+begun)
}
