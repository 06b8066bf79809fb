package rdq

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// A query runs a statement through some driver, and calls row, unless it is nil, for each row.
type query func(ctx context.Context, row func(scanner) error, statement string, args ...any) error

type scanner interface{ Scan(dest ...any) error }

// into reads a row into these variables.
func into(dest ...any) func(scanner) error {
	return func(row scanner) error { return row.Scan(dest...) }
}

type pgxQuerier interface {
	Query(ctx context.Context, statement string, args ...any) (pgx.Rows, error)
}

type sqlQuerier interface {
	QueryContext(ctx context.Context, statement string, args ...any) (*sql.Rows, error)
}

func viaPgx(db pgxQuerier) query {
	return func(ctx context.Context, row func(scanner) error, statement string, args ...any) error {
		rows, err := db.Query(ctx, statement, args...)
		if err != nil {
			return typed(err)
		}
		defer rows.Close()
		return readAll(rows, row)
	}
}

func viaSQL(db sqlQuerier) query {
	return func(ctx context.Context, row func(scanner) error, statement string, args ...any) error {
		// database/sql has no arrays, but every driver takes their literals.
		for i, arg := range args {
			var oid uint32
			switch arg.(type) {
			case []string, []*string:
				oid = pgtype.TextArrayOID
			case [][]byte:
				oid = pgtype.ByteaArrayOID
			default:
				continue
			}
			literal, err := pgtype.NewMap().Encode(oid, pgtype.TextFormatCode, arg, nil)
			if err != nil {
				return err
			}
			args[i] = sql.NullString{String: string(literal), Valid: literal != nil}
		}
		rows, err := db.QueryContext(ctx, statement, args...)
		if err != nil {
			return typed(err)
		}
		defer rows.Close()
		return readAll(rows, row)
	}
}

type resultRows interface {
	scanner
	Next() bool
	Err() error
}

// readAll reads to the end, because the error of a commit comes after the last row.
func readAll(rows resultRows, row func(scanner) error) error {
	for rows.Next() {
		if row == nil {
			continue
		}
		if err := row(rows); err != nil {
			return err
		}
	}
	return typed(rows.Err())
}
