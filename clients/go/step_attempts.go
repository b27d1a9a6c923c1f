package jobq

// This file limits how often a step with MaxAttempts starts. The server counts the starts of all
// runs.

import (
	"context"
	"fmt"
	"strconv"
)

// Whether a step may start, may start for the last time, or has no start left.
const (
	startOK   = "ok"
	startLast = "last"
	startNone = "none"
)

// stepMaxAttempts returns the limit that the options of Step set, or 0 if there are none.
func stepMaxAttempts(options []StepOption) (int, error) {
	if len(options) == 0 {
		return 0, nil
	}
	call := newSQLCall("_start_step")
	combineOptions(options).apply(call)
	text := call.args["max_attempts"].value
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil || n < 1 {
		return 0, fmt.Errorf("jobq: MaxAttempts must be a positive integer, not %s", text)
	}
	return int(n), nil
}

// checkOutsideLimitedStep must be called before a wait or child job. Each replay would use a start
// of the step around it.
func (j *Job) checkOutsideLimitedStep(ctx context.Context) error {
	if step := j.scope(ctx).limitedStep(); step != nil {
		return j.failFatally(fmt.Errorf("jobq: step %q has MaxAttempts, so it cannot wait, "+
			"start child jobs or continue as new: do that outside the step", step.name))
	}
	return nil
}

// limitedStep returns the innermost step with MaxAttempts that is or encloses s, or nil.
func (s *stepScope) limitedStep() *stepScope {
	for s != nil && !s.hasOwnAttempts {
		s = s.parent
	}
	return s
}

// stepAttempts counts the starts that one step has made in this run. Calls of a step cannot
// overlap, so it needs no lock.
type stepAttempts struct {
	job           *Job
	name          string
	starts, limit int
}

func (j *Job) attemptsOf(name string, limit int) *stepAttempts {
	attempts, _ := j.usedNames().attempts.LoadOrStore(name,
		&stepAttempts{job: j, name: name, limit: limit})
	return attempts.(*stepAttempts)
}

// start counts a start of the current step, unless it has none left. It returns an error if the
// step must not start for another reason.
func (a *stepAttempts) start(ctx context.Context, tx *jobTransaction) (status string, err error) {
	j := a.job
	if tx != nil && tx.isHandlers {
		return "", j.failFatally(fmt.Errorf("jobq: step %q cannot have MaxAttempts in a "+
			"transactional handler, because a failure would roll back its count: remove the "+
			"option, or use a regular handler", a.name))
	}
	// If an enclosing step has used a start, stopping would waste it.
	if j.store.isStopping() && j.scope(ctx).parent.limitedStep() == nil {
		return "", j.stopBeforeStep(ctx, j.store.siblings())
	}
	j.scope(ctx).hasOwnAttempts = true
	if status, err = j.store.startStep(tx, a.name, a.starts+1, a.limit); err != nil {
		return "", err
	}
	j.mu.Lock()
	err = j.errIfStopped()
	j.mu.Unlock()
	if status == startOK || status == startLast {
		if a.starts++; err != nil {
			a.giveBack(tx)
		}
	}
	return status, err
}

// giveBack undoes the latest start. If that fails, the start stays counted, which is the safe side.
func (a *stepAttempts) giveBack(tx *jobTransaction) {
	a.starts--
	_, _ = a.job.store.startStep(tx, a.name, a.starts, a.limit)
}
