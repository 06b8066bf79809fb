package rdq

import (
	"sync"
	"time"
)

const (
	// storeLimit is how long failed calls wait for a database that stores none of them. Without it,
	// requests that each hold a connection and need a second one would wait for each other for ever.
	storeLimit = 10 * time.Second
	// shortLimit is the least time for a step, however long the database has been away.
	shortLimit = 2 * time.Second
	// renewAfter is the time without a refusal after which the next one begins a new outage.
	renewAfter = time.Minute
)

// storePatience decides how long the failed calls of one pool wait. They share storeLimit, from the
// first refusal, so that a restart loses no call and a long outage piles up no requests.
type storePatience struct {
	mutex       sync.Mutex
	awaySince   time.Time // zero after a commit
	refusedAt   time.Time
	committedAt time.Time
	longTryAt   time.Time
}

// committed ends an outage.
func (p *storePatience) committed(now time.Time) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.committedAt, p.awaySince = now, time.Time{}
}

// refused notes that the database has been away since a time, and tells whether calls still wait.
func (p *storePatience) refused(since, now time.Time) bool {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if !p.isAway(now) {
		p.awaySince = since
	}
	p.refusedAt = now
	return !p.isSpent(now)
}

// beginTry returns how long a try may wait for its connection. In a long outage that is short,
// because the server may be silent. One try in each storeLimit stays long, in case logins are slow.
func (p *storePatience) beginTry(now time.Time) time.Duration {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.isSpent(now) && now.Sub(p.longTryAt) < storeLimit {
		return shortLimit
	}
	p.longTryAt = now
	return storeLimit
}

// deadline returns the end of a try. The commit of another call puts it off, as the queue is moving.
func (p *storePatience) deadline(start time.Time, limit time.Duration) time.Time {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.committedAt.After(start) {
		return p.committedAt.Add(storeLimit)
	}
	return start.Add(limit)
}

func (p *storePatience) isAway(now time.Time) bool {
	return !p.awaySince.IsZero() && now.Sub(p.refusedAt) < renewAfter
}

func (p *storePatience) isSpent(now time.Time) bool {
	return p.isAway(now) && now.Sub(p.awaySince) >= storeLimit
}
