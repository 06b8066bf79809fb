package rdq_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"rdq"
)

// producer is a client of either driver.
type producer interface {
	Guard(context.Context, rdq.Payload, *rdq.SubmitOpts, func(context.Context) error) (*rdq.Submitted, error)
	Submit(context.Context, rdq.Payload, *rdq.SubmitOpts) (rdq.Submitted, error)
	SubmitMany(context.Context, []rdq.Submission) ([]rdq.Submitted, error)
	SpendPatience()
}

// shop has a second pool, whose way to the database can fail.
type shop struct {
	*bed
	network
	config    *pgxpool.Config
	newClient func() producer
	logins    atomic.Int32
	onLogin   func(number int32, config *pgx.ConnConfig)
}

func onEveryPool(t *testing.T, test func(*shop)) {
	t.Parallel()
	for _, kind := range []string{"pgxpool", "sql", "sql on pgxpool"} {
		t.Run(kind, func(t *testing.T) {
			s := &shop{bed: newBed(t), config: must(pgxpool.ParseConfig("")), onLogin: func(int32, *pgx.ConnConfig) {}}
			s.secret = []byte("COMMIT")
			s.install(s.config)
			s.config.BeforeConnect = func(_ context.Context, config *pgx.ConnConfig) error {
				config.RuntimeParams = map[string]string{"application_name": s.queue}
				s.onLogin(s.logins.Add(1), config)
				return nil
			}
			pool := must(pgxpool.NewWithConfig(s.ctx, s.config))
			defer pool.Close()
			db := stdlib.OpenDBFromPool(pool)
			if kind == "sql" {
				db = stdlib.OpenDB(*s.config.ConnConfig, stdlib.OptionBeforeConnect(s.config.BeforeConnect))
			}
			defer db.Close()
			s.newClient = func() producer {
				config := &rdq.Config{Queue: s.queue, Logger: s.logger()}
				if kind == "pgxpool" {
					return rdq.NewClient(pool, config)
				}
				return rdq.NewSQLClient(db, config)
			}
			test(s)
		})
	}
}

func decline(context.Context) error { return errDeclined }

func (s *shop) guard() error {
	_, err := s.newClient().Guard(s.ctx, Charge{1}, nil, decline)
	return err
}

func (s *shop) endSessions() {
	s.exec("select pg_terminate_backend(pid, 60000) from pg_stat_activity where application_name = $1", s.queue)
}

func TestAFailedCallOutlastsAStaleConnectionRefusalsAndAReadOnlySession(t *testing.T) {
	onEveryPool(t, func(s *shop) {
		ctx, cancel := context.WithCancel(s.ctx)
		defer cancel()
		s.onLogin = func(number int32, config *pgx.ConnConfig) {
			s.down.Store(number == 2 || number == 3)
			if number == 4 {
				config.RuntimeParams["default_transaction_read_only"] = "on"
				cancel()
			}
		}
		s.ok(s.guard())
		s.endSessions()
		_, err := s.newClient().Guard(ctx, Charge{2}, nil, decline)
		s.ok(err)
		equal(s, s.tasks(), 2)
	})
}

func TestAfterThePatienceEachCallTriesOnceButNotOnAStaleConnection(t *testing.T) {
	onEveryPool(t, func(s *shop) {
		s.newClient().SpendPatience()
		s.down.Store(true)
		err := s.guard()
		equal(s, errors.Is(err, errDeclined) && errors.Is(err, net.ErrClosed), true)
		equal(s, s.logins.Load(), 1)
		s.down.Store(false)
		s.until(func() bool { return s.guard() == nil })
		s.newClient().SpendPatience()
		s.endSessions()
		// On a machine that stalls, the short limit of the login may pass.
		if err := s.guard(); !errors.Is(err, context.DeadlineExceeded) {
			s.ok(err)
		}
	})
}

func TestOnlyAFailedCallWaitsAndNotForAMissingDatabaseOrRole(t *testing.T) {
	onEveryPool(t, func(s *shop) {
		ctx, cancel := context.WithCancel(s.ctx)
		defer cancel()
		s.onLogin = func(number int32, config *pgx.ConnConfig) {
			s.down.Store(number > 2)
			switch number {
			case 1:
				config.Database = "nowhere"
			case 2:
				config.User = "no_such_role"
			case 5:
				cancel()
			}
		}
		contains(s, s.guard().Error(), "nowhere")
		contains(s, s.guard().Error(), "no_such_role")
		_, err := s.newClient().Submit(ctx, Charge{1}, nil)
		equal(s, err != nil && s.logins.Load() == 3, true)
		_, err = s.newClient().Submit(ctx, Charge{1}, &rdq.SubmitOpts{Err: errDeclined})
		equal(s, err != nil && s.logins.Load() == 5, true)
	})
}

func TestACommitWhoseAnswerIsLostMakesOneTaskAlthoughItsCallbackRuns(t *testing.T) {
	onEveryPool(t, func(s *shop) {
		s.exec("select rdq.set_endpoint($1, 'charge', 'https://shop.example')", s.queue)
		s.alter(`{"dedupe_while": "waiting"}`)
		s.onLogin = func(number int32, _ *pgx.ConnConfig) {
			s.until(func() bool {
				return number != 2 || s.number("select count(*) from rdq.claim(array[$1], 'elsewhere')", s.queue) == 1
			})
		}
		s.armed.Store(true)
		stored, err := s.newClient().Guard(s.ctx, Charge{1}, &rdq.SubmitOpts{DedupeKey: "k"}, decline)
		s.ok(err)
		equal(s, []any{stored.Outcome, s.tasks(), len(s.envelope(stored.ID).Attempts)}, []any{rdq.OutcomeNew, 1, 1})

		// The receiver of that callback must still fail.
		s.armed.Store(true)
		equal(s, s.guard(), errDeclined)

		s.armed.Store(true)
		failed := rdq.Submission{Payload: Charge{2}, Opts: &rdq.SubmitOpts{Err: errDeclined}}
		all := must(s.newClient().SubmitMany(s.ctx, []rdq.Submission{failed, failed, {Payload: Charge{3}}}))
		equal(s, []any{all[2].Outcome, s.tasks(), s.armed.Load()}, []any{rdq.OutcomeNew, 4, false})
	})
}

// slowly makes a pool that serves two callers a second.
func slowly(config *pgxpool.Config) {
	config.MaxConns = 1
	config.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		_, err := conn.Exec(ctx, "select pg_sleep(0.5)")
		return err == nil, err
	}
}

func TestABurstThatTakesLongerThanTheLimitIsStored(t *testing.T) {
	b := newBed(t, slowly)
	var calls sync.WaitGroup
	for order := range 23 {
		calls.Go(func() { equal(t, b.guardFailure(b.ctx, Charge{order}, nil), nil) })
	}
	calls.Wait()
	equal(t, b.tasks(), 23)
}

func TestAFailedCallNeedsNoRightToSetConfig(t *testing.T) {
	b := newBed(t)
	// A revoke would reach the other tests, so a function that fails hides the real one.
	b.exec("create schema " + b.queue + "; create function " + b.queue + ".set_config(text, text, bool) returns int return 1 / 0")
	config := b.pool.Config()
	config.ConnConfig.RuntimeParams["search_path"] = b.queue + ",pg_catalog"
	pool := must(pgxpool.NewWithConfig(b.ctx, config))
	defer pool.Close()
	_, err := rdq.NewClient(pool, nil).Submit(b.ctx, Charge{}, &rdq.SubmitOpts{Queue: b.queue, Err: errDeclined})
	b.ok(err)
}
