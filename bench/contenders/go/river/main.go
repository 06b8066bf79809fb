// River, tuned as its own command "river bench" is: 2 ms between fetches instead of 100, and a poll
// every 20 ms. It keeps a job that is done for a day, with all its errors.
package main

import (
	"context"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"

	"bench/peer"
)

func install(ctx context.Context, pool *pgxpool.Pool) error {
	migrator, err := rivermigrate.New(riverpgxv5.New(pool), &rivermigrate.Config{Logger: slog.Default()})
	if err == nil {
		_, err = migrator.Migrate(ctx, rivermigrate.DirectionUp, nil)
	}
	return err
}

func submitMany(ctx context.Context, pool *pgxpool.Pool, payloads []peer.NoOp) error {
	var jobs []river.InsertManyParams
	for _, payload := range payloads {
		jobs = append(jobs, river.InsertManyParams{Args: payload})
	}
	client, err := river.NewClient(riverpgxv5.New(pool), &river.Config{Logger: slog.Default()})
	if err == nil {
		_, err = client.InsertManyFast(ctx, jobs)
	}
	return err
}

func work(ctx context.Context, pool *pgxpool.Pool, concurrency int) error {
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(context.Context, *river.Job[peer.NoOp]) error {
		peer.Execute()
		return nil
	}))
	client, err := river.NewClient(riverpgxv5.New(pool), &river.Config{
		FetchCooldown:     2 * time.Millisecond,
		FetchPollInterval: 20 * time.Millisecond,
		Logger:            slog.Default(),
		Queues:            map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: concurrency}},
		Workers:           workers,
	})
	if err != nil {
		return err
	}
	return client.Start(ctx)
}

func main() {
	peer.Serve(peer.Contender{Install: install, SubmitMany: submitMany, Work: work})
}
