package rdq

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"time"
	"unicode/utf8"
)

// A Payload is what a task carries. It is stored as JSON, unless it is a [Raw].
type Payload interface {
	// Kind returns the name of the handler. It must not depend on the value, except in a Raw.
	Kind() string
}

// Raw is a payload whose bytes are stored exactly as they are. [HandleRaw] receives them.
type Raw struct {
	Handler     string
	Bytes       []byte
	ContentType string // by default application/octet-stream
}

// Kind returns the name of the handler.
func (r Raw) Kind() string { return r.Handler }

// SubmitOpts are the options of a task. A zero field leaves the choice to the queue.
type SubmitOpts struct {
	// Queue is required, unless the client has a default.
	Queue string `json:"-"`
	// Lane names the customer, partner or entity whose tasks share limits and an order.
	Lane string `json:"lane,omitzero"`
	// ID is a UUID. A submit that repeats it changes nothing while the task is kept.
	ID string `json:"task_id,omitzero"`
	// DedupeKey makes the submit join a live task that has the same key, or only a waiting one if
	// the queue's dedupe_while says so.
	DedupeKey string `json:"dedupe_key,omitzero"`
	// Headers can be read by the handler, and by every viewer of the queue.
	Headers map[string]string `json:"headers,omitempty"`
	// RunAt is the earliest start.
	RunAt time.Time `json:"run_at,omitzero"`
	// Delay is the shortest wait, by the database's clock. With RunAt, the later one counts.
	Delay time.Duration `json:"-"`
	// GiveUpAt is the deadline, after which no attempt starts.
	GiveUpAt time.Time `json:"give_up_at,omitzero"`
	// MaxAttempts replaces the budget of the queue and of the handler.
	MaxAttempts int `json:"max_attempts,omitzero"`
	// HandlerVersion is the version of the handler that the payload was made for.
	HandlerVersion string `json:"handler_version,omitzero"`
	// Err hands over work that has already failed: it is recorded as the first attempt. Outside a
	// transaction, the submit then waits out a short outage as [Client.Guard] does, until its context ends.
	// A [Snooze] only delays the task.
	Err error `json:"-"`
}

// Submission is one task of [Client.SubmitMany]. Its options may be nil.
type Submission struct {
	Payload Payload
	Opts    *SubmitOpts
}

func (s Submission) hasFailed() bool { return s.Opts != nil && s.Opts.Err != nil }

// Submitted is the answer to a submit.
type Submitted struct {
	ID      string // of the task that stands for the work
	Outcome Outcome
}

// Outcome says what a submit has done.
type Outcome string

// The outcomes of a submit.
const (
	OutcomeNew    Outcome = "new"    // it has stored the task
	OutcomeKnown  Outcome = "known"  // nothing, because this id was submitted before
	OutcomeJoined Outcome = "joined" // nothing, because a live task has this dedupe key

	// Only a guard is told so: nothing, because the same work is running as a callback.
	outcomeRunning Outcome = "running"
)

// encoded is a task as the database takes it.
type encoded struct {
	queue, handler, contentType string
	id, lane                    string        // as in the options
	delay                       time.Duration // as in the options
	payload                     []byte
	options                     *string // JSON; without it, the database takes a faster path
}

// withID returns the task with an id, so that a repeat makes no second task.
func (t encoded) withID() encoded {
	if t.id != "" {
		return t
	}
	t.id = newID()
	return t.withOption(fmt.Sprintf(`"task_id":%q`, t.id))
}

// delayed returns the task with at least this delay.
func (t encoded) delayed(delay time.Duration) encoded {
	t.delay = max(t.delay, delay)
	return t.withOption(fmt.Sprintf(`"delay":%f`, t.delay.Seconds()))
}

// withOption appends a member to the options. Of two with one key, a jsonb keeps the last.
func (t encoded) withOption(member string) encoded {
	options := "{" + member + "}"
	if t.options != nil {
		options = strings.TrimSuffix(*t.options, "}") + "," + member + "}"
	}
	t.options = &options
	return t
}

