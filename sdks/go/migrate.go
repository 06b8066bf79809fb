package rdq

import (
	"context"
	_ "embed" // for Script

	"github.com/jackc/pgx/v5/pgxpool"
)

// Script is the one statement that [Migrate] runs. With database/sql, pass it to Exec.
//
//go:embed rdq.sql
var Script string

// Migrate installs or upgrades the schema, in one transaction. It is safe at every start of every
// process: they take turns, and a current or newer schema is left alone.
func Migrate(ctx context.Context, pool *pgxpool.Pool) error {
	_, err := pool.Exec(ctx, "set transaction isolation level read committed;\n"+Script)
	return typed(err)
}
