package jobq

// This file tracks a run's failed calls and fatal errors, and chooses the error to report.

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// failedCall is a step or wait whose error is not final, and therefore fails the attempt.
type failedCall struct {
	step   *stepScope // nil for a wait
	caller *stepScope
	err    error
}

// hint explains why a job is retried although its handler ignored the error.
func (c failedCall) hint() string {
	if c.step == nil {
		return "An error from a wait fails the attempt even if it is ignored."
	}
	return fmt.Sprintf("Step %q is retried even though the handler tried to go on, because a "+
		"handler can only act on a step's final failure. To give up at once, return Discard from "+
		"the step, or handle the error inside the step.", c.step.name)
}

// fatalError returns the error from failFatally, or nil. It does not need mu.
func (l *lifecycle) fatalError() error {
	if err := l.fatalErr.Load(); err != nil {
		return *err
	}
	return nil
}

// failFatally marks the job dead for a mistake in its code, whatever the handler returns. It does
// not need mu.
func (l *lifecycle) failFatally(err error) error {
	l.fatalErr.CompareAndSwap(nil, &err)
	return l.fatalError()
}

// checkResult returns an error if the current step or handler may have returned an incomplete
// result.
func (l *lifecycle) checkResult(ctx context.Context) error {
	if !l.hadFailure.Load() {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	scope, isInterrupted := l.scope(ctx), l.handlerInterrupted
	if scope != nil {
		isInterrupted = scope.interrupted
	}
	if l.enclosesFailedCall(scope) {
		return l.refuse(scope)
	} else if isInterrupted {
		return l.checkCanStart(scope, false)
	}
	return nil
}

// errorToReport returns the error to report for a handler that has returned this one.
func (l *lifecycle) errorToReport(returned error) error {
	if err := l.fatalError(); err != nil {
		return err
	}
	l.failedStep = l.stepThatReturned(returned)
	// A handler that was kept from going on, perhaps from undoing its work, must run again.
	hasFinal, hasRefusal := anyLeaf(returned, isFinalFailure), anyLeaf(returned, isRefusal)
	if len(l.failedCalls) > 0 && (l.handlerInterrupted || anyLeaf(returned, isSavedFailure)) {
		requested, _ := asOutcome(returned)
		for _, call := range l.failedCalls {
			own, _ := asOutcome(call.err)
			if wraps(returned, call.err) && requested == own && !hasFinal && !hasRefusal {
				return returned // the handler has only added context
			}
		}
		l.errorHint, l.failedStep = l.failedCalls[0].hint(), l.stepThatReturned(l.failedCalls[0].err)
		return l.failedCalls[0].err
	}
	if err := l.errIfStopped(); err != nil && hasFinal && (hasRefusal || l.handlerInterrupted) {
		return err
	}
	if hint := notRetriedHint(returned); hint != "" {
		l.errorHint = hint
		l.failedFinally.Store(true)
	}
	return l.originalError(returned)
}

// stepThatReturned returns the name of the step whose unsaved failure err contains, or "".
func (l *lifecycle) stepThatReturned(err error) string {
	for _, call := range l.failedCalls {
		if call.step != nil && wraps(err, call.err) {
			return call.step.name
		}
	}
	if failed, ok := errors.AsType[*StepFailed](err); ok && !failed.isSaved.Load() {
		return failed.qualifiedName
	}
	return ""
}

// originalError undoes the replacement of an error by StepFailed, now that nothing can act on it.
// It does not need mu.
func (l *lifecycle) originalError(returned error) error {
	original, isFinal := restoreOriginals(returned)
	if isFinal {
		l.failedFinally.Store(true)
	}
	return original
}

// checkRethrow fails the attempt if the current step returns a failure that it has not finished
// undoing.
func (l *lifecycle) checkRethrow(ctx context.Context, err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if scope := l.scope(ctx); anyLeaf(err, isSavedFailure) && l.enclosesFailedCall(scope) {
		return l.refuse(scope)
	}
	return nil
}

// isOwnError reports whether a step's error is its own, rather than its child jobs' failure or a
// result of the run stopping.
func (l *lifecycle) isOwnError(step *stepScope, err error) bool {
	return l.errIfStopped() == nil && !step.interrupted && !everyLeaf(err, is[*ChildFailed])
}

// isStepFailure reports whether the current step's error can be final, and whether the step could
// run again in this run.
func (l *lifecycle) isStepFailure(ctx context.Context, err error) (isFailure, mayRepeat bool) {
	requested, _ := asOutcome(err)
	if requested.kind == RunSnoozed || errors.Is(err, ErrLost) || anyLeaf(err, isRefusal) {
		return false, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.isOwnError(l.scope(ctx), err), !l.scope(ctx).hasNestedCalls
}

func (l *lifecycle) onStepError(ctx context.Context, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if step := l.scope(ctx); l.isOwnError(step, err) {
		// This error replaces those of nested calls.
		l.forgetFailedCalls(func(call failedCall) bool { return call.caller.isInside(step) })
		if !is[*StepFailed](err) {
			l.addFailedCall(failedCall{step, step.parent, err})
		}
	}
}

func (l *lifecycle) onWaitError(ctx context.Context, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	isWithdrawn := err == context.Canceled // by the handler, before the wait was sent
	if l.errIfStopped() == nil && !isRunEnded(err) && !isWithdrawn {
		l.addFailedCall(failedCall{nil, l.scope(ctx), err})
	}
}

func (l *lifecycle) addFailedCall(call failedCall) {
	l.failedCalls = append(l.failedCalls, call)
	l.hadFailure.Store(true)
}

// forgetFailedCalls reports whether any call has matched.
func (l *lifecycle) forgetFailedCalls(matches func(failedCall) bool) bool {
	before := len(l.failedCalls)
	l.failedCalls = slices.DeleteFunc(l.failedCalls, matches)
	return len(l.failedCalls) < before
}

// enclosesFailedCall reports whether a call in this scope has failed. The handler encloses all.
func (l *lifecycle) enclosesFailedCall(scope *stepScope) bool {
	return slices.ContainsFunc(l.failedCalls,
		func(call failedCall) bool { return scope == nil || call.caller.isInside(scope) })
}

// retryPlan says how a failed job is retried.
type retryPlan struct {
	delay        string // an interval, or "" for the queue's backoff
	noRetry      bool
	attemptsUsed int32 // the count that the backoff function received
}
