package rdq

import (
	"cmp"
	"context"
	"database/sql"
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
	config Config
	alone  query
	in     func(Tx) query
	pool   storePool
}

// NewClient returns a client on pgx. The configuration may be nil.
func NewClient(pool *pgxpool.Pool, config *Config) *Client[pgx.Tx] {
	return &Client[pgx.Tx]{*cmp.Or(config, &Config{}), viaPgx(pool), func(tx pgx.Tx) query { return viaPgx(tx) }, pgxPool{pool}}
}

// NewSQLClient returns a client on database/sql. The configuration may be nil.
func NewSQLClient(db *sql.DB, config *Config) *Client[*sql.Tx] {
	return &Client[*sql.Tx]{*cmp.Or(config, &Config{}), viaSQL(db), func(tx *sql.Tx) query { return viaSQL(tx) }, sqlPool{db}}
}

// Submit submits a task. The options may be nil.
func (c *Client[Tx]) Submit(ctx context.Context, payload Payload, opts *SubmitOpts) (Submitted, error) {
	if !(Submission{payload, opts}).hasFailed() {
		return c.submit(ctx, c.alone, payload, opts)
	}
	task, err := c.config.encode(ctx, payload, opts)
	if err != nil {
		return Submitted{}, err
	}
	answers, err := c.storeAll(ctx, batch{task}, func(tasks batch, ctx context.Context, db query) ([]Submitted, error) {
		answer, err := tasks[0].submit(ctx, db, nil)
		return []Submitted{answer}, err
	})
	if err != nil {
		return Submitted{}, err
	}
	return answers[0], nil
}

// SubmitTx submits a task, which exists once tx commits.
func (c *Client[Tx]) SubmitTx(ctx context.Context, tx Tx, payload Payload, opts *SubmitOpts) (Submitted, error) {
	return c.submit(ctx, c.in(tx), payload, opts)
}

// SubmitMany submits tasks of one queue in one round trip, all or none, and answers in their order.
func (c *Client[Tx]) SubmitMany(ctx context.Context, tasks []Submission) ([]Submitted, error) {
	all, err := c.config.encodeAll(ctx, tasks)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(tasks, Submission.hasFailed) {
		return c.storeAll(ctx, all, batch.submit)
	}
	return all.submit(ctx, c.alone)
}

// SubmitManyTx is [Client.SubmitMany] in a transaction.
func (c *Client[Tx]) SubmitManyTx(ctx context.Context, tx Tx, tasks []Submission) ([]Submitted, error) {
	all, err := c.config.encodeAll(ctx, tasks)
	if err != nil {
		return nil, err
	}
	return all.submit(ctx, c.in(tx))
}

// Envelope returns a task with its history. This needs the capability viewer, and the payload
// needs inspector.
func (c *Client[Tx]) Envelope(ctx context.Context, id string) (*Envelope, error) {
	data, err := c.EnvelopeJSON(ctx, id)
	if err != nil {
		return nil, err
	}
	return ParseEnvelope(data)
}

// EnvelopeJSON returns the whole envelope, as an import takes it. It has the keys that [Envelope] lacks,
// such as checkpoint and result.
func (c *Client[Tx]) EnvelopeJSON(ctx context.Context, id string) (data []byte, err error) {
	err = c.alone(ctx, into(&data), "select rdq.envelope($1::text::uuid)::text", id)
	return data, err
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

// storeAll commits tasks of which some are failed calls, each once.
func (c *Client[Tx]) storeAll(
	ctx context.Context, tasks batch, submit func(batch, context.Context, query) ([]Submitted, error),
) ([]Submitted, error) {
	for i := range tasks {
		tasks[i] = tasks[i].withID()
	}
	answers := make([]Submitted, len(tasks))
	err := store(ctx, c.pool, false, func(ctx context.Context, db query) error {
		next, err := submit(tasks, ctx, db)
		if err != nil {
			return err
		}
		for i := range next {
			answers[i] = next[i].after(answers[i])
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return answers, nil
}

func (tasks batch) submit(ctx context.Context, db query) ([]Submitted, error) {
	if len(tasks) == 0 {
		return nil, nil
	}
	handlers, contentTypes := make([]string, len(tasks)), make([]string, len(tasks))
	payloads, options := make([][]byte, len(tasks)), make([]*string, len(tasks))
	for i, task := range tasks {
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
	}, submitManySQL, tasks[0].queue, handlers, payloads, contentTypes, options)
	if err != nil {
		return nil, err
	}
	return all, nil
}
