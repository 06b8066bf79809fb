package rdq_test

import (
	"context"
	"errors"
	"testing"

	"rdq"
)

func (b *bed) guardFailure(ctx context.Context, payload rdq.Payload, opts *rdq.SubmitOpts) error {
	_, err := b.client.Guard(ctx, payload, opts, func(context.Context) error { return errDeclined })
	return err
}

func TestAGuardInAHandlerHidesNoFailure(t *testing.T) {
	for way, want := range map[string][2]int{
		"payload": {0, 1}, "no context": {0, 1}, "id": {0, 1}, "key": {0, 1}, "changing": {1, 1}, "fan-out": {3, 0},
	} {
		t.Run(way, func(t *testing.T) {
			b := newBed(t)
			b.alter(`{"max_attempts": 1, "dedupe_while": "live"}`)
			rdq.Handle(b.handlers, func(ctx context.Context, task charging) error {
				next := Charge{task.Payload.Order + 1}
				switch {
				case way == "payload":
					return b.guardFailure(ctx, task.Payload, nil)
				case way == "no context":
					return b.guardFailure(b.ctx, task.Payload, nil)
				case way == "id":
					return b.guardFailure(ctx, next, &rdq.SubmitOpts{ID: task.ID})
				case way == "key":
					return b.guardFailure(ctx, next, &rdq.SubmitOpts{DedupeKey: "k"})
				case way == "changing":
					return b.guardFailure(ctx, next, nil)
				case task.Payload.Order == 1:
					return errors.Join(b.guardFailure(ctx, Charge{2}, nil), b.guardFailure(ctx, Charge{3}, nil))
				}
				return nil
			})
			b.submit(rdq.Raw{Handler: "charge", Bytes: []byte(`{ "order": 1 }`)}, &rdq.SubmitOpts{DedupeKey: "k"})
			b.drain(rdq.WorkerConfig{})
			const count = "select count(*) from rdq.tasks where queue = $1 and status = $2"
			equal(t, [2]int{b.number(count, b.queue, "SUCCEEDED"), b.number(count, b.queue, "DEAD")}, want)
		})
	}
}

func TestAGuardFailsWhileItsCallbackRuns(t *testing.T) {
	b := newBed(t)
	opts := &rdq.SubmitOpts{ID: b.submit(Charge{1}, nil)}
	b.exec("select from rdq.claim(array[$1], 'elsewhere')", b.queue)
	b.ok(b.guardFailure(b.ctx, Charge{1}, opts))
	b.exec("select rdq.set_endpoint($1, 'charge', 'https://shop.example')", b.queue)
	equal(t, b.guardFailure(b.ctx, Charge{1}, opts), errDeclined)
}

func TestAGuardRefusesAWrongNameBeforeTheWork(t *testing.T) {
	for queue, handler := range map[string]string{"q": "Charge", "my queue": "h"} {
		_, err := rdq.NewClient(nil, &rdq.Config{Queue: queue}).Guard(t.Context(), rdq.Raw{Handler: handler}, nil,
			func(context.Context) error { return nil })
		equal(t, errors.Is(err, rdq.ErrInvalidArgument), true)
	}
}
