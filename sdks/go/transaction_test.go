package rdq_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http/httptest"
	"regexp"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
)

func TestAHandlerThatEndsItsTransactionNeitherSucceedsNorRunsAgain(t *testing.T) {
	b := newBed(t)
	ways := []func(pgx.Tx) error{
		func(tx pgx.Tx) error { return tx.Commit(b.ctx) },
		func(tx pgx.Tx) error { return tx.Rollback(b.ctx) },
		func(tx pgx.Tx) error { must(tx.Exec(b.ctx, "rollback; begin")); return nil },
		func(tx pgx.Tx) error { must(tx.Exec(b.ctx, "commit")); return errDeclined },
	}
	rdq.HandleTx(b.handlers, func(ctx context.Context, tx pgx.Tx, task charging) error {
		if err := b.insertOrder(ctx, tx, task.Payload.Order); err != nil {
			return err
		}
		return ways[task.Payload.Order](tx)
	})
	for order := range ways {
		id := b.submit(Charge{order}, nil)
		b.drain(rdq.WorkerConfig{})
		equal(t, b.history(id), "error")
	}
	equal(t, b.orders(), 1)
}

func TestNeitherTheWaitForAConnectionNorAReadOnlyOneCountsAgainstAHandler(t *testing.T) {
	b := newBed(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
	const timeout = 5 * time.Second
	waits, deadlines := make(chan bool, 9), make(chan time.Time, 9)
	rdq.HandleTx(b.handlers, func(ctx context.Context, tx pgx.Tx, _ charging) error {
		deadline, _ := ctx.Deadline()
		deadlines <- deadline
		return b.insertOrder(ctx, tx, 1)
	})
	id := b.submit(Charge{}, nil)
	taken := must(b.pool.Acquire(b.ctx))
	must(taken.Exec(b.ctx, "set default_transaction_read_only = on"))
	stop := b.start(rdq.WorkerConfig{Timeout: timeout, Middleware: []rdq.Middleware{
		func(ctx context.Context, _ *rdq.Task[[]byte], next func(context.Context) error) error {
			waits <- true
			return next(ctx)
		},
	}})
	receive(b, waits)
	time.Sleep(timeout + 1500*time.Millisecond)
	freed := time.Now()
	taken.Release()
	equal(t, receive(b, deadlines).Sub(freed) >= timeout, true)
	stop()
	equal(t, b.history(id), "SUCCEEDED")
}

func TestABorrowedConnectionGoesBackAsItCame(t *testing.T) {
	b := newBed(t, func(c *pgxpool.Config) {
		c.MaxConns = 1
		c.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, `set default_transaction_isolation = 'repeatable read'; set statement_timeout = '7min';
				set lock_timeout = '8min'; set search_path = public, pg_catalog; listen orders`)
			return err
		}
	})
	state := func() (all string, pid int) {
		b.ok(b.pool.QueryRow(b.ctx, `
			select concat_ws(' ', now() = statement_timestamp(), current_user, nullif(current_setting('rdq.handling', true), ''),
			  array(select pg_listening_channels()), array(select name || setting from pg_settings where name !~ '^plpgsql' order by name),
			  array(select objid from pg_locks where pid = pg_backend_pid() and locktype = 'advisory')
			), pg_backend_pid()`, pgx.QueryExecModeSimpleProtocol).Scan(&all, &pid))
		return all, pid
	}
	before, pid := state()
	ways := []func(context.Context, pgx.Tx) error{
		func(ctx context.Context, tx pgx.Tx) error { return b.insertOrder(ctx, tx, 1) },
		func(ctx context.Context, tx pgx.Tx) error { return b.insertOrder(ctx, tx, 1) },
		func(ctx context.Context, tx pgx.Tx) error { return tx.Rollback(ctx) },
		func(ctx context.Context, tx pgx.Tx) error { must(tx.Begin(ctx)); panic("in a savepoint") },
		// After a timeout, the pool gets no connection back, and makes a new one.
		func(ctx context.Context, tx pgx.Tx) error { <-ctx.Done(); return nil },
	}
	rdq.HandleTx(b.handlers, func(ctx context.Context, tx pgx.Tx, task charging) error {
		return ways[task.Payload.Order](ctx, tx)
	})
	b.ok(rdq.Migrate(b.ctx, b.pool))
	for order, want := range []string{"SUCCEEDED", "pgconn.PgError.23505", "error", "panic", "rdq_runner.TimedOut"} {
		id, config := b.submit(Charge{order}, &rdq.SubmitOpts{MaxAttempts: 1}), rdq.WorkerConfig{}
		if order == 4 {
			config.Timeout = time.Second
		}
		b.drain(config)
		equal(t, b.history(id), want)
		after, later := state()
		equal(t, after, before)
		equal(t, later == pid, order < 4)
	}
}

