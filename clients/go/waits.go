package jobq

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"
)

// Suspend waits for the next signal with this name, without occupying a worker.
//
// If no signal has arrived, Suspend returns [ErrSuspended], which the handler must return
// immediately. When the signal arrives, the handler runs again from the top, so put earlier side
// effects in steps. A transactional handler cannot wait: the call marks its job dead.
//
// Each call consumes one signal. A job can wait for only one thing at a time, so a second wait from
// another goroutine marks it dead. By default, later jobs in the same FIFO group wait too.
//
// Suspend first waits for any steps that are running in other goroutines. So inside a step, pass it
// the step's context, or it would wait for that step as well.
//
// A loop that resumes from a checkpoint must use [Job.SuspendAny], and put the cursor in the wait's
// name. Otherwise it would receive an earlier signal again, so the job is marked dead.
//
// The timeout can be [Forever] or [NoWait]. A negative timeout has already expired, and 0 is an
// error, because it could mean either.
//
// It returns true after decoding the signal's payload into value, which is a pointer or nil, and
// false on timeout. It returns an error if the payload does not fit value.
func (j *Job) Suspend(
	ctx context.Context, name string, timeout time.Duration, value any,
) (bool, error) {
	first, err := j.SuspendAny(ctx, name, []string{name}, timeout, value)
	return first != "", err
}

// SuspendAny is like [Job.Suspend], but waits for whichever of several signals arrives first. It
// returns that signal's name, or "" on timeout. The wait argument only labels the wait.
func (j *Job) SuspendAny(ctx context.Context, wait string, names []string, timeout time.Duration,
	value any) (string, error) {
	result, err := j.suspend(ctx, wait, names, timeout)
	if err != nil || result.Status == statusTimeout {
		return "", err
	}
	var first struct {
		Name    string
		Payload json.RawMessage
	}
	if err = json.Unmarshal(result.Payload, &first); err == nil && value != nil {
		err = decodeValue("payload", first.Payload, value)
	}
	if err != nil {
		return "", fmt.Errorf("jobq: cannot decode signal %q: %w", first.Name, err)
	}
	return first.Name, nil
}

func (j *Job) suspend(
	ctx context.Context, name string, names []string, timeout time.Duration,
) (result waitResult, err error) {
	if name, err = j.qualifyName(ctx, name); err != nil {
		return result, err
	}
	used, wait := j.usedNames(), ""
	find := func() (found bool, err error) {
		if err := j.checkNotTransactional(); err != nil {
			return false, err
		}
		if err := j.checkWaitName(used, name, names); err != nil {
			return false, err
		}
		wait = used.nextWaitName(name)
		// The wait that woke the job counts as finished, although the server hasn't recorded that.
		wokeJob := j.onReached(`wait "` + wait + `"`)
		if result, found, err = j.store.findWait(wait); found {
			used.recordWait(name, wait)
		}
		if err == nil && (found || wokeJob) {
			err = j.checkWaitReplay(ctx, wait)
		}
		return found, err
	}
	err = j.checkedWait(ctx, find, func() (err error) {
		if timeout == 0 {
			return errZeroTimeout
		}
		if result, err = j.store.suspend(wait, names, timeout); err != nil {
			return err
		}
		used.recordWait(name, wait)
		return j.checkSuspended(result.Status)
	})
	return result, err
}

// checkedWait is like lifecycle.wait, but also goes on from the failures that the handler has
// received. It rejects a bulk handler, and logs concurrent waits.
func (j *Job) checkedWait(ctx context.Context, find func() (bool, error), send func() error) error {
	wasFatal := j.fatalError() != nil
	err := j.wait(ctx, func() (found bool, err error) {
		if err := cmp.Or(j.checkOutsideLimitedStep(ctx), j.store.checkCanWait()); err != nil {
			return false, err
		}
		if found, err = find(); found && err == nil {
			err = j.goOn(j.tx.Load())
		}
		return found, err
	}, func() error {
		if err := j.goOn(j.tx.Load()); err != nil {
			return err
		}
		return send()
	})
	if err == errConcurrentWaits && !wasFatal {
		j.store.onConcurrentWaits()
	}
	return j.guard(err)
}

// onReached records that the handler has reached a wait, described as in jobq._dequeue_any. It
// reports whether that wait woke the job.
func (j *Job) onReached(wait string) bool {
	unreached := j.unreachedWait.Load()
	return unreached != nil && *unreached == wait && j.unreachedWait.CompareAndSwap(unreached, nil)
}

// warnIfWaitSkipped must be called once the handler has succeeded or continues as new. A skipped
// wait cannot be an error, because a deploy may have removed it on purpose.
func (j *Job) warnIfWaitSkipped(log Logger) {
	if wait := j.unreachedWait.Load(); wait != nil {
		j.unreachedWait.Store(nil)
		j.log(log.Warn, "returned without reaching the wait that woke it ("+*wait+"), so this "+
			"replay took another path. Read the clock, random values and other changing data "+
			"inside a step")
	}
}

// checkSuspended returns an error if the response to a wait has this status because the job was
// suspended or cancelled. Either one releases the lease.
func (j *Job) checkSuspended(status string) error {
	if status != statusSuspended && status != statusCancelled {
		return nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if tx := j.tx.Load(); tx != nil && tx.isHandlers {
		j.suspendInTransaction(RunOutcome(status))
	} else {
		j.end(RunOutcome(status))
	}
	return j.errIfOver()
}
