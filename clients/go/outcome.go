package jobq

import (
	"errors"
	"strings"
	"time"
)

// outcome is an error by which a handler says what shall become of its job.
type outcome struct {
	error
	action action
	delay  string // an interval
	final  bool
	cools  string // "queue", "group" or ""
}

func (o outcome) Unwrap() error { return o.error }

// Snooze is an error for a handler to return: the job runs again after d, and this attempt is not
// counted. Meanwhile, jobq.explain_job shows the reason.
func Snooze(d time.Duration, reason ...string) error { return snooze(d, "", reason) }

// CoolDownQueue is Snooze, and no other job of the queue starts for d either.
func CoolDownQueue(d time.Duration, reason ...string) error { return snooze(d, "queue", reason) }

// CoolDownGroup is Snooze, and no other job of the job's group starts for d either. For a job
// without a group key, it fails the attempt.
func CoolDownGroup(d time.Duration, reason ...string) error { return snooze(d, "group", reason) }

func snooze(d time.Duration, cools string, reason []string) error {
	why := strings.Join(reason, " ")
	if why == "" && cools == "" {
		why = "snoozed for " + d.String()
	} else if why == "" {
		why = "the " + cools + " cools down for " + d.String()
	}
	return outcome{error: errors.New(why), action: release, delay: interval(d), cools: cools}
}

// checkedOutcome returns the error of a handler, or another one if that asks for something impossible.
func checkedOutcome(job *Job, err error) error {
	if wish, _ := outcomeOf(err); wish.cools == "group" && job.GroupKey == "" {
		return errors.New("jobq: CoolDownGroup needs a job with a group key")
	}
	return err
}

// coolDownOf returns the cool-down that comes before the release of the job, or nil.
func (o outcome) coolDownOf(job *Job) *op {
	switch {
	case o.cools == "queue":
		return &op{job: job, action: coolDown, queue: job.Queue, delay: o.delay}
	case o.cools == "group":
		return &op{job: job, action: coolDown, queue: job.Queue, delay: o.delay, text: job.GroupKey}
	}
	return nil
}

// RetryIn is an error for a handler to return: the attempt has failed by err, and the next one
// starts after d, overriding any backoff.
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

// outcomeOf returns the outcome that the error of a handler asks for, or else a plain failure.
func outcomeOf(err error) (outcome, bool) {
	if err == nil { // most jobs end like that, and errors.As takes memory
		return outcome{}, false
	}
	wish := outcome{action: fail}
	found := errors.As(err, &wish)
	return wish, found
}
