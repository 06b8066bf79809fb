// A batch job with sixteen transactional handlers at once, of a second each.
package main

import (
	"context"
	"log"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
)

type Book struct{}

func (Book) Kind() string { return "book" }

func main() {
	pool, err := pgxpool.New(context.Background(), "pool_max_conns=16")
	if err != nil {
		log.Fatal(err)
	}
	handlers := &rdq.Handlers{}
	rdq.HandleTx(handlers, func(context.Context, pgx.Tx, *rdq.Task[Book]) error {
		time.Sleep(time.Second)
		return nil
	})
	worker, err := rdq.NewWorker(pool, &rdq.WorkerConfig{Queues: []string{"q"}, Handlers: handlers, Concurrency: 16})
	if err == nil {
		err = worker.RunUntilIdle(context.Background())
	}
	if err != nil {
		log.Fatal(err)
	}
}
