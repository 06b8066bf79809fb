package rdq

import (
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// The reasons for which rdq refuses a call. Test for them with [errors.Is].
var (
	ErrUnknownQueue    = &Error{Code: "RD001", Message: "the queue does not exist"}
	ErrInvalidArgument = &Error{Code: "RD002", Message: "an argument is invalid"}
	ErrNotFound        = &Error{Code: "RD003", Message: "the task does not exist, or is hidden from this role"}
	ErrWrongState      = &Error{Code: "RD004", Message: "the task or queue is in the wrong state"}
	ErrIDConflict      = &Error{Code: "RD005", Message: "the id exists in another queue"}
	ErrPayloadTooLarge = &Error{Code: "RD006", Message: "the payload exceeds the queue's max_payload_bytes"}
	ErrForbidden       = &Error{Code: "RD007", Message: "this role lacks the capability"}
	ErrBusy            = &Error{Code: "RD010", Message: "another transaction holds a lock"}
	ErrIDReused        = &Error{Code: "RD011", Message: "the id exists with another handler or payload"}
)

// The reasons for which a handler's context ends, as [context.Cause] returns them.
var (
	// ErrClaimLost means that the task was cancelled, or that its lease was taken back.
	ErrClaimLost = errors.New("rdq: this attempt no longer holds the task")
	// ErrTimedOut means that the handler has run for longer than its timeout.
	ErrTimedOut = errors.New("rdq: the handler has timed out")
	// ErrShutdown means that the worker is stopping, and its grace is over.
	ErrShutdown = errors.New("rdq: the worker is stopping")
)

// Error is a call that rdq has refused. If the database refused it, the transaction is aborted, and
// the Error wraps that of the driver. Other errors of the driver are returned as they are.
type Error struct {
	Code    string // the SQLSTATE, of class RD
	Message string
	Hint    string // what to do about it; only pgx passes it on
	cause   error
}

// Error returns the message with its hint and code.
func (e *Error) Error() string {
	if e.Hint == "" {
		return fmt.Sprintf("rdq: %s (%s)", e.Message, e.Code)
	}
	return fmt.Sprintf("rdq: %s (%s). %s", e.Message, e.Code, e.Hint)
}

// Is reports whether target is an *Error with the same code.
func (e *Error) Is(target error) bool {
	other, ok := target.(*Error)
	return ok && other.Code == e.Code
}

// Unwrap returns the error of the driver, if any.
func (e *Error) Unwrap() error { return e.cause }

// sqlError is an error of the server, as pgx and lib/pq return it.
type sqlError interface{ SQLState() string }

func sqlState(err error) string {
	var known sqlError
	if errors.As(err, &known) {
		return known.SQLState()
	}
	return ""
}

// typed turns a refusal into an *Error, and returns anything else unchanged.
func typed(err error) error {
	code := sqlState(err)
	if !strings.HasPrefix(code, "RD") {
		return err
	}
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		return &Error{Code: code, Message: pg.Message, Hint: pg.Hint, cause: err}
	}
	return &Error{Code: code, Message: err.Error(), cause: err}
}

// insufficientPrivilege is the SQLSTATE that a role without the capability gets.
const insufficientPrivilege = "42501"

func invalid(format string, args ...any) error {
	return &Error{Code: ErrInvalidArgument.Code, Message: fmt.Sprintf(format, args...)}
}
