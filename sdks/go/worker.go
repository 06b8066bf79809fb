package rdq

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	mostConcurrency = 10_000
	longestDuration = 365 * 24 * time.Hour
	// How long a handler has to return after its context has ended.
	cancelGrace = time.Second
)

// How long the last reports of a shutdown may take.
var reportGrace = 5 * time.Second

// WorkerConfig is the configuration of a [Worker]. Queues and Handlers are required. A time is zero
// for its default, or at least a millisecond.
type WorkerConfig struct {
	// Queues are those to claim from.
	Queues []string
	// Handlers do the work. A task of another kind is handed back for a minute, because during a
	// deploy a newer worker may have its handler.
	Handlers *Handlers
	// Middleware runs around every handler, the first outermost.
	Middleware []Middleware
	// Concurrency is how many handlers run at once: 8 by default, and at most 10,000. Tasks are
	// claimed and reported in batches up to this size, so short ones are cheaper with a high value.
	Concurrency int
	// Timeout replaces the queues' handler_timeout.
	Timeout time.Duration
	// Grace is how long a shutdown waits before it cancels the handlers: 20 seconds by default.
	Grace time.Duration
	// PollInterval is how often an idle worker claims without a notification: every 5 seconds by default.
	PollInterval time.Duration
	// Name identifies the worker in rdq.runners and in the history. The default is unique.
	Name string
	// CodeVersion is recorded with each attempt, so that a failure can be traced to a deploy.
	CodeVersion string
	// Logger is [slog.Default] by default. It never gets payloads or headers.
	Logger *slog.Logger
	// LogErrors logs every failure with its message and stack, which may quote secrets. By default,
	// only the first failure of each type is logged, without them.
	LogErrors bool
	// Metrics gets samples of each attempt once it is recorded, under the names that the Python
	// runner has. Add them to a counter, or to a histogram if the name ends with _seconds. It must
	// not block.
	Metrics func(name string, labels map[string]string, value float64)
}

// Worker claims tasks, runs their handlers, and reports how they ended.
type Worker struct {
	pool     *pgxpool.Pool
	config   WorkerConfig
	handlers map[string]handler
	policies map[string]policy // of every handler
}

// NewWorker returns a worker with the handlers that are registered by now. It does not connect yet.
//
// A running worker opens up to four connections with the pool's configuration, beyond its MaxConns,
// and up to four more if handlers use checkpoints. Only [HandleTx] borrows from the pool.
// Behind a transaction pooler, the worker polls.
func NewWorker(pool *pgxpool.Pool, config *WorkerConfig) (*Worker, error) {
	if pool == nil || config == nil || len(config.Queues) == 0 || config.Handlers == nil || len(config.Handlers.byKind) == 0 {
		return nil, invalid("a worker needs a pool, a queue and a handler")
	}
	c := *config
	if c.Concurrency < 0 || c.Concurrency > mostConcurrency {
		return nil, invalid("Concurrency is %d, and not from 1 to %d", c.Concurrency, mostConcurrency)
	}
	if min(c.Timeout, c.Grace, c.PollInterval) < 0 || max(c.Timeout, c.Grace, c.PollInterval) > longestDuration {
		return nil, invalid("Timeout, Grace or PollInterval is negative, or longer than a year")
	}
	if err := cmp.Or(checkUnit("Timeout", c.Timeout), checkUnit("Grace", c.Grace), checkUnit("PollInterval", c.PollInterval)); err != nil {
		return nil, err
	}
	c.Queues = slices.Compact(slices.Sorted(slices.Values(c.Queues)))
	c.Concurrency = cmp.Or(c.Concurrency, 8)
	c.Grace = cmp.Or(c.Grace, 20*time.Second)
	c.PollInterval = cmp.Or(c.PollInterval, 5*time.Second)
	c.Name = cmp.Or(c.Name, fmt.Sprintf("%s-%d-%s", hostName(), os.Getpid(), strings.ToLower(rand.Text()[:6])))
	c.Logger = cmp.Or(c.Logger, slog.Default())

	handlers, policies := map[string]handler{}, map[string]policy{}
	for kind, given := range c.Handlers.byKind {
		if err := checkName("kind", kind); err != nil {
			return nil, err
		}
		handle := given.handle
		for _, around := range slices.Backward(c.Middleware) {
			inner := handle
			handle = func(ctx context.Context, task *Task[[]byte]) error {
				return around(ctx, task, func(ctx context.Context) error { return inner(ctx, task) })
			}
		}
		sent, err := given.policy.inSeconds(kind)
		if err != nil {
			return nil, err
		}
		handlers[kind], policies[kind] = handle, sent
	}
	return &Worker{pool, c, handlers, policies}, nil
}

