package rdq_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
)

// useNew2 gives the workers of a bed a pool of pgxpool.New2.
func (b *bed) useNew2(text string, options pgxpool.Options) {
	b.pool = must(pgxpool.New2(b.ctx, text, options))
	b.Cleanup(b.pool.Close)
}

func TestAWorkerOnAPoolOfNew2KeepsItsHooksAndLimitsEachHost(t *testing.T) {
	for _, text := range []string{"", "sslmode=disable", "postgres://", "postgresql://?sslmode=disable"} {
		t.Run(text, func(t *testing.T) {
			b := newBed(t)
			var unlimited, prepared atomic.Bool
			var options pgxpool.Options
			options.Connection.ConnStringAllowedKeys = []string{"sslmode"}
			options.Connection.DialFunc = func(ctx context.Context, kind, address string) (net.Conn, error) {
				if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) > 10*time.Second {
					unlimited.Store(true)
				}
				return new(net.Dialer).DialContext(ctx, kind, address)
			}
			options.AfterConnect = func(context.Context, *pgx.Conn) error { prepared.Store(true); return nil }
			b.useNew2(text, options)
			rdq.Handle(b.handlers, succeed)
			id := b.submit(Charge{}, nil)
			b.drain(rdq.WorkerConfig{})
			equal(t, b.history(id), "SUCCEEDED")
			equal(t, prepared.Load(), true)
			equal(t, unlimited.Load(), false)
		})
	}
}

func TestOnAPoolOfNew2NoticesAndNotificationsArriveAndACancelStopsTheStatement(t *testing.T) {
	b := newBed(t)
	var options pgxpool.Options
	options.Connection.OnNotification = func(*pgconn.PgConn, *pgconn.Notification) {}
	b.useNew2("", options)
	slow, log := fmt.Sprintf("select pg_sleep(600), '%s'", b.queue), make(logLines, 100)
	runs := func() bool { return b.number("select count(*) from pg_stat_activity where query = $1", slow) > 0 }
	b.alter(`{"ambiguous_attempts": 1}`)
	rdq.HandleTx(b.handlers.With(rdq.AmbiguousAttempts(3)), func(_ context.Context, tx pgx.Tx, _ charging) error {
		_, err := tx.Exec(b.ctx, slow)
		return err
	})
	b.start(rdq.WorkerConfig{PollInterval: time.Hour, Logger: slog.New(slog.NewTextHandler(log, nil))})
	for !strings.Contains(receive(b, log), "ambiguous_attempts") {
	}
	id := b.submit(Charge{}, nil)
	b.until(runs)
	b.exec("select rdq.cancel($1::uuid)", id)
	b.until(func() bool { return !runs() })
}
