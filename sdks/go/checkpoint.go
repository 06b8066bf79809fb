package rdq

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"sync/atomic"
	"unicode/utf8"

	"rdq/internal/testhook"
)

const mostCheckpointBytes = 64 << 10

var (
	errNoCheckpoints = errors.New("rdq: only a task from a worker or from rdqtest.NewTask has a checkpoint")
	errTransactional = Permanent(invalid(
		"a transactional handler has no checkpoint, because a failure rolls back all its work; use Handle, and commit each step"))
)

// LoadCheckpoint decodes the task's last checkpoint into a pointer, as [json.Unmarshal] does. If there
// is none, it leaves the value alone and returns false. After an error, do not start from the
// beginning, but return it.
func (t TaskInfo) LoadCheckpoint(ctx context.Context, value any) (found bool, err error) {
	if t.checkpoint == nil {
		return false, errNoCheckpoints
	}
	text, err := t.checkpoint.load(ctx)
	if err != nil || text == nil {
		return false, err
	}
	if err := json.Unmarshal([]byte(*text), value); err != nil {
		// Only the type of the error, because its text may quote the checkpoint.
		return false, invalid("the checkpoint cannot be decoded into a %T (%s)", value, nameOf(err))
	}
	return true, nil
}

// SaveCheckpoint commits how far the task has got, as JSON of up to 64 KiB, for its later attempts.
// Nil clears the checkpoint. Commit your own writes first. The step between the last save and a crash
// runs twice.
//
// It ignores the end of ctx, so that a step that ends in a shutdown is not repeated. It returns
// [ErrClaimLost] if the handler must stop, and [ErrPayloadTooLarge] or [ErrInvalidArgument] for a value
// that cannot be stored. Those two are [Permanent], since each retry would repeat the work and fail again.
// The last checkpoint then stays. A handler of [HandleTx] has no checkpoint.
//
// A save or load waits a minute for a database that is away. Return its error then, and the task is
// released, which costs no attempt.
func (t TaskInfo) SaveCheckpoint(ctx context.Context, value any) error {
	if t.checkpoint == nil {
		return errNoCheckpoints
	}
	text, err := encodeCheckpoint(value)
	if err != nil {
		return Permanent(err)
	}
	return t.checkpoint.save(context.WithoutCancel(ctx), text)
}

// jsonEscape matches each escape of a JSON text. Its group is NUL or a lone surrogate.
var jsonEscape = regexp.MustCompile(`(?i)\\(?:ud[89ab]..\\ud[c-f]..|(u0000|ud[89a-f]..)|ufffd|.)`)

// encodeCheckpoint returns nil for null. It refuses what PostgreSQL cannot parse, and would quote in its log.
func encodeCheckpoint(value any) (*string, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false) // those escapes would count for the size
	if err := encoder.Encode(value); err != nil {
		return nil, invalid("the checkpoint, a %T, cannot be encoded as JSON (%s)", value, nameOf(err))
	}
	text := string(bytes.TrimSpace(buffer.Bytes()))
	if len(text) > mostCheckpointBytes {
		return nil, &Error{
			Code:    ErrPayloadTooLarge.Code,
			Message: fmt.Sprintf("the checkpoint has %d bytes, and the limit is %d", len(text), mostCheckpointBytes),
			Hint:    "Keep the data elsewhere, and save a key or a position. Nothing was changed.",
		}
	}
	isStorable := utf8.ValidString(text)
	for _, escape := range jsonEscape.FindAllStringSubmatch(text, -1) {
		isStorable = isStorable && escape[1] == ""
	}
	if !isStorable || hasReplacedInvalidUTF8(text, value) {
		return nil, invalid("a string in the checkpoint has NUL or invalid UTF-8; make it a []byte")
	}
	if text == "null" {
		return nil, nil
	}
	return &text, nil
}

// A checkpointStore keeps the JSON of one task's checkpoint, which is nil if there is none.
type checkpointStore interface {
	load(context.Context) (*string, error)
	save(context.Context, *string) error
}

// unstorableStates are those of bad data, such as a character that the encoding lacks, and of a limit.
var unstorableStates = regexp.MustCompile(`^(22|54)`)

// claimedCheckpoint is in the database, fenced by the token of its claim.
type claimedCheckpoint struct{ *claim }

func (c claimedCheckpoint) load(ctx context.Context) (text *string, err error) {
	err = c.call(ctx, into(&text), "select rdq.load_checkpoint($1::uuid, $2::uuid)::text", c.id, c.token)
	return text, err
}

func (c claimedCheckpoint) save(ctx context.Context, text *string) error {
	return c.call(ctx, nil, "select rdq.save_checkpoint($1::uuid, $2::uuid, $3::text::jsonb)", c.id, c.token, text)
}

func (c claimedCheckpoint) call(ctx context.Context, row func(scanner) error, statement string, args ...any) error {
	if c.transactional.Load() || c.completed.Load() {
		return errTransactional
	}
	err := c.sessions.query(ctx, row, statement, args...)
	switch {
	case errors.Is(err, ErrWrongState):
		c.lose()
		return ErrClaimLost
	case errors.Is(err, ErrInvalidArgument), errors.Is(err, ErrPayloadTooLarge):
		return Permanent(err)
	case unstorableStates.MatchString(sqlState(err)):
		// Without the error, which may quote the value.
		return Permanent(invalid("the database cannot store the checkpoint (%s)", sqlState(err)))
	}
	return err
}

// memoryCheckpoint is that of a task in a test.
type memoryCheckpoint struct{ text atomic.Pointer[string] }

func (m *memoryCheckpoint) load(context.Context) (*string, error) { return m.text.Load(), nil }

func (m *memoryCheckpoint) save(_ context.Context, text *string) error {
	m.text.Store(text)
	return nil
}

func init() {
	testhook.KeepCheckpointInMemory = func(task any) { task.(*TaskInfo).checkpoint = &memoryCheckpoint{} }
}
