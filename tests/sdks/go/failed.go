// Stores a failed call by a guard, a submit and a batch, each on a new pool of the given driver.
package main

import (
	"context"
	"database/sql"
	"errors"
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

func open(ctx context.Context) client {
	config := &rdq.Config{Queue: "payments"}
	switch os.Args[1] {
	case "pgxpool":
		return rdq.NewClient(must(pgxpool.New(ctx, unprepared)), config)
	case "stdlib":
		return rdq.NewSQLClient(stdlib.OpenDBFromPool(must(pgxpool.New(ctx, unprepared))), config)
	}
	return rdq.NewSQLClient(must(sql.Open("postgres", "sslmode=disable binary_parameters=yes")), config)
}

func main() {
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
