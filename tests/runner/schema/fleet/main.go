// The Go worker in test_fleet.py.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
)

func call(ctx context.Context, task *rdq.Task[[]byte]) error {
	var checkpoint int
	if _, err := task.LoadCheckpoint(ctx, &checkpoint); err != nil {
		return err
	}
	if err := task.SaveCheckpoint(ctx, checkpoint+1); err != nil {
		return err
	}
	response, err := http.Get(fmt.Sprintf("%s?%d", task.Payload, checkpoint))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return rdq.HTTPResponseError(response.StatusCode, response.Header, nil)
	}
	return nil
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	pool, err := pgxpool.New(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	handlers := &rdq.Handlers{}
	rdq.HandleRaw(handlers, "call", call)
	worker, err := rdq.NewWorker(pool, &rdq.WorkerConfig{Queues: []string{"go"}, Handlers: handlers})
	if err != nil {
		log.Fatal(err)
	}
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
