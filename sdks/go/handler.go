package rdq

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"reflect"
	"time"

	"github.com/jackc/pgx/v5"
)

// Task is a task, as one attempt sees it.
type Task[T any] struct {
	TaskInfo
	Payload T
}

// TaskInfo is all that a handler knows of a task besides its payload.
type TaskInfo struct {
	ID             string // the same in every attempt, so it serves as an idempotency key
	Queue          string
	Handler        string
	HandlerVersion string
	Lane           string
	ContentType    string
	Headers        map[string]string // what the producer has added, such as a trace context
	AttemptNo      int               // the number of this attempt in the history, from 1
	AttemptCount   int               // how much of the budget is used up since the last redrive or progress, with this attempt
	RedriveCount   int
	CreatedAt      time.Time
	GiveUpAt       time.Time // zero if there is no deadline

	claim      *claim // nil in a task that a test has made
	checkpoint checkpointStore
}

// LogValue names the attempt without its payload and headers, so that a task is safe to log.
func (t TaskInfo) LogValue() slog.Value {
	return slog.GroupValue(slog.String("id", t.ID), slog.String("queue", t.Queue),
		slog.String("handler", t.Handler), slog.Int("attempt", t.AttemptNo))
}

// CompleteTx completes the task in a transaction of the handler, so that its writes happen exactly
// once. Call it last, commit, and return the commit's error. If it fails, roll back: [ErrClaimLost]
// means that another attempt may be doing the work. Once the handler's context has ended, it fails
// with the cause of that. [HandleTx] does all this.
func (t TaskInfo) CompleteTx(ctx context.Context, tx pgx.Tx) error {
	return t.claim.complete(ctx, viaPgx(tx))
}

// CompleteSQLTx is [TaskInfo.CompleteTx] for database/sql.
func (t TaskInfo) CompleteSQLTx(ctx context.Context, tx *sql.Tx) error {
	return t.claim.complete(ctx, viaSQL(tx))
}

// Middleware runs around every handler, and before its payload is decoded. It calls next, perhaps
// with another context, and returns its error, perhaps with a class.
type Middleware func(ctx context.Context, task *Task[[]byte], next func(context.Context) error) error

// Handlers has a handler for each kind of payload. The zero value is empty, and ready to use.
type Handlers struct {
	byKind map[string]registered
	policy policy // see With
}

type registered struct {
	handle handler
	policy policy
}

type handler func(context.Context, *Task[[]byte]) error

// HandleRaw registers a handler that gets the payload's bytes. It panics if the kind has one.
// For a retry policy of its own, register it through [Handlers.With].
//
// A handler should return soon after its context has ended. [context.Cause] then is [ErrTimedOut],
// [ErrClaimLost] or [ErrShutdown], and decides the outcome: even nil is no success any more.
func HandleRaw(handlers *Handlers, kind string, handle func(context.Context, *Task[[]byte]) error) {
	register(handlers, kind, func(ctx context.Context, task *Task[[]byte]) error {
		return task.claim.ownCode(func() error { return handle(ctx, task) })
	})
}

func register(handlers *Handlers, kind string, handle handler) {
	if kind == "" || handlers.byKind[kind].handle != nil {
		panic(fmt.Sprintf("rdq: the kind %q is empty, or has a handler already", kind))
	}
	if handlers.byKind == nil {
		handlers.byKind = map[string]registered{}
	}
	handlers.byKind[kind] = registered{handle, handlers.policy}
}

// Handle registers the handler of T's kind, as [HandleRaw] does. A payload that cannot be decoded
// from JSON is a dead letter at once.
func Handle[T Payload](handlers *Handlers, handle func(context.Context, *Task[T]) error) {
	registerDecoding(handlers, func(ctx context.Context, task *Task[T]) error {
		return task.claim.ownCode(func() error { return handle(ctx, task) })
	})
}

func registerDecoding[T Payload](handlers *Handlers, handle func(context.Context, *Task[T]) error) {
	var sample T
	if t := reflect.TypeFor[T](); t.Kind() == reflect.Pointer {
		sample = reflect.New(t.Elem()).Interface().(T)
	}
	register(handlers, sample.Kind(), func(ctx context.Context, raw *Task[[]byte]) error {
		task := &Task[T]{TaskInfo: raw.TaskInfo}
		if err := decode(raw.Payload, &task.Payload); err != nil {
			return Permanent(fmt.Errorf("decode the payload: %w", err))
		}
		return handle(ctx, task)
	})
}

// HandleTx is [Handle] with a transaction from the worker's pool, at read committed. If the handler
// returns nil, its writes commit together with the task's success. It must not end the transaction,
// or the task is a dead letter; tx.Begin makes a savepoint. Its timeout counts from its start.
func HandleTx[T Payload](handlers *Handlers, handle func(context.Context, pgx.Tx, *Task[T]) error) {
	registerDecoding(handlers, func(ctx context.Context, task *Task[T]) error {
		return task.claim.inTransaction(ctx, func(ctx context.Context, tx pgx.Tx) error {
			return task.claim.ownCode(func() error { return handle(ctx, tx, task) })
		})
	})
}
