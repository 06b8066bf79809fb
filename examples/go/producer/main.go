// Producer stores an order and submits its task in one transaction: either both exist, or neither does.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"strconv"

	"github.com/jackc/pgx/v5"
)

func main() {
	flag.Parse()
	order, err := strconv.Atoi(flag.Arg(0))
	if err != nil {
		log.Fatal("usage: producer ORDER")
	}
	ctx := context.Background()
	db, err := pgx.Connect(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close(ctx)

	var taskID string
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		payload := map[string]int{"order": order}
		err := tx.QueryRow(ctx, "select rdq.submit('shop', 'charge', $1::json)", payload).Scan(&taskID)
		if err != nil {
			return err
		}
		_, err = tx.Exec(ctx, "insert into orders (id) values ($1)", order)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("submitted", taskID)
}
