package rdq

import (
	"context"
	"sync"
)

// With several connections, saves share the wait for the disk, and one locked task holds up no other.
const mostSessions = 4

// A sessionPool has the connections on which handlers load and save checkpoints. It opens one only when
// all that it has are busy. Claims and heartbeats have others, so no save delays them.
type sessionPool struct {
	newSession func(job string) *session
	slots      chan struct{} // a semaphore

	mu     sync.Mutex
	idle   []*session
	closed bool
}

// query runs a statement that is safe to repeat.
func (p *sessionPool) query(ctx context.Context, row func(scanner) error, statement string, args ...any) error {
	// That is time to give up on a silent connection, and to use a new one.
	ctx, cancel := context.WithTimeout(ctx, 2*patience)
	defer cancel()
	select {
	case p.slots <- struct{}{}:
		defer func() { <-p.slots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	s := p.take()
	defer p.put(s)
	err := s.query(ctx, row, statement, args...)
	if err != nil && s.conn == nil && ctx.Err() == nil {
		// The connection may have broken while it was idle.
		err = s.query(ctx, row, statement, args...)
	}
	return err
}

func (p *sessionPool) take() *session {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return p.newSession("use checkpoints")
	}
	s := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	return s
}

func (p *sessionPool) put(s *session) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		s.close()
	} else if s.conn != nil {
		p.idle = append(p.idle, s)
	}
}

// close closes the idle connections now, and any other when its call has ended.
func (p *sessionPool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.idle {
		s.close()
	}
	p.idle, p.closed = nil, true
}
