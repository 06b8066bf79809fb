package rdq

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

const (
	// Even a long lease is renewed so often, because that is how a handler learns of a cancel.
	longestRenewal = 5 * time.Second
	// The renewer looks at the leases so often, and so has to be woken only for a very short one.
	longestSleep = time.Second
)

// leases has the claims that a worker holds, until their last reports are answered.
type leases struct {
	mu    sync.Mutex
	held  map[*claim]struct{}
	short signal
}

func (c *claim) renewAt() time.Time { return c.renewedAt.Add(min(c.lease/3, longestRenewal)) }

// add takes new claims, and returns the older ones of the same tasks. A heartbeat answers with ids,
// so it could not tell that those are lost.
func (l *leases) add(claims []*claim) (older []*claim) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.held) > 0 {
		ids := make(map[pgtype.UUID]bool, len(claims))
		for _, c := range claims {
			ids[c.id] = true
		}
		for c := range l.held {
			if ids[c.id] {
				older = append(older, c)
			}
		}
	}
	soon := time.Now().Add(longestSleep)
	for _, c := range claims {
		l.held[c] = struct{}{}
		if c.renewAt().Before(soon) {
			l.short.raise()
		}
	}
	return older
}

func (l *leases) remove(c *claim) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.held, c)
}

func (l *leases) all() []*claim {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.held))
}

// keep renews all leases whenever one is due, until ctx ends. It has its own connection, so that
// a report that waits for a lock cannot delay it.
func (l *leases) keep(ctx context.Context, s *session) {
	defer s.close()
	for ctx.Err() == nil {
		wait, limit := l.next()
		// It connects before there is a lease, because the database may have no connection to spare by then.
		if wait <= 0 || s.conn == nil {
			limited, cancel := context.WithTimeout(ctx, limit)
			err := s.connect(limited)
			if err == nil {
				err = l.renew(limited, s)
			}
			cancel()
			if err == nil {
				s.worked()
				continue
			}
			wait = min(s.failed(ctx, err), longestSleep/2)
		}
		l.short.await(ctx, wait)
	}
}

// next returns how long to sleep, and when to give up on a silent connection so that there is still
// time to renew on a new one.
func (l *leases) next() (wait, limit time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	wait, limit = longestSleep, patience
	now := time.Now()
	for c := range l.held {
		wait, limit = min(wait, c.renewAt().Sub(now)), min(limit, c.lease/4)
	}
	return wait, max(limit, 2*time.Second)
}

// renew renews all leases, and stops the handlers of those that are lost. They stay in the
// heartbeats, to keep their places in their lanes.
func (l *leases) renew(ctx context.Context, s *session) error {
	claims, askedAt := l.all(), time.Now()
	if len(claims) == 0 {
		return nil
	}
	ids, tokens := keys(claims)
	kept := map[pgtype.UUID]bool{}
	err := s.query(ctx, func(row scanner) error {
		var id pgtype.UUID
		err := row.Scan(&id)
		kept[id] = true
		return err
	}, "select rdq.heartbeat($1::uuid[], $2::uuid[])", ids, tokens)
	if err != nil {
		return err
	}
	for _, c := range claims {
		if !kept[c.id] {
			c.lose()
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range claims {
		c.renewedAt = askedAt
	}
	return nil
}
