package rdq_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"rdq"
)

func TestTheLogHasTheFirstFailureOfAKindAndTheMetricsHaveAll(t *testing.T) {
	b := newBed(t)
	rdq.Handle(b.handlers, func(context.Context, charging) error {
		return fmt.Errorf("%w: %w", errDeclined, rdq.HTTPError(503, "soon"))
	})
	for logErrors, lines := range map[bool]int{false: 1, true: 3} {
		var log strings.Builder
		samples := map[string]int{}
		b.submit(Charge{}, &rdq.SubmitOpts{MaxAttempts: 3})
		b.drain(rdq.WorkerConfig{
			Logger: slog.New(slog.NewTextHandler(&log, nil)), LogErrors: logErrors,
			Metrics: func(name string, labels map[string]string, _ float64) {
				if samples[name+labels["error_class"]+labels["reason"]]++; name == "rdq_retries_total" {
					panic("the worker goes on")
				}
			},
		})
		equal(t, strings.Count(log.String(), "error_type=http.503"), lines)
		equal(t, strings.Contains(log.String(), "declined"), logErrors)
		equal(t, samples, map[string]int{
			"rdq_attempts_totalTRANSIENT": 3, "rdq_attempt_duration_seconds": 3, "rdq_retries_total": 2, "rdq_dead_letters_totalEXHAUSTED": 1,
		})
	}
}
