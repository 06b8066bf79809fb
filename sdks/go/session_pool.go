package rdq

import (
	"context"
	"regexp"
	"sync"
	"time"
)

const (
	// With several connections, saves share the wait for the disk, and one locked task holds up no other.
	mostSessions = 4
	// That outlasts a restart, and is time to give up on a silent connection and use a new one.
	checkpointPatience     = time.Minute
	checkpointPause        = 100 * time.Millisecond
	longestCheckpointPause = time.Second
)

// passingStates are the refusals that may be gone at the next try: a statement that was prepared before an
// upgrade, a read-only server, a rollback, a shortage, a lock, a cancel and a fault of the system.
var passingStates = regexp.MustCompile(`^(0A|25|26|40|53|55|57|58)`)

// unavailable is a wait for the database that was in vain, which is not the task's fault.
type unavailable struct{ last error }

func (u *unavailable) Error() string {
	return "rdq: the database was unavailable for the checkpoint: " + u.last.Error()
}

// unavailableIn also looks behind marks, because many handlers give one to every error.
func unavailableIn(err error) *unavailable {
	if all := onlyOf[*unavailable](err, func(error) bool { return false }); all != nil {
		return all[0]
	}
	return nil
}

// A sessionPool has the connections on which handlers load and save checkpoints. It opens one only when
// all that it has are busy. Claims and heartbeats have others, so no save delays them.
type sessionPool struct {
	newSession func(job string) *session
	patience   time.Duration
	slots      chan struct{} // a semaphore

	mu     sync.Mutex
	idle   []*session
	closed bool
}

// query runs a statement that is safe to repeat. It waits through an outage, because a handler that failed
// instead would spend an attempt, and repeat the step that it has just done.
func (p *sessionPool) query(ctx context.Context, row func(scanner) error, statement string, args ...any) error {
	waiting, cancel := context.WithTimeout(ctx, p.patience)
	defer cancel()
	// The first repeat comes at once, because the connection may have broken while it was idle.
	for pause := time.Duration(0); ; pause = min(pause+checkpointPause, longestCheckpointPause) {
		mayPass, err := p.try(waiting, row, statement, args)
		if !mayPass {
			return err
		}
		signal(nil).await(waiting, pause)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if waiting.Err() != nil || p.isClosed() {
			return &unavailable{err}
		}
	}
}

func (p *sessionPool) try(ctx context.Context, row func(scanner) error, statement string, args []any) (mayPass bool, err error) {
	select {
	case p.slots <- struct{}{}:
		defer func() { <-p.slots }()
	case <-ctx.Done():
		return true, ctx.Err()
	}
	s := p.take()
	defer p.put(s)
	err = s.query(ctx, row, statement, args...)
	return err != nil && (s.conn == nil || passingStates.MatchString(sqlState(err))), err
}

func (p *sessionPool) isClosed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closed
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
