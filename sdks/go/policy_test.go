package rdq_test

import (
	"errors"
	"log/slog"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
)

// declared returns the max_attempts that code has declared for the handler charge, or 0.
func (b *bed) declared(queue string) int {
	return b.number("select coalesce((rdq.declared_policies($1) #>> '{charge,max_attempts}')::integer, 0)", queue)
}

func TestOptionsAddUpAndLeaveOtherHandlersAlone(t *testing.T) {
	b := newBed(t)
	steady := b.handlers.With(rdq.Jitter(0), rdq.MaxAttempts(2))
	rdq.Handle(steady.With(rdq.MaxAttempts(3)), succeed)
	rdq.HandleRaw(steady, "steady", nil)
	rdq.HandleRaw(b.handlers, "plain", nil)
	b.drain(rdq.WorkerConfig{})
	equal(t, b.number("select (rdq.declared_policies($1) = $2::text::jsonb)::integer", b.queue,
		`{"charge": {"jitter": 0, "max_attempts": 3}, "steady": {"jitter": 0, "max_attempts": 2}}`), 1)
}

func TestAWrongOptionIsRefusedByName(t *testing.T) {
	b := newBed(t)
	for name, option := range map[string]rdq.HandlerOption{
		"max_attempts": rdq.MaxAttempts(0), "backoff_factor": rdq.BackoffFactor(math.NaN()),
		"ladder": rdq.Ladder(), "backoff_cap": rdq.BackoffCap(-time.Second),
	} {
		b.handlers = &rdq.Handlers{}
		rdq.Handle(b.handlers.With(option), succeed)
		err := b.worker(rdq.WorkerConfig{}).Run(b.ctx)
		equal(t, errors.Is(err, rdq.ErrInvalidArgument), true)
		contains(t, err.Error(), name)
		contains(t, err.Error(), "charge")
	}
}

func TestAWorkerThatStartsInAnOutageStillRefusesAWrongOption(t *testing.T) {
	n := &network{}
	b := newBed(t, n.install)
	rdq.Handle(b.handlers.With(rdq.Jitter(2)), succeed)
	n.down.Store(true)
	ended := make(chan error)
	go func() { ended <- b.worker(rdq.WorkerConfig{}).Run(b.ctx) }()
	b.until(func() bool { return n.refusals.Load() > 1 })
	n.down.Store(false)
	equal(t, errors.Is(receive(b, ended), rdq.ErrInvalidArgument), true)
}

func TestAWorkerThatReconnectsDoesNotOverruleANewerOne(t *testing.T) {
	b := newBed(t, func(config *pgxpool.Config) { config.ConnConfig.RuntimeParams["application_name"] = t.Name() })
	b.setupPool = sharedPool
	b.setupClient = rdq.NewClient(sharedPool, &rdq.Config{Queue: b.queue})
	rdq.Handle(b.handlers.With(rdq.MaxAttempts(2)), succeed)
	b.start(rdq.WorkerConfig{})
	b.await(b.submit(Charge{}, nil), rdq.StatusSucceeded)
	b.exec(`select rdq.declare_policies(array[$1], '{"charge": {"max_attempts": 3}}')`, b.queue)
	b.exec("select pg_terminate_backend(pid, 60000) from pg_stat_activity where application_name = $1", t.Name())
	b.await(b.submit(Charge{}, nil), rdq.StatusSucceeded)
	equal(t, b.declared(b.queue), 3)
}

func TestAQueueThatIsCreatedAgainHasTheNewestPolicies(t *testing.T) {
	b := newBed(t)
	old, log := b.queue+".old", make(logLines, 100)
	rdq.Handle(b.handlers.With(rdq.MaxAttempts(2)), succeed)
	b.exec("select rdq.create_queue($1)", old)
	b.start(rdq.WorkerConfig{Queues: []string{old}, Logger: slog.New(slog.NewTextHandler(log, nil))})
	b.until(func() bool { return b.declared(old) == 2 })
	b.exec(`select rdq.declare_policies(array[$1], '{"charge": {"max_attempts": 3}}')`, old)
	b.exec("select rdq.drop_queue($1)", old)
	for !strings.Contains(receive(b, log), "is not served") {
	}
	b.exec("select rdq.create_queue($1)", old)
	b.await(b.submit(Charge{}, &rdq.SubmitOpts{Queue: old}), rdq.StatusSucceeded)
	equal(t, b.declared(old), 3)
}

func TestAWaitWithoutItsUnitIsRefusedByName(t *testing.T) {
	for name, option := range map[string]rdq.HandlerOption{
		"backoff_base": rdq.BackoffBase(30), "backoff_cap": rdq.BackoffCap(3600), "ladder": rdq.Ladder(0, 30, time.Hour),
	} {
		handlers := &rdq.Handlers{}
		rdq.Handle(handlers.With(option), succeed)
		_, err := rdq.NewWorker(sharedPool, &rdq.WorkerConfig{Queues: []string{"q"}, Handlers: handlers})
		equal(t, errors.Is(err, rdq.ErrInvalidArgument), true)
		contains(t, err.Error(), name+` of the handler "charge"`)
	}
}

func TestAComputedDelayOfNanosecondsLosesNothing(t *testing.T) {
	b := newBed(t)
	equal(t, b.history(b.submit(Charge{}, &rdq.SubmitOpts{Delay: 30, Err: rdq.Transient(errDeclined, rdq.RetryAfter(30))})), "error")
	for given, want := range map[time.Duration]time.Duration{0: 0, 30: time.Second, time.Millisecond: time.Millisecond} {
		delay, _ := rdq.Snoozed(rdq.Snooze(given, ""))
		equal(t, delay, want)
	}
}
