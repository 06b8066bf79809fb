package rdq

import (
	"cmp"
	"fmt"
	"time"
)

const mostKinds = 100

// A verdict is what the database has made of a report. That of a success is the zero value.
type verdict struct {
	stale             bool
	class, deadReason string
}

// The observer tells the log and the metrics how attempts have ended.
type observer struct {
	*Worker
	kinds    map[[3]string]bool
	forgetAt time.Time
}

// ended takes a claim's first report, once that is answered.
func (o *observer) ended(c *claim, r report) {
	// After a timeout, the handler's end is reported too.
	if c.observed {
		return
	}
	c.observed = true
	log, task, outcome := o.config.Logger, &c.task.TaskInfo, "SUCCEEDED"
	if f := r.logged; f != nil && o.config.LogErrors {
		log.Warn("rdq: attempt failed", "task", task, "error_type", f.Type, "message", f.Message, "stack", f.Stack)
	} else if f != nil && o.isNew([3]string{task.Queue, task.Handler, f.Type}) {
		log.Warn("rdq: first failure of its kind", "task", task, "error_type", f.Type,
			"hint", fmt.Sprintf("to see why, set LogErrors, or: select * from rdq.history('%s')", task.ID))
	}
	switch {
	case r.stale:
		outcome = "STALE"
		log.Debug("rdq: a report was stale", "task_id", task.ID)
	case r.snooze != nil:
		outcome = "RELEASED"
		log.Debug("rdq: a task has snoozed", "task", task, "delay", r.snooze.delay)
	case r.release != "":
		outcome = "RELEASED"
		why := []any{"task", task, "reason", r.release}
		if r.refusal != nil {
			why = append(why, "error", r.refusal.Error())
		}
		log.Warn("rdq: handed a task back", why...)
	case r.deadReason != "":
		outcome = "FAILED"
	case r.failure != nil:
		outcome = "FAILED"
		log.Info("rdq: a task has failed, and will be retried", "task_id", task.ID, "class", r.class)
	}
	if r.deadReason != "" {
		log.Warn("rdq: a task is a dead letter", "task_id", task.ID, "task", task, "reason", r.deadReason)
	}
	if o.config.Metrics != nil {
		o.measure(c, outcome, r)
	}
}

func (o *observer) measure(c *claim, outcome string, r report) {
	defer func() {
		if value := recover(); value != nil && o.isNew([3]string{}) {
			o.config.Logger.Error("rdq: the function for metrics has panicked", "error", fmt.Sprint(value))
		}
	}()
	type labels = map[string]string
	sample := func(name string, all labels, value float64) {
		all["queue"], all["handler"] = c.task.Queue, c.task.Handler
		if o.handlers[c.task.Handler] == nil {
			all["handler"] = "_unknown"
		}
		o.config.Metrics(name, all, value)
	}
	sample("rdq_attempts_total", labels{"outcome": outcome, "error_class": r.class}, 1)
	if r.deadReason != "" {
		sample("rdq_dead_letters_total", labels{"reason": r.deadReason}, 1)
	}
	if outcome == "STALE" || outcome == "RELEASED" {
		return
	}
	sample("rdq_attempt_duration_seconds", labels{}, cmp.Or(c.endedAt, time.Now()).Sub(c.claimedAt).Seconds())
	switch {
	case r.deadReason != "":
		// It is neither retried nor a success.
	case outcome == "FAILED":
		sample("rdq_retries_total", labels{}, 1)
	case c.task.AttemptNo > 1:
		sample("rdq_successes_after_retry_total", labels{}, 1)
	}
}

func (o *observer) isNew(kind [3]string) bool {
	if time.Now().After(o.forgetAt) {
		o.kinds, o.forgetAt = map[[3]string]bool{}, time.Now().Add(time.Hour)
	}
	if o.kinds[kind] || len(o.kinds) >= mostKinds {
		return false
	}
	o.kinds[kind] = true
	return true
}
