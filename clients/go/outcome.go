package jobq

import (
	"context"
	"errors"
	"strings"
	"time"

	"jobq/internal/pgjson"
)

// outcomeError is an error that a handler returns to choose its job's outcome, such as Snooze.
type outcomeError interface {
	error
	outcome() requestedOutcome
}

type requestedOutcome struct {
	kind     RunOutcome    // RunFailed or RunSnoozed
	delay    string        // formatted as a SQL interval
	retryIn  time.Duration // the delay passed to RetryIn
	noRetry  bool
	coolDown coolDownScope
}

// coolDownScope selects the other jobs that a snooze delays.
type coolDownScope string

const (
	scopeNone  coolDownScope = ""
	scopeQueue coolDownScope = "queue"
	scopeGroup coolDownScope = "group"
)

// SnoozeError is the error that [Snooze], [CoolDownQueue] and [CoolDownGroup] return. Use
// [errors.As] to recognize it in a test.
type SnoozeError struct {
	// How long the job waits before it runs again.
	Delay time.Duration
	// Why the job waits, or "" if no reason was given.
	Reason string

	coolDown coolDownScope
}

// Error returns the reason, or describes the delay if there is none.
func (e *SnoozeError) Error() string {
	switch {
	case e.Reason != "":
		return e.Reason
	case e.coolDown == scopeNone:
		return "snoozed for " + e.Delay.String()
	}
	return "the " + string(e.coolDown) + " is cooling down for " + e.Delay.String()
}

func (e *SnoozeError) outcome() requestedOutcome {
	return requestedOutcome{
		kind: RunSnoozed, delay: formatInterval(e.Delay), coolDown: e.coolDown,
	}
}

// Snooze returns an error that a handler can return to run the job again after d, without using an
// attempt. [ExplainJob] shows the optional reason while the job waits.
func Snooze(d time.Duration, reason ...string) error { return snooze(d, scopeNone, reason) }

// CoolDownQueue is like [Snooze], but also keeps the queue's other jobs from starting for d, up to
// one day. Use it after an HTTP 429 response.
func CoolDownQueue(d time.Duration, reason ...string) error { return snooze(d, scopeQueue, reason) }

// CoolDownGroup is like [CoolDownQueue], but only affects the job's group. If the job has no group
// key, the attempt fails.
func CoolDownGroup(d time.Duration, reason ...string) error { return snooze(d, scopeGroup, reason) }

func snooze(d time.Duration, scope coolDownScope, reason []string) error {
	return &SnoozeError{Delay: d, Reason: strings.Join(reason, " "), coolDown: scope}
}

// RetryIn returns an error that a handler can return to fail the attempt with err and retry after
// d, overriding any backoff. If this was the last attempt, the job is marked dead.
func RetryIn(d time.Duration, err error) error { return &RetryInError{Delay: d, Err: err} }

// RetryInError is the error that [RetryIn] returns. Use [errors.As] to recognize it in a test or in
// middleware.
type RetryInError struct {
	// How long the job waits before its next attempt.
	Delay time.Duration
	// The error that failed the attempt. It may be nil.
	Err error
}

// Error returns the message of Err.
func (e *RetryInError) Error() string {
	if e.Err == nil {
		return "the handler requested a retry"
	}
	return e.Err.Error()
}

// Unwrap returns Err.
func (e *RetryInError) Unwrap() error { return e.Err }

func (e *RetryInError) outcome() requestedOutcome {
	return requestedOutcome{kind: RunFailed, delay: formatInterval(e.Delay), retryIn: e.Delay}
}

// Discard returns an error that a handler can return to mark the job dead, skipping any remaining
// attempts. The reason is stored as the job's error. In a step, it becomes a [StepFailed].
func Discard(reason string) error { return &DiscardError{Reason: reason} }

// DiscardError is the error that [Discard] returns. Use [errors.As] to recognize it in a test or in
// middleware.
type DiscardError struct {
	// Why the job was discarded.
	Reason string
}

// Error returns the reason.
func (e *DiscardError) Error() string { return e.Reason }

func (e *DiscardError) outcome() requestedOutcome {
	return requestedOutcome{kind: RunFailed, noRetry: true}
}

// ErrSuspended means that the job must wait for a signal, child jobs or its next round. When
// [Job.Suspend], [Run], [RunMany], [ChildHandle.Result] or [Job.ContinueAsNew] returns it, return
// it from the handler immediately. Any later step or wait in that run returns it too.
var ErrSuspended = errors.New("the job is waiting for a signal, its child jobs or its next " +
	"round: return this error from the handler")

// ErrLost means that the job's lease was lost, and another worker may be running it. Return it from
// the handler.
var ErrLost = errors.New("the job lost its lease, so another worker may be running it: return " +
	"this error from the handler")

// runEndedError is returned by a step or wait in a run that is over or aborted.
type runEndedError struct {
	reason string
	cause  error // the error that the handler's context reports for this reason, if any
}

func (e *runEndedError) Error() string { return e.reason + ": return this error from the handler" }

func (e *runEndedError) Unwrap() error { return e.cause }

var (
	errRunEnded      = &runEndedError{reason: "this run of the job has already ended"}
	errHandlerFailed = &runEndedError{reason: "the handler has already failed"}

	abortErrors = map[AbortReason]error{
		AbortCancelled: &runEndedError{"the job was cancelled", context.Canceled},
		AbortTimeout:   &runEndedError{"the job timed out", context.DeadlineExceeded},
		AbortStop:      &runEndedError{"the worker is shutting down", context.Canceled},
		AbortLost:      ErrLost,
	}
)

// asOutcome extracts the outcome requested by a handler's error, and reports whether there was one.
// An ordinary error yields RunFailed.
func asOutcome(err error) (requestedOutcome, bool) {
	if err == nil {
		return requestedOutcome{}, false
	}
	if found, ok := errors.AsType[outcomeError](err); ok {
		return found.outcome(), true
	}
	return requestedOutcome{kind: RunFailed}, false
}

// outcomeResultToError normalizes the return values of a handler or step. An outcome returned as
// the result, as in "return Snooze(d), nil", is moved to the error so that it doesn't complete the
// job by accident.
func outcomeResultToError[T any](result T, err error) (T, error) {
	if returned, ok := any(result).(error); ok && err == nil && isOutcome(returned) {
		var zero T
		return zero, returned
	}
	return result, err
}

func isOutcome(err error) bool { return errors.As(err, new(outcomeError)) }

// decodeValue decodes an application's value. Its UnmarshalJSON method may choose an outcome.
func decodeValue(root string, text []byte, target any) error {
	return pgjson.Decode(root, text, target, isOutcome)
}
