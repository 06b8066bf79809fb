package rdq_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
)

// copies notes whether any statement had the failure "declined" once, and whether any had it more often.
type copies struct{ once, more atomic.Bool }

func (c *copies) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if n := strings.Count(string(must(json.Marshal(data.Args))), `\"message\":\"declined\"`); n == 1 {
		c.once.Store(true)
	} else if n > 1 {
		c.more.Store(true)
	}
	return ctx
}

func (*copies) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestAFailureThatRepeatsInABatchIsSentOnce(t *testing.T) {
	messages := []string{"", "declined", "expired"}
	failures := []error{nil, errors.New("declined"), errors.New("expired")}
	for _, way := range []string{"submitted", "reported"} {
		t.Run(way, func(t *testing.T) {
			var sent copies
			b := newBed(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = &sent })
			b.alter(`{"backoff_base": 600}`)
			tasks := make([]rdq.Submission, 30)
			for i := range tasks {
				tasks[i].Payload = Charge{i}
				if way == "submitted" {
					tasks[i].Opts = &rdq.SubmitOpts{Err: failures[i%3]}
				}
			}
			ids := must(b.client.SubmitMany(b.ctx, tasks))
			rdq.Handle(b.handlers, func(_ context.Context, task charging) error { return failures[task.Payload.Order%3] })
			b.drain(rdq.WorkerConfig{Concurrency: len(tasks)})
			for i, submitted := range ids {
				equal(t, b.envelope(submitted.ID).Attempts[0].Message, messages[i%3])
			}
			equal(t, []bool{sent.once.Load(), sent.more.Load()}, []bool{true, false})
		})
	}
}
