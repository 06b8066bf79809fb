package rdq_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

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
		return lossyConn{conn, n}, err
	}
}

func (c lossyConn) Read(data []byte) (int, error) {
	n, err := c.Conn.Read(data)
	if bytes.Contains(data[:n], c.secret) && c.armed.CompareAndSwap(true, false) {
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