func (c *Config) encode(ctx context.Context, payload Payload, given *SubmitOpts) (encoded, error) {
	return c.encodeAt(ctx, payload, given, repeats{}, 0)
}

// A batch is the tasks of one submit, all for one queue.
type batch []encoded

func (c *Config) encodeAll(ctx context.Context, given []Submission) (_ batch, err error) {
	tasks, sent := make(batch, len(given)), repeats{}
	for i, task := range given {
		if tasks[i], err = c.encodeAt(ctx, task.Payload, task.Opts, sent, i); err != nil {
			return nil, fmt.Errorf("tasks[%d]: %w", i, err)
		}
		if tasks[i].queue != tasks[0].queue {
			return nil, invalid("the tasks are for the queues %q and %q; make a call for each", tasks[0].queue, tasks[i].queue)
		}
	}
	return tasks, nil
}

// encodeGuarded also refuses what the database would refuse only after the call has failed.
func (c *Config) encodeGuarded(ctx context.Context, payload Payload, given *SubmitOpts) (encoded, error) {
	opts := *cmp.Or(given, &SubmitOpts{})
	if r := currentTask(ctx); r != nil {
		opts.Headers = maps.Collect(maps.All(opts.Headers))
		opts.Headers[handedByHeader] = r.lineage()
	}
	task, err := c.encode(ctx, payload, &opts)
	if err != nil {
		return task, err
	}
	return task, task.checkStorable()
}

// encodeAt encodes the task at an index of a batch.
func (c *Config) encodeAt(ctx context.Context, payload Payload, given *SubmitOpts, sent repeats, index int) (task encoded, err error) {
	var opts SubmitOpts
	if given != nil {
		opts = *given
	}
	if task.queue = cmp.Or(opts.Queue, c.Queue); task.queue == "" {
		return task, invalid("the task has no queue, and the client has no default")
	}
	if raw, ok := payload.(*Raw); ok && raw != nil {
		payload = *raw
	}
	switch payload := payload.(type) {
	case nil, *Raw:
		return task, invalid("the payload is nil")
	case Raw:
		// A copy, which is never nil, and which guarded work cannot change.
		task.payload = append([]byte{}, payload.Bytes...)
		task.contentType = cmp.Or(payload.ContentType, "application/octet-stream")
	default:
		task.contentType = "application/json"
		if task.payload, err = json.Marshal(payload); err != nil {
			return task, fmt.Errorf("rdq: encode the payload: %w", err)
		}
	}
	task.handler, task.id, task.lane, task.delay = payload.Kind(), opts.ID, opts.Lane, opts.Delay
	if c.InjectHeaders != nil {
		headers := map[string]string{}
		c.InjectHeaders(ctx, headers)
		maps.Copy(headers, opts.Headers)
		opts.Headers = headers
	}
	task.options, err = opts.encode(sent, index)
	return task, err
}

func (o SubmitOpts) encode(sent repeats, index int) (*string, error) {
	// encoding/json would replace invalid bytes, and so could make one key of two.
	texts := []string{o.Lane, o.DedupeKey, o.HandlerVersion}
	for key, value := range o.Headers {
		texts = append(texts, key, value)
	}
	if all := strings.Join(texts, " "); !utf8.ValidString(all) || strings.Contains(all, "\x00") {
		return nil, invalid("the lane, dedupe key, handler version or a header has NUL or invalid UTF-8")
	}
	wire := struct {
		SubmitOpts
		Seconds float64         `json:"delay,omitzero"`
		Error   json.RawMessage `json:"error,omitzero"`
	}{SubmitOpts: o, Seconds: o.Delay.Seconds()}
	if delay, ok := Snoozed(o.Err); ok {
		wire.Seconds = max(o.Delay, delay).Seconds()
		wire.Error = json.RawMessage(`{"class":"` + classSnoozed + `"}`)
	} else if o.Err != nil {
		wire.Error = json.RawMessage(sent.once(describe(o.Err).encode(), index))
	}
	data, err := json.Marshal(wire)
	if err != nil {
		return nil, invalid("the options cannot be encoded: %v", err)
	}
	if text := string(data); text != "{}" {
		return &text, nil
	}
	return nil, nil
}
