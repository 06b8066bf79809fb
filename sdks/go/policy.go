package rdq

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// A HandlerOption gives a handler its own value for a setting of its queue. See [Handlers.With].
type HandlerOption struct {
	setting string
	value   any
}

// MaxAttempts is how many attempts a task has.
func MaxAttempts(n int) HandlerOption { return HandlerOption{"max_attempts", n} }

// AmbiguousAttempts is how many attempts may fail as ambiguous. With 1, no doubtful call is repeated.
func AmbiguousAttempts(n int) HandlerOption { return HandlerOption{"ambiguous_attempts", n} }

// VanishLimit is how many attempts in a row may end without a report, as in a crash.
func VanishLimit(n int) HandlerOption { return HandlerOption{"vanish_limit", n} }

// BackoffBase is the wait after the first failure.
func BackoffBase(wait time.Duration) HandlerOption { return HandlerOption{"backoff_base", wait} }

// BackoffFactor is how many times as long as the last one each further wait is.
func BackoffFactor(factor float64) HandlerOption {
	return HandlerOption{"backoff_factor", sendable(factor)}
}

// BackoffCap is the longest wait.
func BackoffCap(wait time.Duration) HandlerOption { return HandlerOption{"backoff_cap", wait} }

// Ladder lists the waits, in place of the backoff. The last one repeats.
func Ladder(waits ...time.Duration) HandlerOption {
	return HandlerOption{"ladder", slices.Clone(waits)}
}

// Jitter is the share, from 0 to 1, by which a wait varies.
func Jitter(share float64) HandlerOption { return HandlerOption{"jitter", sendable(share)} }

// sendable turns a number that JSON lacks into a text, which the database refuses by the setting's name.
func sendable(number float64) any {
	if math.IsNaN(number) || math.IsInf(number, 0) {
		return fmt.Sprint(number)
	}
	return number
}

// A policy has the values of a handler's options, by setting.
type policy map[string]any

// inSeconds returns the policy of a handler as the database takes it.
func (p policy) inSeconds(kind string) (_ policy, err error) {
	sent := policy{}
	for setting, value := range p {
		seconds := func(wait time.Duration) float64 {
			err = cmp.Or(err, checkUnit(fmt.Sprintf("%s of the handler %q", setting, kind), wait))
			return wait.Seconds()
		}
		switch given := value.(type) {
		case time.Duration:
			value = seconds(given)
		case []time.Duration:
			all := make([]float64, len(given))
			for i, wait := range given {
				all[i] = seconds(wait)
			}
			value = all
		}
		sent[setting] = value
	}
	return sent, err
}

// With returns the same handlers, and gives a retry policy to each that is registered through the result:
//
//	rdq.Handle(handlers.With(rdq.MaxAttempts(20), rdq.Ladder(10*time.Second, time.Hour)), refund)
//
// Before it claims, a worker replaces the stored policy of each of its handlers, also with none. Only a
// ban on repeats outlives its code. A worker does not start if a value is wrong, as a wait between 0 and
// 1 ms is. A task's own MaxAttempts, and the queue's setting "handlers", overrule the policy.
func (h *Handlers) With(options ...HandlerOption) *Handlers {
	if h.byKind == nil {
		h.byKind = map[string]registered{}
	}
	with := &Handlers{byKind: h.byKind, policy: policy{}}
	maps.Copy(with.policy, h.policy)
	for _, option := range options {
		with.policy[option.setting] = option.value
	}
	return with
}

// declare stores the policies in each queue that is served and lacks them. It does so only once,
// or an old worker that reconnects would overrule a new one. They outlast a drop of their queue.
func (x *exchanger) declare(ctx context.Context) error {
	queues := slices.DeleteFunc(slices.Clone(x.queues), func(queue string) bool { return slices.Contains(x.declared, queue) })
	if len(queues) == 0 || x.stopping() {
		return nil
	}
	err := x.declarePolicies(ctx, queues, x.policies)
	if err == nil {
		x.declared, x.hasStarted = append(x.declared, queues...), true
		return nil
	}
	if !x.hasStarted && (sqlState(err) == insufficientPrivilege || errors.Is(err, ErrInvalidArgument)) {
		x.refusal = err
	}
	return err
}

// declarePolicies logs what the database remarks, and each ban on repeats that only the database has.
func (c *calls) declarePolicies(ctx context.Context, queues []string, policies map[string]policy) error {
	// Texts and finite numbers cannot fail.
	text, _ := json.Marshal(policies)
	c.onNotice = func(notice *pgconn.Notice) { c.log.Warn("rdq: "+notice.Message, "hint", notice.Hint) }
	defer func() { c.onNotice = nil }()
	return c.query(ctx, func(row scanner) error {
		var queue, handler, stored, remedy string
		if err := row.Scan(&queue, &handler, &stored, &remedy); err != nil {
			return err
		}
		c.log.Warn("rdq: the database keeps a ban on repeats that this code lacks",
			"queue", queue, "handler", handler, "policy", stored, "to_remove_it", remedy)
		return nil
	}, "select queue, handler, policy::text, remedy from rdq.declare_policies($1::text[], $2::text::jsonb)", queues, string(text))
}
