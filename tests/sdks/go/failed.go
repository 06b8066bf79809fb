// Stores a failed call by a guard, a submit and a batch, each on a new pool of the given driver.
// With "pq in a transaction" they share one, as in a test, which it then rolls back.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"

	"rdq"
)

// PgBouncer may not keep track of prepared statements.
const unprepared = "default_query_exec_mode=exec"

type order struct{}

func (order) Kind() string { return "charge" }

type client interface {
	Guard(context.Context, rdq.Payload, *rdq.SubmitOpts, func(context.Context) error) (*rdq.Submitted, error)
	Submit(context.Context, rdq.Payload, *rdq.SubmitOpts) (rdq.Submitted, error)
	SubmitMany(context.Context, []rdq.Submission) ([]rdq.Submitted, error)
}

var config = &rdq.Config{Queue: "payments"}

func open(ctx context.Context) client {
	switch os.Args[1] {
	case "pgxpool":
		return rdq.NewClient(must(pgxpool.New(ctx, unprepared)), config)
	case "stdlib":
		return rdq.NewSQLClient(stdlib.OpenDBFromPool(must(pgxpool.New(ctx, unprepared))), config)
	}
	return rdq.NewSQLClient(must(sql.Open("postgres", "sslmode=disable binary_parameters=yes")), config)
}

func main() {
	if os.Args[1] != "pq in a transaction" {
		fail(open)
		return
	}
	db := must(sql.Open("postgres", "sslmode=disable"))
	db.SetMaxOpenConns(1)
	must(db.Exec("begin"))
	fail(func(context.Context) client { return rdq.NewSQLClient(db, config) })
	var tasks, idleLimit string
	row := db.QueryRow("select count(*), current_setting('idle_in_transaction_session_timeout') from rdq.tasks")
	must(0, row.Scan(&tasks, &idleLimit))
	fmt.Println(tasks, idleLimit)
	must(db.Exec("rollback"))
}

func fail(open func(context.Context) client) {
	ctx, down := context.Background(), errors.New("down")
	failed := &rdq.SubmitOpts{Err: down}
	must(open(ctx).Guard(ctx, order{}, nil, func(context.Context) error { return down }))
	must(open(ctx).Submit(ctx, order{}, failed))
	must(open(ctx).SubmitMany(ctx, []rdq.Submission{{Payload: order{}, Opts: failed}}))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
