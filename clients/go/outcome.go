package jobq

import (
	"errors"
	"strings"
	"time"
)

// outcome is an error by which a handler says what shall become of its job.
type outcome struct {
	error
	action  action
	delay   string        // an interval
	retryIn time.Duration // the argument of RetryIn
	final   bool
	cools   coolDownScope
}

// coolDownScope selects the other jobs that a snooze delays.
type coolDownScope string

const (
	coolsNothing coolDownScope = ""
	coolsQueue   coolDownScope = "queue"
	coolsGroup   coolDownScope = "group"
)

func (o outcome) Unwrap() error { return o.error }

// Snooze returns an error that a handler can return to run the job again after d, without using an
// attempt. [ExplainJob] shows the optional reason while the job waits.
func Snooze(d time.Duration, reason ...string) error { return snooze(d, coolsNothing, reason) }

// CoolDownQueue is like [Snooze], but also keeps the queue's other jobs from starting for d, up to
// one day. Use it after an HTTP 429 response.
func CoolDownQueue(d time.Duration, reason ...string) error { return snooze(d, coolsQueue, reason) }

// CoolDownGroup is like [CoolDownQueue], but only affects the job's group. If the job has no group
// key, the attempt fails.
func CoolDownGroup(d time.Duration, reason ...string) error { return snooze(d, coolsGroup, reason) }

func snooze(d time.Duration, cools coolDownScope, reason []string) error {
	why := strings.Join(reason, " ")
	if why == "" && cools == coolsNothing {
		why = "snoozed for " + d.String()
	} else if why == "" {
		why = "the " + string(cools) + " is cooling down for " + d.String()
	}
	return outcome{error: errors.New(why), action: release, delay: interval(d), cools: cools}
}

// checkedOutcome returns the error of a handler, or another one if that asks for something
// impossible.
func checkedOutcome(job *Job, err error) error {
	if requested, _ := outcomeOf(err); requested.cools == coolsGroup && job.GroupKey == "" {
		return errors.New("jobq: CoolDownGroup requires a job with a group key")
	}
	return err
}

// coolDownOf returns the cool-down that comes before the release of the job, or nil.
func (o outcome) coolDownOf(job *Job) *operation {
	switch o.cools {
	case coolsQueue:
		return &operation{job: job, action: coolDown, queue: job.Queue, delay: o.delay}
	case coolsGroup:
		return &operation{job: job, action: coolDown, queue: job.Queue, delay: o.delay,
			text: job.GroupKey}
	}
	return nil
}

// RetryIn returns an error that a handler can return to fail the attempt with err and retry after
// d, overriding any backoff. If this was the last attempt, the job is marked dead.
func RetryIn(d time.Duration, err error) error {
	if err == nil {
		err = errors.New("the handler requested a retry")
	}
	return outcome{error: err, action: fail, delay: interval(d), retryIn: d}
}

// Discard returns an error that a handler can return to mark the job dead, skipping any remaining
// attempts. The reason is stored as the job's error.
func Discard(reason string) error {
	return outcome{error: errors.New(reason), action: fail, final: true}
}

// ErrSuspended means that the job must wait for a signal or child jobs. When [Job.Suspend], [Run]
// or [RunMany] returns it, return it from the handler immediately.
var ErrSuspended = errors.New("the job is suspended until its signal arrives or its child jobs " +
	"finish: return this error from the handler")

// ErrLost means that the job's lease was lost, and another worker may be running it. Return it from
// the handler.
var ErrLost = errors.New("the job lost its lease, so another worker may be running it: return " +
	"this error from the handler")

// outcomeOf returns the outcome that the error of a handler asks for, or else a plain failure.
func outcomeOf(err error) (outcome, bool) {
	if err == nil { // most jobs end like that, and errors.As takes memory
		return outcome{}, false
	}
	requested := outcome{action: fail}
	found := errors.As(err, &requested)
	return requested, found
}

// liftOutcome takes the return values of a handler or step. If the result is an outcome, as in
// "return Snooze(d), nil", it becomes the error, so that it cannot complete the job by accident.
func liftOutcome[T any](result T, err error) (T, error) {
	if returned, ok := any(result).(error); ok && err == nil && errors.As(returned, &outcome{}) {
		var none T
		return none, returned
	}
	return result, err
}
