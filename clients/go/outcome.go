package jobq

import (
	"errors"
	"time"
)

// outcome is an error by which a handler says what shall become of its job.
type outcome struct {
	error
	action action
	delay  string // an interval
	final  bool
}

func (o outcome) Unwrap() error { return o.error }

// Snooze is an error for a handler to return: the job runs again after d, and this attempt is not
// counted.
func Snooze(d time.Duration) error {
	err := errors.New("snoozed for " + d.String())
	return outcome{error: err, action: release, delay: interval(d)}
}

// RetryIn is an error for a handler to return: the attempt has failed by err, and the next one
// starts after d, whatever the backoff of the queue.
func RetryIn(d time.Duration, err error) error {
	if err == nil {
		err = errors.New("the handler asked for another attempt")
	}
	return outcome{error: err, action: fail, delay: interval(d)}
}

// Discard is an error for a handler to return: the job has failed and is not tried again.
func Discard(reason string) error {
	return outcome{error: errors.New(reason), action: fail, final: true}
}

// ErrSuspended is what Job.Suspend returns while there is no signal, and RunMany while the children
// run. The handler returns it, too.
var ErrSuspended = errors.New("the job is suspended: return this error")

// ErrLost is what the methods of Job return when another worker has got the job.
var ErrLost = errors.New("the lease of the job is lost")
