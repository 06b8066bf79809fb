package rdq

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

const submitSQL = `
	select coalesce(h.task_id::text, ''), h.outcome
	from jsonb_to_record(coalesce($5::text::jsonb, '{}')) as o (
	  headers jsonb, run_at timestamptz, delay float8, give_up_at timestamptz, max_attempts integer, dedupe_key text,
	  handler_version text, task_id uuid, lane text, error jsonb
	)
	cross join rdq.hand_over(
	  $1::text, $2::text, $3::bytea, content_type => $4::text, error => coalesce($6::text::jsonb, o.error),
	  headers => o.headers, run_at => greatest(o.run_at, clock_timestamp() + make_interval(secs => o.delay)),
	  give_up_at => o.give_up_at, max_attempts => o.max_attempts, dedupe_key => o.dedupe_key,
	  handler_version => o.handler_version, task_id => o.task_id, lane => o.lane
	) h`

const submitManySQL = `
	select task_id::text, outcome
	from rdq.hand_over_many($1::text, $2::text[], $3::bytea[], $4::text[], (
	  select array_agg(case when o -> 'delay' is null then o else o - 'delay' || jsonb_build_object('run_at', greatest(
	    (o ->> 'run_at')::timestamptz, clock_timestamp() + make_interval(secs => (o -> 'delay')::float8)
	  )) end order by place)
	  from unnest($5::text[]::jsonb[]) with ordinality as given (o, place)
	))`

// Config is the configuration of a [Client]. All of it is optional.
type Config struct {
	// Queue takes the tasks that name none.
	Queue string
	// InjectHeaders adds headers to each task; the task's own win. For OpenTelemetry, call
	// propagator.Inject(ctx, propagation.MapCarrier(headers)).
	InjectHeaders func(ctx context.Context, headers map[string]string)
	// Logger is [slog.Default] by default.
	Logger *slog.Logger
}

// Client submits tasks. It is safe for concurrent use, so an application needs one.
//
// Tx is the driver's type of transactions. A method that takes one works in it, and neither commits
// nor rolls it back. The other methods commit at once. A refusal is an [*Error].
type Client[Tx any] struct {
	config     Config
	alone      query
	in         func(Tx) query
	isPoolFull func() bool
}

// NewClient returns a client on pgx. The configuration may be nil.
func NewClient(pool *pgxpool.Pool, config *Config) *Client[pgx.Tx] {
	isFull := func() bool {
		stat := pool.Stat()
		return stat.AcquiredConns() >= stat.MaxConns()
	}
	return &Client[pgx.Tx]{*cmp.Or(config, &Config{}), viaPgx(pool), func(tx pgx.Tx) query { return viaPgx(tx) }, isFull}
}

// NewSQLClient returns a client on database/sql. The configuration may be nil.
func NewSQLClient(db *sql.DB, config *Config) *Client[*sql.Tx] {
	isFull := func() bool {
		stats := db.Stats()
		return stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections
	}
	return &Client[*sql.Tx]{*cmp.Or(config, &Config{}), viaSQL(db), func(tx *sql.Tx) query { return viaSQL(tx) }, isFull}
}

// Submit submits a task. The options may be nil.
func (c *Client[Tx]) Submit(ctx context.Context, payload Payload, opts *SubmitOpts) (Submitted, error) {
	return c.submit(ctx, c.alone, payload, opts)
}

// SubmitTx submits a task, which exists once tx commits.
func (c *Client[Tx]) SubmitTx(ctx context.Context, tx Tx, payload Payload, opts *SubmitOpts) (Submitted, error) {
	return c.submit(ctx, c.in(tx), payload, opts)
}

// SubmitMany submits tasks of one queue in one round trip, all or none, and answers in their order.
func (c *Client[Tx]) SubmitMany(ctx context.Context, tasks []Submission) ([]Submitted, error) {
	return c.submitMany(ctx, c.alone, tasks)
}

// SubmitManyTx is [Client.SubmitMany] in a transaction.
func (c *Client[Tx]) SubmitManyTx(ctx context.Context, tx Tx, tasks []Submission) ([]Submitted, error) {
	return c.submitMany(ctx, c.in(tx), tasks)
}

// Envelope returns a task with its history. This needs the capability viewer, and the payload
// needs inspector.
func (c *Client[Tx]) Envelope(ctx context.Context, id string) (*Envelope, error) {
	var data []byte
	if err := c.alone(ctx, into(&data), "select rdq.envelope($1::text::uuid)::text", id); err != nil {
		return nil, err
	}
	return ParseEnvelope(data)
}

func (c *Client[Tx]) submit(ctx context.Context, db query, payload Payload, opts *SubmitOpts) (Submitted, error) {
	task, err := c.config.encode(ctx, payload, opts)
	if err != nil {
		return Submitted{}, err
	}
	return task.submit(ctx, db, nil)
}

func (t encoded) submit(ctx context.Context, db query, failure any) (Submitted, error) {
	var s Submitted
	err := db(ctx, into(&s.ID, &s.Outcome), submitSQL, t.queue, t.handler, t.payload, t.contentType, t.options, failure)
	if err != nil {
		return Submitted{}, err
	}
	return s, nil
}

func (c *Client[Tx]) submitMany(ctx context.Context, db query, tasks []Submission) ([]Submitted, error) {
	if len(tasks) == 0 {
		return nil, nil
	}
	var queue string
	handlers, contentTypes := make([]string, len(tasks)), make([]string, len(tasks))
	payloads, options := make([][]byte, len(tasks)), make([]*string, len(tasks))
	sent := repeats{}
	for i, given := range tasks {
		task, err := c.config.encodeAt(ctx, given.Payload, given.Opts, sent, i)
		if err != nil {
			return nil, fmt.Errorf("tasks[%d]: %w", i, err)
		}
		if queue = cmp.Or(queue, task.queue); queue != task.queue {
			return nil, invalid("the tasks are for the queues %q and %q; make a call for each", queue, task.queue)
		}
		handlers[i], contentTypes[i], payloads[i], options[i] = task.handler, task.contentType, task.payload, task.options
	}
	if !slices.ContainsFunc(options, func(o *string) bool { return o != nil }) {
		options = nil
	}
	all := make([]Submitted, 0, len(tasks))
	err := db(ctx, func(row scanner) error {
		var s Submitted
		err := row.Scan(&s.ID, &s.Outcome)
		all = append(all, s)
		return err
	}, submitManySQL, queue, handlers, payloads, contentTypes, options)
	if err != nil {
		return nil, err
	}
	return all, nil
}