// Run works until ctx ends, and then drains: it claims no more, waits for the handlers during the
// grace, cancels the rest, and hands their tasks back. That costs no attempt, but a task that must
// not be repeated becomes a dead letter if its handler had begun. Run returns at most six seconds
// after the grace. Handlers get the values of ctx, but not its end.
//
// It outlasts any outage of the database, and fails only at its start: for a wrong login or
// policy, a schema that is too old, or a missing schema, queue or right. A queue that is dropped or
// forbidden later is logged, and left out until it is back.
func (w *Worker) Run(ctx context.Context) error {
	return w.run(ctx, false)
}

// RunUntilIdle works until it holds no task and none can start within a second, so it suits tests
// and batch jobs. It carries a bulk redrive through, and does not wait for later retries. It fails
// if the database cannot be reached at its start, or if ctx ends first.
func (w *Worker) RunUntilIdle(ctx context.Context) error {
	return cmp.Or(w.run(ctx, true), ctx.Err())
}

func (w *Worker) run(ctx context.Context, untilIdle bool) error {
	// A shutdown has three steps, with a context for each: claims end, then handlers, then reports.
	claiming, stop := context.WithCancel(ctx)
	defer stop()
	handling, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancel(ErrShutdown)
	reporting, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	var helpers sync.WaitGroup
	defer helpers.Wait()
	defer giveUp()

	newSession := func(job string) *session { return &session{pool: w.pool, log: w.config.Logger, job: job} }
	x := &exchanger{
		calls:    calls{session: *newSession("report and claim"), config: &w.config, queues: w.config.Queues},
		aside:    calls{session: *newSession("report"), config: &w.config},
		handlers: w.handlers, policies: w.policies, observer: observer{Worker: w},
		claiming: claiming, handling: handling, untilIdle: untilIdle, stop: stop,
		leases:   leases{held: map[*claim]struct{}{}, short: make(signal, 1)},
		sessions: sessionPool{newSession: newSession, patience: checkpointPatience, slots: make(chan struct{}, mostSessions)},
		events:   make(chan event, w.config.Concurrency), done: reporting.Done(),
		due: make(signal, 1), overdue: make(signal, 1), request: rand.Text(),
		schedule: schedule{poll: w.config.PollInterval},
	}
	defer x.close()
	defer x.aside.close()
	defer x.sessions.close()
	if err := x.check(); err != nil {
		return err
	}
	helpers.Go(func() { x.leases.keep(reporting, newSession("renew leases")) })
	helpers.Go(func() { listen(claiming, newSession("listen"), w.config.Queues, x.notify) })
	helpers.Go(func() {
		<-claiming.Done()
		signal(nil).await(reporting, w.config.Grace)
		cancel(ErrShutdown)
		signal(nil).await(reporting, cancelGrace)
		x.overdue.raise()
		signal(nil).await(reporting, reportGrace)
		giveUp()
	})
	x.run(reporting)
	stop()
	return x.refusal
}

var hostName = sync.OnceValue(func() string {
	name, _ := os.Hostname()
	return cmp.Or(name, "unknown")
})
