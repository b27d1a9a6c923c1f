package jobq

import (
	"errors"
	"fmt"
	"time"
)

const maxRetryDelay = 36525 * 24 * time.Hour // 100 years, the limit of jobq.fail

// BackoffFunc chooses the delay before a failed job is retried. It gets the number of the failed
// attempt, starting at 1, and the handler's error.
//
// It returns false to use the queue's backoff. If it panics, or the delay is negative or over 100
// years, the worker logs that and uses the queue's backoff. It must be safe for concurrent use.
type BackoffFunc func(attempt int, err error) (delay time.Duration, ok bool)

// WithBackoff returns a copy of the definition with a custom retry strategy. The function is not
// called when a handler returns [RetryIn], [Snooze] or [Discard]. Timeouts and expired leases use
// the queue's backoff.
func (d Definition[T]) WithBackoff(backoff BackoffFunc) Definition[T] {
	d.backoff = backoff
	return d
}

// backoffDelay returns the interval that the job's backoff function chooses for the handler's
// error, or "" if it chooses none or does not apply. The caller must not hold mu,
// because this runs application code.
func (r *runner) backoffDelay(job *Job, err error) string {
	backoff := r.handlers.of(job).backoff
	if backoff == nil || !job.fails(err) || job.stepError() != nil || errors.As(err, &outcome{}) {
		return ""
	}
	if job.Reason() == AbortTimeout {
		return "" // the server expires the lease at the deadline, with the queue's backoff
	}
	defer func() {
		if p := recover(); p != nil {
			job.log(r.log.Error, "uses the queue's backoff: its backoff function failed",
				"err", panicked(p))
		}
	}()
	delay, ok := backoff(job.Attempt, err)
	if !ok {
		return ""
	}
	if delay < 0 || delay > maxRetryDelay {
		job.log(r.log.Error, "uses the queue's backoff: its retry delay is invalid",
			"err", fmt.Errorf("%v is not between 0 and 100 years", delay))
		return ""
	}
	return interval(delay)
}
