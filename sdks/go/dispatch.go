package rdq

import (
	"context"
	"crypto/rand"
	"time"
)

// This is the side of the exchanger that faces the handlers. It makes no call to the database.

func (x *exchanger) start(claims []*claim) {
	if len(claims) == 0 {
		return
	}
	x.request = rand.Text()
	for _, c := range claims {
		c.ctx, c.cancel = context.WithCancelCause(x.handling)
		c.sessions, c.task.checkpoint = &x.sessions, claimedCheckpoint{c}
	}
	for _, older := range x.leases.add(claims) {
		older.lose()
	}
	x.running += len(claims)
	stopping, tell := x.stopping(), x.tell
	for _, c := range claims {
		timeout := x.config.Timeout
		if timeout == 0 {
			timeout = x.timeoutOf[c.task.Queue]
		}
		switch handle := x.handlers[c.task.Handler]; {
		case stopping:
			x.end(c, &stopped)
		case handle == nil:
			x.end(c, &report{release: "no handler '" + c.task.Handler + "' in this worker", delay: time.Minute})
		default:
			x.fresh++
			go c.run(handle, timeout, tell)
		}
	}
}

// tell is called by the goroutines of handlers and their timers.
func (x *exchanger) tell(e event) {
	select {
	case x.events <- e:
	case <-x.done:
	}
}

func (x *exchanger) note(e event) {
	c := e.claim
	if e.timeout != nil && !c.ended && !c.timedOut {
		c.timedOut = true
		c.cancel(ErrTimedOut)
		x.hung++
		x.enqueue(c, e.timeout)
	}
	if e.ended {
		x.end(c, e.end)
	}
}

// end ends an attempt, unless it has ended. The report may be nil.
func (x *exchanger) end(c *claim, r *report) {
	if c.ended {
		return
	}
	c.ended, c.endedAt = true, time.Now()
	c.cancel(nil)
	x.running--
	if c.timedOut {
		x.hung--
	}
	if r == nil {
		if !c.timedOut {
			x.observer.ended(c, report{})
		}
		x.settle(c)
	} else {
		last := *r
		last.hasBegun = c.admit()
		x.enqueue(c, &last)
	}
}

func (x *exchanger) enqueue(c *claim, r *report) {
	if c.reports = append(c.reports, *r); len(c.reports) == 1 {
		x.unreported = append(x.unreported, c)
	}
}

// abandon gives up on the handlers that still run. One that has timed out keeps its place.
func (x *exchanger) abandon() {
	if x.running > 0 {
		x.log.Warn("rdq: handlers ignore their contexts, and their tasks will run again; end this process", "count", x.running)
	}
	for _, c := range x.leases.all() {
		if c.timedOut {
			x.end(c, nil)
		} else {
			x.end(c, &stopped)
		}
	}
}

// sleep waits for a reason to take a turn, and notes all that has happened.
func (x *exchanger) sleep(limit time.Duration, stopping bool) {
	stop := x.claiming.Done()
	if stopping {
		stop = nil
	}
	if x.fresh > 0 {
		gathered := time.After(linger)
		for ; x.fresh > 0; x.fresh-- {
			select {
			case e := <-x.events:
				x.note(e)
				limit = 0
			case <-gathered:
				x.fresh = 0
			}
		}
		x.fresh = 0
	}
	overdue := false
	select {
	case e := <-x.events:
		x.note(e)
	case <-x.due:
	case <-x.overdue:
		overdue = true
	case <-stop:
	case <-x.done:
	case <-time.After(limit):
	}
	for range len(x.events) {
		x.note(<-x.events)
	}
	if overdue {
		x.abandon()
	}
}
