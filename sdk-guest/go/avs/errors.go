package avs

import (
	"fmt"
	"time"

	"eigenshift/internal/fault"
)

// The host does not retry a callback whose error wraps one of these.
var (
	// ErrInvalidTask means that the task itself is invalid. In OnTrigger, it means that the trigger is.
	ErrInvalidTask = fault.ErrInvalidTask
	// ErrNotApplicable means that this operator has no response to this task.
	ErrNotApplicable = fault.ErrNotApplicable
)

// InvalidTask returns an error that wraps [ErrInvalidTask].
func InvalidTask(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrInvalidTask, fmt.Errorf(format, args...))
}

// NotApplicable returns an error that wraps [ErrNotApplicable].
func NotApplicable(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrNotApplicable, fmt.Errorf(format, args...))
}

// RetryError makes the host call again after a delay, until the task expires. The host gets only the delay.
type RetryError struct {
	After time.Duration
	Err   error // May be nil.
}

// RetryAfter returns a [*RetryError]. Use it in place of time.Sleep. The cause may be nil.
func RetryAfter(delay time.Duration, cause error) error { return &RetryError{delay, cause} }

func (e *RetryError) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("try again in %v", e.After)
	}
	return fmt.Sprintf("try again in %v: %v", e.After, e.Err)
}

func (e *RetryError) Unwrap() error { return e.Err }

// RetryDelay returns After. The SDK treats every error with this method as a request to retry.
func (e *RetryError) RetryDelay() time.Duration { return e.After }

// Rejection says why the aggregator refuses a response. The operator that sent the response gets it as the reply.
//
// The SDK itself uses the codes invalid-task, malformed, non-canonical and malformed-extension, and rejected for an
// error of Check that is not a Rejection.
type Rejection struct {
	Code    string // In kebab-case, for programs.
	Message string // What is wrong and what to do, for people.
}

// Reject returns a [*Rejection].
func Reject(code, format string, args ...any) error {
	return &Rejection{code, fmt.Sprintf(format, args...)}
}

func (r *Rejection) Error() string { return r.Code + ": " + r.Message }
