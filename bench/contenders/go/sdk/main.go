// The Go SDK of rdq, with every default but the concurrency.
package main

import (
	"context"
	"log"

	"github.com/jackc/pgx/v5/pgxpool"

	"bench/peer"
	"rdq"
)

const queue = "bench"

func submitMany(ctx context.Context, pool *pgxpool.Pool, payloads []peer.NoOp) error {
	var tasks []rdq.Submission
	for _, payload := range payloads {
		tasks = append(tasks, rdq.Submission{Payload: payload})
	}
	_, err := rdq.NewClient(pool, &rdq.Config{Queue: queue}).SubmitMany(ctx, tasks)
	return err
}

func work(ctx context.Context, pool *pgxpool.Pool, concurrency int) error {
	var handlers rdq.Handlers
	rdq.Handle(&handlers, func(context.Context, *rdq.Task[peer.NoOp]) error {
		peer.Execute()
		return nil
	})
	worker, err := rdq.NewWorker(pool, &rdq.WorkerConfig{Queues: []string{queue}, Handlers: &handlers, Concurrency: concurrency})
	if err == nil {
		go func() { log.Fatal(worker.Run(ctx)) }()
	}
	return err
}

func main() {
	peer.Serve(peer.Contender{SubmitMany: submitMany, Work: work})
}