func TestAGuardWhoseContextEndsLeavesNoneOfItsWork(t *testing.T) {
	b := newBed(t)
	tx := b.begin()
	ctx, cancel := context.WithCancel(b.ctx)
	_, err := b.client.GuardTx(ctx, tx, Charge{}, nil, func(ctx context.Context) error {
		b.ok(b.insertOrder(ctx, tx, 1))
		cancel()
		return ctx.Err()
	})
	equal(t, errors.Is(err, context.Canceled), true)
	b.ok(tx.Commit(b.ctx))
	equal(t, []int{b.orders(), b.tasks()}, []int{0, 0})
}

// tunneled is a socket that does not know its peer, as those of SSH do not.
type tunneled struct{ net.Conn }

func (tunneled) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero} }

func tunnel(c *pgxpool.Config) {
	config, dial := c.ConnConfig, c.ConnConfig.DialFunc
	kind, server := pgconn.NetworkAddress(config.Host, config.Port)
	config.Host, config.Port, config.TLSConfig, config.Fallbacks = "inside", 5432, nil, nil
	config.LookupFunc = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil }
	config.DialFunc = func(ctx context.Context, _, address string) (net.Conn, error) {
		if address != "inside:5432" {
			return nil, net.ErrClosed
		}
		conn, err := dial(ctx, kind, server)
		return tunneled{conn}, err
	}
}

// encryptedTunnel ends in a server that speaks only TLS.
func encryptedTunnel(c *pgxpool.Config) {
	tunnel(c)
	issuer := httptest.NewTLSServer(nil)
	issuer.Close()
	config, dial := c.ConnConfig, c.ConnConfig.DialFunc
	config.TLSConfig = &tls.Config{InsecureSkipVerify: true}
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		server, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			defer server.Close()
			io.ReadFull(far, make([]byte, 8))
			far.Write([]byte("S"))
			client := tls.Server(far, &tls.Config{Certificates: issuer.TLS.Certificates, SessionTicketsDisabled: true})
			go func() { io.Copy(server, client); server.Close() }()
			io.Copy(client, server)
		}()
		return tunneled{near}, nil
	}
}

func TestACancelStopsTheStatementThroughATunnel(t *testing.T) {
	for _, way := range []string{"ignores its context", "heeds its context", "gives up by itself", "uses TLS"} {
		t.Run(way, func(t *testing.T) {
			route := tunnel
			if way == "uses TLS" {
				route = encryptedTunnel
			}
			b := newBed(t, route)
			slow := fmt.Sprintf("select pg_sleep(600), '%s'", b.queue)
			runs := func() bool { return b.number("select count(*) from pg_stat_activity where query = $1", slow) > 0 }
			own, giveUp := context.WithCancel(b.ctx)
			defer giveUp()
			rdq.HandleTx(b.handlers, func(ctx context.Context, tx pgx.Tx, _ charging) error {
				if way != "heeds its context" {
					ctx = own
				}
				_, err := tx.Exec(ctx, slow)
				return err
			})
			id := b.submit(Charge{}, &rdq.SubmitOpts{MaxAttempts: 1})
			b.start(rdq.WorkerConfig{})
			b.until(runs)
			if way == "gives up by itself" {
				giveUp()
			} else {
				b.exec("select rdq.cancel($1::uuid)", id)
			}
			b.until(func() bool { return !runs() })
		})
	}
}

func TestEveryHandBackAndItsDeathAreLoggedWithTheirReasons(t *testing.T) {
	b := newBed(t, func(c *pgxpool.Config) {
		c.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) {
			err, _ := ctx.Value(errDeclined).(error)
			return true, err
		}
	})
	b.alter(`{"max_releases": 0, "max_attempts": 1}`)
	started := make(chan bool, 1)
	rdq.HandleTx(b.handlers, func(context.Context, pgx.Tx, charging) error { return nil })
	rdq.HandleRaw(b.handlers, "slow", func(ctx context.Context, _ *rdq.Task[[]byte]) error {
		started <- true
		<-ctx.Done()
		return nil
	})
	reasons := map[string]string{
		b.submit(Charge{}, nil):                  `no connection for the handler" error="too many clients`,
		b.submit(rdq.Raw{Handler: "newer"}, nil): "no handler 'newer'",
		b.submit(rdq.Raw{Handler: "slow"}, nil):  "has stopped the handler",
	}
	var log bytes.Buffer
	stop := b.start(rdq.WorkerConfig{Grace: time.Millisecond, Logger: slog.New(slog.NewTextHandler(&log, nil)), Middleware: []rdq.Middleware{
		func(ctx context.Context, _ *rdq.Task[[]byte], next func(context.Context) error) error {
			return next(context.WithValue(ctx, errDeclined, errors.New("too many clients")))
		},
	}})
	receive(b, started)
	b.until(func() bool { return b.number("select count(*) from rdq.dead_letters where queue = $1", b.queue) == 2 })
	stop()
	for id, reason := range reasons {
		for _, line := range []string{"handed a task back.*" + id + ".*" + reason, "is a dead letter.*" + id + ".*UNROUTABLE"} {
			if found := regexp.MustCompile("WARN.*"+line).FindAllString(log.String(), -1); len(found) != 1 {
				t.Errorf("%q is not once in %s", line, &log)
			}
		}
	}
}
