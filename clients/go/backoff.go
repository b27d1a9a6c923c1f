package jobq

import (
	"errors"
	"fmt"
	"time"
)

const maxRetryDelay = 36525 * 24 * time.Hour // 100 years, the longest delay for jobq.fail

// BackoffFunc decides when a failed job is retried. It gets the number of the failed attempt,
// starting at 1, and the handler's error.
//
// It returns [RetryIn] to choose the delay, [Discard] to give up and mark the job dead, or nil to
// use the queue's backoff. In each case, the job stores the handler's error.
//
// If it panics, returns any other error, or chooses a delay that is negative or over 100 years, the
// worker logs that and uses the queue's backoff. It must be safe for concurrent use.
type BackoffFunc func(attempt int, err error) error

// WithBackoff returns a copy of the definition with a custom retry strategy. The function is not
// called when a handler returns [RetryIn], [Snooze] or [Discard]. Timeouts and expired leases use
// the queue's backoff.
func (d Definition[T]) WithBackoff(backoff BackoffFunc) Definition[T] {
	d.backoff = backoff
	return d
}

// planRetry calls the job's backoff function, if it applies to this error. It returns the delay
// as an interval, or "" for the queue's backoff. The caller must not hold mu, because this runs
// application code.
func (r *jobRunner) planRetry(job *Job, err error) (delay string, noRetry bool) {
	backoff := r.handlers.forJob(job).backoff
	// A timeout uses the queue's backoff, because the server may fail that attempt by itself.
	if backoff == nil || job.settleError(err) != RunFailed || job.stepError() != nil ||
		errors.As(err, new(outcomeError)) {
		return "", false
	}
	defer func() {
		if p := recover(); p != nil {
			job.log(r.log.Error,
				"will use the queue's backoff because its backoff function failed",
				"err", panicError(p))
		}
	}()
	choice := backoff(job.Attempt, err)
	requested, isOutcome := asOutcome(choice)
	switch {
	case choice == nil:
	case !isOutcome || requested.action != actionFail:
		job.log(r.log.Error, "will use the queue's backoff because its backoff function did "+
			"not return RetryIn, Discard or nil", "err", choice)
	case requested.retryIn < 0 || requested.retryIn > maxRetryDelay:
		job.log(r.log.Error, "will use the queue's backoff because its retry delay is invalid",
			"err", fmt.Errorf("%v is not between 0 and 100 years", requested.retryIn))
	default:
		return requested.delay, requested.noRetry
	}
	return "", false
}
