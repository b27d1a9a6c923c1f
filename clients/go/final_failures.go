package jobq

// This file keeps the final failures of steps and child jobs the same on every replay.
//
// A failure is saved when the handler goes on from it, not when it happens. If nothing follows,
// nothing is saved, so retrying the dead job runs the failed step again.

import (
	"cmp"
	"encoding/json"
	"slices"
	"sync"
	"sync/atomic"

	"jobq/internal/errtext"
)

const (
	// A failure is saved as a step of its own, which also restores the job's attempts.
	failurePrefix = "jobq.failed:"

	maxMessageBytes     = 2000
	inFailedTransaction = "25P02"
)

// StepFailed is returned by [Step] once a step has failed for good: it returned [Discard], it used
// its own or the job's last attempt, or the backoff function gave up on its error.
//
// Check for it with [errors.As] to undo earlier steps or to fall back. Once the handler goes on to
// another step, wait or checkpoint, the failure is saved, and every replay gets the same
// StepFailed. It therefore has the message of the step's error, but does not wrap that error.
//
// If the handler returns it, even wrapped or joined with other errors, the job is marked dead.
// Middleware, [Perform] and the job's history then get the step's original error.
type StepFailed struct {
	// The name that was passed to Step.
	Step string
	// The message of the step's error, shortened to 2,000 bytes.
	Message string
	// Whether the step's last attempt was cut short, as by a crash, so that its work may or may not
	// have been done. That can happen only to a step with MaxAttempts, or one around it.
	Interrupted bool

	qualifiedName string      // unset if an earlier run has saved the failure
	original      error       // what the job's error will be if this leaves the handler
	isSaved       atomic.Bool // the handler has gone on from it
}

// Error returns the message of the step's error.
func (e *StepFailed) Error() string { return e.Message }

// As makes a StepFailed count as a [*DiscardError] for [errors.As].
func (e *StepFailed) As(target any) bool {
	discard, ok := target.(**DiscardError)
	if ok {
		*discard = &DiscardError{Reason: e.Message}
	}
	return ok
}

func isInterruptedStep(err error) bool {
	failed, ok := err.(*StepFailed)
	return ok && failed.Interrupted
}

// interruptedFailure is the form in which an interrupted step's failure is saved. Any other failure
// is saved as its message.
type interruptedFailure struct {
	Message     string `json:"message"`
	Interrupted bool   `json:"interrupted"`
}

func (e *StepFailed) savedForm() any {
	if e.Interrupted {
		return interruptedFailure{e.Message, true}
	}
	return e.Message
}

func fromSavedFailure(step string, stored []byte) *StepFailed {
	var saved interruptedFailure
	if json.Unmarshal(stored, &saved.Message) != nil {
		_ = json.Unmarshal(stored, &saved)
	}
	return &StepFailed{Step: step, Message: saved.Message, Interrupted: saved.Interrupted}
}

// isFinalFailure reports whether err itself is a failure that a handler may act on.
func isFinalFailure(err error) bool { return is[*StepFailed](err) || is[*ChildFailed](err) }

// isSavedFailure reports whether err itself is a failure that the handler has gone on from.
func isSavedFailure(err error) bool {
	flag := savedFlag(err)
	return flag != nil && flag.Load()
}

func savedFlag(err error) *atomic.Bool {
	switch failed := err.(type) {
	case *StepFailed:
		return &failed.isSaved
	case *ChildFailed:
		return &failed.isSaved
	}
	return nil
}

// failureMessage returns the message of a step's error, in a form that is stored without change.
func failureMessage(err error) string {
	return errtext.JoinWithin(maxMessageBytes, cmp.Or(errtext.Message(err), "the step failed"))
}

// restoredError adds the original errors to one in which the handler has wrapped final failures.
type restoredError struct {
	error
	originals []error
}

func (e *restoredError) Unwrap() []error { return append([]error{e.error}, e.originals...) }

// restoreOriginals undoes the replacement of errors by StepFailed. It also reports whether err
// contains a failure that a retry would not change.
func restoreOriginals(err error) (restored error, isFinal bool) {
	if failed, ok := err.(*StepFailed); ok {
		return cmp.Or(failed.original, err), true
	}
	var originals []error
	for _, leaf := range leafErrors(err) {
		switch failed := leaf.(type) {
		case *StepFailed:
			originals, isFinal = append(originals, cmp.Or(failed.original, leaf)), true
		case *ChildFailed:
			isFinal = isFinal || failed.isSaved.Load()
		}
	}
	if originals != nil {
		err = &restoredError{err, originals}
	}
	return err, isFinal
}

type finalFailure struct {
	name      string
	err       error // the *StepFailed or *ChildFailed that the handler receives
	unsaved   any   // the value to save, or nil if an earlier run has saved it
	mayRepeat bool  // whether the step runs again if the handler retries it at once
}

// finalFailures tracks the final failures in one call of a handler.
type finalFailures struct {
	mu      sync.Mutex       // held while saving, so that parallel steps wait for that too
	recent  []finalFailure   // those that the handler has not gone on from
	handled map[string]error // all others, by name
	saveErr error            // once a failure could not be saved, the handler can never go on
}

// add records a failure that the handler is about to receive, and returns its error.
func (f *finalFailures) add(failure finalFailure) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.recent = append(f.recent, failure)
	return failure.err
}

func (f *finalFailures) hasRecent() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.recent) > 0
}

// checkRetry returns a step's earlier failure, unless it has none or may be retried.
func (f *finalFailures) checkRetry(name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.handled[name]; err != nil {
		return err
	}
	i := slices.IndexFunc(f.recent, func(r finalFailure) bool { return r.name == name })
	if i >= 0 {
		if !f.recent[i].mayRepeat {
			return f.recent[i].err
		}
		f.recent = slices.Delete(f.recent, i, i+1)
	}
	return nil
}

// save must be called before the handler goes on with a new step, a wait or a checkpoint. It
// reports whether the handler has received any failures.
func (f *finalFailures) save(job *Job, tx *jobTransaction) (hasFailures bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, failure := range f.recent {
		if f.handled == nil {
			f.handled = map[string]error{}
		}
		if f.handled[failure.name] = failure.err; f.saveErr == nil {
			f.saveErr = failure.save(job, tx)
		}
	}
	f.recent = nil
	return f.handled != nil, f.saveErr
}

func (f finalFailure) save(job *Job, tx *jobTransaction) (err error) {
	if f.unsaved != nil {
		value, _ := json.Marshal(f.unsaved)
		err = job.store.saveStep(tx, failurePrefix+f.name, value)
	}
	if err == nil {
		savedFlag(f.err).Store(true)
	}
	// If the step's own SQL error has aborted the transaction, report that error.
	if errtext.SQLState(err) == inFailedTransaction {
		err, _ = restoreOriginals(f.err)
	}
	return err
}

// goOn saves the failures that the handler has received, before it starts a new step or a wait.
func (j *Job) goOn(tx *jobTransaction) error {
	if hasFailures, err := j.usedNames().failures.save(j, tx); !hasFailures || err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.errIfStopped() // the run may have been aborted in the meantime
}
