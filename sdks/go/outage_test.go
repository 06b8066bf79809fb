package rdq_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
)

// A network breaks the first connection that brings its secret, and refuses new ones while it is down.
type network struct {
	secret   []byte
	armed    atomic.Bool
	down     atomic.Bool
	refusals atomic.Int32
}

type lossyConn struct {
	net.Conn
	*network
	tail []byte // of the last read, which may have ended within the secret
}

func (n *network) install(config *pgxpool.Config) {
	dial := config.ConnConfig.DialFunc
	config.ConnConfig.TLSConfig, config.ConnConfig.Fallbacks = nil, nil
	config.ConnConfig.DialFunc = func(ctx context.Context, kind, address string) (net.Conn, error) {
		if n.down.Load() {
			n.refusals.Add(1)
			return nil, net.ErrClosed
		}
		conn, err := dial(ctx, kind, address)
		return &lossyConn{Conn: conn, network: n}, err
	}
}

func (c *lossyConn) Read(data []byte) (int, error) {
	n, err := c.Conn.Read(data)
	seen := append(c.tail, data[:n]...)
	c.tail = seen[max(0, len(seen)-len(c.secret)):]
	if bytes.Contains(seen, c.secret) && c.armed.CompareAndSwap(true, false) {
		c.Close()
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

func TestAClaimWhoseAnswerIsLostCostsNoAttempt(t *testing.T) {
	n := &network{secret: []byte(`{"order":4711}`)}
	b := newBed(t, n.install)
	rdq.Handle(b.handlers, succeed)
	id := b.submit(Charge{4711}, nil)
	n.armed.Store(true)
	b.drain(rdq.WorkerConfig{})
	equal(t, n.armed.Load(), false)
	equal(t, b.history(id), "SUCCEEDED")
}

func TestABacklogIsDrainedWhicheverOfItsTwoCallsLosesItsAnswer(t *testing.T) {
	// A report is answered with its class, and a claim with its payloads.
	for _, secret := range []string{"PERMANENT", `{"order":1500}`} {
		t.Run(secret, func(t *testing.T) {
			n := &network{secret: []byte(secret)}
			b := newBed(t, n.install)
			var runs atomic.Int32
			rdq.Handle(b.handlers, func(_ context.Context, task charging) error {
				if runs.Add(1); task.Payload.Order == 1000 {
					return rdq.Permanent(io.EOF)
				}
				return nil
			})
			tasks := make([]rdq.Submission, 2500)
			for i := range tasks {
				tasks[i].Payload = Charge{i}
			}
			must(b.client.SubmitMany(b.ctx, tasks))
			n.armed.Store(true)
			b.drain(rdq.WorkerConfig{Concurrency: 400})
			equal(t, n.armed.Load(), false)
			equal(t, runs.Load(), 2500)
			equal(t, b.number("select count(*) from rdq.tasks where queue = $1 and status = 'SUCCEEDED'", b.queue), 2499)
		})
	}
}

func TestAWorkerThatStartsInAnOutageWaitsForTheDatabase(t *testing.T) {
	n := &network{}
	b := newBed(t, n.install)
	rdq.Handle(b.handlers, succeed)
	id := b.submit(Charge{}, nil)
	n.down.Store(true)
	b.start(rdq.WorkerConfig{})
	b.until(func() bool { return n.refusals.Load() > 3 })
	n.down.Store(false)
	b.await(id, rdq.StatusSucceeded)
}

func TestHandlersThatDrainThePoolDoNotStopTheWorker(t *testing.T) {
	b := newBed(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
	rdq.Handle(b.handlers, succeed)
	id := b.submit(Charge{}, nil)
	conn := must(b.pool.Acquire(b.ctx))
	b.drain(rdq.WorkerConfig{PollInterval: time.Hour})
	conn.Release()
	equal(t, b.history(id), "SUCCEEDED")
}

func TestAFrozenFirstHostLeavesTimeForTheSecond(t *testing.T) {
	var limited atomic.Bool
	b := newBed(t, func(c *pgxpool.Config) {
		config, dial := c.ConnConfig, c.ConnConfig.DialFunc
		config.Fallbacks = []*pgconn.FallbackConfig{{Host: config.Host, Port: config.Port}}
		config.Host, config.Port, config.TLSConfig = "127.0.0.1", 1, nil
		config.DialFunc = func(ctx context.Context, kind, address string) (net.Conn, error) {
			if address != "127.0.0.1:1" {
				return dial(ctx, kind, address)
			}
			if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= 10*time.Second {
				limited.Store(true)
			}
			return nil, context.DeadlineExceeded
		}
	})
	rdq.Handle(b.handlers, succeed)
	id := b.submit(Charge{}, nil)
	b.drain(rdq.WorkerConfig{})
	equal(t, limited.Load(), true)
	equal(t, b.history(id), "SUCCEEDED")
}

func TestAWorkerThatLosesOnlyItsListenerPollsAndRenewsOnAFullServer(t *testing.T) {
	n, name := &network{}, rand.Text()
	b := newBed(t, n.install, func(c *pgxpool.Config) {
		c.MaxConns, c.ConnConfig.RuntimeParams["application_name"] = 1, name
	})
	rdq.Handle(b.handlers, func(ctx context.Context, _ charging) error { <-ctx.Done(); return nil })
	b.start(rdq.WorkerConfig{PollInterval: 100 * time.Millisecond})
	const ours = " from pg_stat_activity where application_name = $1 and pid <> pg_backend_pid()"
	b.until(func() bool { return b.number("select count(*)"+ours+" and state = 'idle' and query <> ''", name) == 3 })
	n.down.Store(true)
	b.until(func() bool {
		b.exec("select pg_terminate_backend(pid)"+ours+" and query in ('listen rdq_due', 'select')", name)
		return n.refusals.Load() > 0
	})
	id := b.submit(Charge{}, nil)
	b.await(id, rdq.StatusInFlight)
	// Only a heartbeat tells of the cancel.
	b.exec("select rdq.cancel($1::uuid)", id)
	b.until(func() bool { return b.envelope(id).Attempts[0].LateOutcome == "RELEASED" })
}

// faultyTicks is a connection on which each tick reports a problem. A real one would reach the other tests.
type faultyTicks struct{ net.Conn }

func (c faultyTicks) Write(sent []byte) (int, error) {
	return c.Conn.Write(bytes.ReplaceAll(sent, []byte("problems::text"), []byte("'faulty'::text")))
}

func TestAProblemOfThePeriodicWorkIsLoggedForAsLongAsItLasts(t *testing.T) {
	b := newBed(t, func(config *pgxpool.Config) {
		config.ConnConfig.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
			return faultyTicks{conn}, nil
		}
	})
	log := make(logLines, 100)
	rdq.Handle(b.handlers, succeed)
	b.start(rdq.WorkerConfig{Logger: slog.New(slog.NewTextHandler(log, nil))})
	for range 2 {
		for !strings.Contains(receive(b, log), "faulty") {
		}
	}
}
