package rdq

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// A connection that only listens would never notice a network that has gone silent.
const probeInterval = 15 * time.Second

// listen raises due when tasks may be due, until ctx ends. Notifications are hints: without them,
// the exchanger still polls.
func listen(ctx context.Context, s *session, queues []string, due signal) {
	defer s.close()
	for ctx.Err() == nil {
		err := s.query(ctx, nil, "listen rdq_due")
		if err == nil {
			s.worked()
			// What was announced before this moment is lost.
			due.raise()
		}
		for err == nil {
			err = hear(ctx, s, queues, due)
		}
		s.close()
		signal(nil).await(ctx, s.failed(ctx, err))
	}
}

// hear passes notifications on for a while, and then probes the connection.
func hear(ctx context.Context, s *session, queues []string, due signal) error {
	while, cancel := context.WithTimeout(ctx, probeInterval)
	defer cancel()
	for {
		notification, err := s.conn.WaitForNotification(while)
		switch {
		case pgconn.Timeout(err):
			return s.query(ctx, nil, "select")
		case err != nil:
			return err
		case slices.Contains(queues, notification.Payload):
			due.raise()
		}
	}
}
