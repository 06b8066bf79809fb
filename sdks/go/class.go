package rdq

import (
	"fmt"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// Class says what a failure means for its task.
type Class string

// The classes of failures. Without one, the queue's error_rules decide by the error's type.
const (
	ClassTransient Class = "TRANSIENT"
	ClassPermanent Class = "PERMANENT"
	ClassAmbiguous Class = "AMBIGUOUS"
)

// Transient marks an error that will pass, such as an outage: the task is retried with its whole
// budget. Like [Permanent] and [Ambiguous], it returns nil for nil, and its result may be wrapped
// or joined. Of nested marks the outermost counts, and of joined errors the strictest.
func Transient(err error, options ...FailureOption) error { return mark(ClassTransient, err, options) }

// Permanent marks an error that no retry can mend: the task becomes a dead letter at once.
func Permanent(err error, options ...FailureOption) error { return mark(ClassPermanent, err, options) }

// Ambiguous marks an error after which the work may or may not be done: the task gets few retries.
func Ambiguous(err error, options ...FailureOption) error { return mark(ClassAmbiguous, err, options) }

// HTTPResponseError describes an answer that is no success. Its status decides the class, and the
// retry obeys a request to wait in its header, which is an http.Header. The history keeps the
// beginning of the body, and the headers that tell of waits. Neither is in the error's text.
func HTTPResponseError(status int, header map[string][]string, body []byte) error {
	return answered(status, header, body)
}

// HTTPError is like [HTTPResponseError], with only the value of the header Retry-After, or empty.
func HTTPError(status int, retryAfter string) error {
	m := answered(status, map[string][]string{"retry-after": {retryAfter}}, nil)
	if seconds, err := strconv.ParseFloat(retryAfter, 64); err == nil && seconds > 0 {
		m.says.RetryAfter = time.Duration(min(seconds, 1e9) * float64(time.Second))
	} else if at, err := time.Parse(time.RFC1123, retryAfter); err == nil {
		m.says.RetryAfter = max(time.Until(at), 0)
	}
	m.says.HoldLane = status == 429 || status == 503
	return m
}

// waitHeaders matches the headers from which the database reads a wait. Any other may be a secret.
var waitHeaders = regexp.MustCompile(
	`^(date|(x-ms-)?retry-after(-ms)?|ratelimit|(x-)?rate-?limit-(remaining|reset)(-after|-requests|-tokens)?)$`)

func answered(status int, header map[string][]string, body []byte) *marked {
	kept := &answer{Headers: waitsOf(header), Body: storable(string(body[:min(len(body), mostBodyBytes)]))}
	return &marked{error: fmt.Errorf("the service has answered %d", status), status: status, answer: kept}
}

func waitsOf(header map[string][]string) map[string]string {
	kept := map[string]string{}
	for name, values := range header {
		if name, value := strings.ToLower(name), strings.Join(values, ", "); waitHeaders.MatchString(name) && value != "" {
			kept[name] = storable(value)
		}
	}
	return kept
}

// A FailureOption adds to what [Transient], [Permanent] or [Ambiguous] says.
type FailureOption func(*Failure)

// RetryAfter makes the task wait at least so long before its next attempt.
func RetryAfter(wait time.Duration) FailureOption {
	return func(f *Failure) { f.RetryAfter = max(wait, 0) }
}

// HoldLane makes the task's whole lane wait for [RetryAfter] too.
func HoldLane() FailureOption {
	return func(f *Failure) { f.HoldLane = true }
}

// GroupAs groups dead letters by this name of their cause, in place of the message.
func GroupAs(name string) FailureOption {
	return func(f *Failure) { f.Cause = name }
}

type marked struct {
	error
	says   Failure
	where  string
	status int // of an HTTPError, which has no class of its own
	answer *answer
}

func (m *marked) Unwrap() error { return m.error }

func mark(class Class, err error, options []FailureOption) error {
	if err == nil {
		return nil
	}
	_, file, line, _ := runtime.Caller(2)
	m := &marked{error: err, says: Failure{Class: class}, where: fmt.Sprintf("%s:%d", file, line)}
	for _, option := range options {
		option(&m.says)
	}
	return m
}
