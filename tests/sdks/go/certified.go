// The worker that certify-worker tests.
package main

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
)

func fetch(ctx context.Context, task *rdq.Task[[]byte]) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, string(task.Payload), nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode >= 300 {
		return rdq.HTTPResponseError(response.StatusCode, response.Header, body)
	}
	if err != nil {
		return err
	}
	switch string(body) {
	case "ok":
	case "block":
		time.Sleep(12 * time.Second)
	case "lane":
		return errors.New(task.Lane)
	default:
		return errorOf(string(body), errors.New(string(body)))
	}
	return nil
}

type CardExpired struct{ error }

func (e CardExpired) Unwrap() error { return e.error }

func errorOf(body string, err error) error {
	if one, other, ok := strings.Cut(body, " and "); ok {
		return errors.Join(errorOf(one, err), errorOf(other, err))
	}
	if outer, inner, ok := strings.Cut(body, " from "); ok {
		return errorOf(outer, errorOf(inner, err))
	}
	switch body {
	case "plain":
		return &os.PathError{Op: "read", Err: err}
	case "expired":
		return CardExpired{err}
	case "later":
		return rdq.Transient(err, rdq.RetryAfter(time.Hour))
	case "transient":
		return rdq.Transient(err)
	case "permanent":
		return rdq.Permanent(err)
	case "retry-after":
		return rdq.Transient(err, rdq.RetryAfter(time.Hour), rdq.HoldLane())
	default:
		return err
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	handlers := &rdq.Handlers{}
	rdq.HandleRaw(handlers, "fetch", fetch)
	worker := must(rdq.NewWorker(must(pgxpool.New(ctx, os.Getenv("RDQ_DSN"))), &rdq.WorkerConfig{
		Queues:       []string{os.Getenv("RDQ_QUEUES")},
		Handlers:     handlers,
		PollInterval: must(time.ParseDuration(os.Getenv("RDQ_POLL_INTERVAL") + "s")),
		Grace:        10 * time.Minute,
	}))
	run := worker.Run
	if os.Getenv("RDQ_UNTIL_IDLE") != "" {
		run = worker.RunUntilIdle
	}
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}
