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
	if err != nil {
		return err
	}
	switch err := errors.New(string(body)); string(body) {
	case "ok":
		return nil
	case "transient":
		return rdq.Transient(err)
	case "permanent":
		return rdq.Permanent(err)
	case "retry-after":
		return rdq.Transient(err, rdq.RetryAfter(time.Hour), rdq.HoldLane())
	case "lane":
		return errors.New(task.Lane)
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
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
