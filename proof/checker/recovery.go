package main

import "slices"

// A life is the attempts of a task between two redrives, without the releases, which are free.
type life struct {
	attempts []*record
	spent    int   // how many of them have spent the budget
	beyond   int   // the place of the first that came after the budget was spent, or 0
	toldAt   int64 // the time of its event of on_dead, or 0
}

func (t *task) life(number int32, budget int) (l life) {
	for _, a := range t.attempts {
		if a.Life != number || a.Outcome == "RELEASED" || a.Outcome == "CANCELLED" {
			continue
		}
		if l.spent == budget && l.beyond == 0 {
			l.beyond = len(l.attempts)
		}
		// The tables do not mark an extra attempt that has succeeded.
		if !a.Extra && (a.Outcome != "SUCCEEDED" || l.spent < budget) {
			l.spent++
		}
		l.attempts = append(l.attempts, a)
	}
	for _, c := range t.calls {
		if c.Op == "death" && c.Life == number {
			l.toldAt = c.End
		}
	}
	return l
}

// checkLives returns the rule that the task breaks by running too often or too seldom, if any.
func (t *task) checkLives(queue record, recoversFrom int64) rule {
	if queue.Budget == 0 {
		return ""
	}
	for number := range t.row.Life + 1 {
		l := t.life(number, int(queue.Budget))
		// A revert puts back the letter of an earlier life.
		isExhausted := number == t.row.Life && t.row.Reason == "EXHAUSTED" && !t.isReverted()
		switch {
		case l.spent > int(queue.Budget) || isExhausted && l.spent < int(queue.Budget):
			return budget
		case l.hasForbidden(recoversFrom):
			return forbidden
		case isExhausted && l.beyond > 0 && t.row.End >= l.attempts[l.beyond].End:
			return secondDeath
		}
	}
	switch {
	case t.has(func(c *record) bool {
		return c.Op == "archive" && slices.ContainsFunc(t.attempts, func(a *record) bool { return a.Start > c.End })
	}):
		return forbidden
	case !t.isReverted() && t.has(func(c *record) bool {
		return c.Op == "death" && t.has(func(d *record) bool { return d != c && d.Op == c.Op && d.Life == c.Life && d.Reason == c.Reason })
	}):
		return secondDeath
	}
	return ""
}

// hasForbidden tells whether an attempt was made that only a person's redrive may bring about.
// The model knows what was cancelled.
func (l life) hasForbidden(recoversFrom int64) bool {
	const vanishLimit = 3
	vanished := 0
	// A letter whose last attempt has vanished is judged by its last reported failure.
	hasFailed := slices.ContainsFunc(l.attempts[:l.beyond], func(a *record) bool { return a.Outcome == "FAILED" })
	for i, a := range l.attempts {
		isLetter := l.beyond > 0 && i >= l.beyond
		switch {
		case a.Extra && (i == 0 || a.End < recoversFrom):
			return true
		case i > 0 && l.attempts[i-1].Class == "PERMANENT":
			return true
		case l.toldAt > 0 && a.Start > l.toldAt:
			return true
		case isLetter && (!hasFailed || a.End < recoversFrom):
			return true
		case isLetter && vanished >= vanishLimit:
			return true
		}
		if vanished++; a.Outcome != "LEASE_EXPIRED" {
			vanished = 0
		}
	}
	return false
}

func (t *task) isReverted() bool { return t.has(func(c *record) bool { return c.Op == "revert" }) }
