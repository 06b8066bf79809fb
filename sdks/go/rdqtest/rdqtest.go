// Package rdqtest helps to test code that submits or handles tasks. To run handlers against a
// database, use [rdq.Worker.RunUntilIdle]; to see the class and type of an error, [rdq.Describe];
// and to know a snooze, [rdq.Snoozed].
package rdqtest

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"rdq"
	"rdq/internal/testhook"
)

// NewTask returns a task in its first attempt, with which a test calls a handler without a
// database. Its CompleteTx does nothing, and its checkpoint is kept in memory: call the handler with
// the same task again to see it resume.
func NewTask[T any](payload T) *rdq.Task[T] {
	id := pgtype.UUID{Valid: true}
	rand.Read(id.Bytes[:])
	info := rdq.TaskInfo{ID: id.String(), Queue: "test", AttemptNo: 1, AttemptCount: 1, CreatedAt: time.Now()}
	if named, ok := any(payload).(rdq.Payload); ok {
		info.Handler, info.ContentType = named.Kind(), "application/json"
	}
	testhook.KeepCheckpointInMemory(&info)
	return &rdq.Task[T]{TaskInfo: info, Payload: payload}
}

// Querier is a pool, connection or transaction of pgx.
type Querier interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// Pending returns the payloads of T's kind that wait in a queue, oldest first. Given a transaction,
// it sees what that has not committed yet. T must not be a pointer.
func Pending[T rdq.Payload](t testing.TB, db Querier, queue string) []T {
	t.Helper()
	var sample T
	// CollectRows returns the error.
	rows, _ := db.Query(t.Context(), `
		select rdq.envelope(task_id)::text from rdq.tasks
		where queue = $1 and handler = $2 and status = 'PENDING'
		order by created_at, task_id`, queue, sample.Kind())
	payloads, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (payload T, err error) {
		envelope, err := rdq.ParseEnvelope(row.RawValues()[0])
		if err == nil {
			err = json.Unmarshal(envelope.Payload, &payload)
		}
		return payload, err
	})
	if err != nil {
		t.Fatalf("rdqtest: read the tasks of %q: %v", queue, err)
	}
	return payloads
}
