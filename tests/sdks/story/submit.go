// Submits two tasks with their order in one transaction, and a third in one that is rolled back.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
)

func main() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	payload, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	client := rdq.NewClient(pool, nil)
	submit := func(tx pgx.Tx, queue string) error {
		task := rdq.Raw{Handler: "charge", Bytes: payload}
		submitted, err := client.SubmitTx(ctx, tx, task, &rdq.SubmitOpts{Queue: queue, Lane: "acme"})
		fmt.Println(submitted.ID)
		return err
	}
	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "insert into orders values (42)")
		return errors.Join(err, submit(tx, "payments"), submit(tx, "q"))
	})
	if err != nil {
		log.Fatal(err)
	}
	regret := errors.New("regret")
	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if err := submit(tx, "payments"); err != nil {
			return err
		}
		return regret
	})
	if err != regret {
		log.Fatal(err)
	}
}
