package rdq

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

const (
	longestSnooze = 365 * 24 * time.Hour
	// The snooze in place of one that lacks its unit, which would spend all of a task's in seconds.
	unitlessSnooze = time.Second
	// An error of this class tells rdq.hand_over to store no failure.
	classSnoozed Class = "SNOOZED"
)

// Snooze returns an error that ends the attempt without a failure, and makes the same task due after
// the delay. The history shows the reason, which may be empty, to every viewer of the queue.
//
// It spends no attempt. But a task becomes a dead letter if it snoozes past its deadline, or more than
// 1,000 times. A negative delay counts as zero, one between 0 and 1 ms as a second, and one over 365
// days gives [ErrInvalidArgument].
func Snooze(delay time.Duration, reason string) error {
	if delay > longestSnooze {
		return invalid("the delay of a snooze is %v, and the limit is 365 days", delay)
	}
	if lacksUnit(delay) {
		delay = unitlessSnooze
	}
	return &snooze{max(delay, 0), storable(reason)}
}

// Snoozed tells tests and middleware whether a worker takes an error for a [Snooze], and for how long.
//
// A snooze may be wrapped as [Permanent] may, and the outermost of such marks counts. Joined errors are
// one only if all of them are, so that no failure is hidden, and then the longest counts.
func Snoozed(err error) (delay time.Duration, ok bool) {
	if s := snoozeIn(err); s != nil {
		return s.delay, true
	}
	return 0, false
}

type snooze struct {
	delay  time.Duration
	reason string
}

func (s *snooze) Error() string { return fmt.Sprintf("rdq: snoozed for %v", s.delay) }

// snoozeIn returns the snooze that an error stands for, or nil.
func snoozeIn(err error) *snooze {
	all := onlyOf[*snooze](err, is[*marked])
	if all == nil {
		return nil
	}
	return slices.MaxFunc(all, func(a, b *snooze) int { return cmp.Compare(a.delay, b.delay) })
}
