package jobq

// This file tracks the steps and the wait that a run has in progress, and decides which may start.

import (
	"context"
	"errors"
	"slices"
	"time"
)

// waitDelay is how long a wait holds off if another goroutine may be about to fail the handler or
// to start a second wait. A suspension would hide either error.
const waitDelay = 50 * time.Millisecond

var errConcurrentWaits = errors.New(
	"jobq: a job can only wait for one thing at a time: give Suspend a timeout, use SuspendAny, " +
		"or Start each child job and then get their results one by one")

// stepScope identifies whose code is running: a step's, or with a depth of 0, that of middleware.
// It is stored in the context, with the *lifecycle as the key. The handler's own code has none.
type stepScope struct {
	name        string
	parent      *stepScope
	depth       int  // the number of enclosing steps, including this one
	interrupted bool // see interruptCaller; also set once the step has finished

	hasNestedCalls bool       // if so, only a replay can retry it without repeating them
	hasOwnAttempts bool       // the step has MaxAttempts; set before its function is called
	isHeld         bool       // it is or encloses a step that is in stopBeforeStep
	retryPlan      *retryPlan // see wouldRetry
}

type openWait struct {
	caller     *stepScope
	isSent     bool // the job may already be suspended, so new steps must await the response
	needsDelay bool // see waitDelay
}

// awaitedSteps describes the steps that keep a run from failing or suspending.
type awaitedSteps struct {
	names  []string
	since  time.Time
	logged bool
}

// maySuspend reports whether the server may have suspended the job without our knowing yet.
func (l *lifecycle) maySuspend() bool { return l.openWait != nil && l.openWait.isSent }

// Scopes, whose methods do not need mu

func (l *lifecycle) scope(ctx context.Context) *stepScope {
	scope, _ := ctx.Value(l).(*stepScope)
	return scope
}

// outsideHandler returns the context for middleware.
func (l *lifecycle) outsideHandler(ctx context.Context) context.Context {
	return context.WithValue(ctx, l, &stepScope{})
}

// insideHandler undoes outsideHandler. If middleware has wrapped the handler in a step, it stays
// part of that step.
func (l *lifecycle) insideHandler(ctx context.Context) context.Context {
	if l.scope(ctx).stepDepth() > 0 {
		return ctx
	}
	return context.WithValue(ctx, l, nil)
}

func (s *stepScope) stepDepth() int {
	if s == nil {
		return 0
	}
	return s.depth
}

func (s *stepScope) isInside(step *stepScope) bool {
	return s != nil && (s == step || s.parent.isInside(step))
}

// Steps and waits

// checkCanStart returns an error if code in this scope may not start a step or a wait. Once a call
// has failed, only a running step that is unaffected may go on, and not with a wait.
func (l *lifecycle) checkCanStart(scope *stepScope, isWait bool) error {
	if err := l.errIfStopped(); err != nil {
		return err
	}
	if l.state != runFailing && len(l.failedCalls) == 0 ||
		!isWait && scope != nil && !scope.interrupted && !l.enclosesFailedCall(scope) {
		return nil
	}
	return l.refuse(scope)
}

// refuse fails the attempt, and returns the error that unwinds the caller.
func (l *lifecycle) refuse(scope *stepScope) error {
	if l.state == runActive {
		l.enter(runFailing)
	}
	l.interruptCaller(scope)
	return errHandlerFailed
}

// interruptCaller records that a call has failed because the run is stopping. The code around it
// must not react with steps of its own, such as a refund, or return as if the work had been done.
func (l *lifecycle) interruptCaller(scope *stepScope) {
	l.handlerInterrupted = true
	l.hadFailure.Store(true)
	for ; scope != nil; scope = scope.parent {
		scope.interrupted = true
	}
}

// interruptIfAborted passes on the error from a step or wait.
func (l *lifecycle) interruptIfAborted(ctx context.Context, err error) error {
	if err != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.isAborted() {
			l.interruptCaller(l.scope(ctx))
		}
	}
	return err
}

// step runs a step, including the saving of its result. Unless its error is final, the attempt
// fails even if the error is ignored. The only way around that is to retry the same step at once.
func (l *lifecycle) step(ctx context.Context, name string, work func(context.Context) error) error {
	isRetryOf := func(call failedCall) bool {
		return call.step != nil && call.step.name == name && !call.step.hasNestedCalls
	}
	check := func() error {
		caller := l.scope(ctx)
		if caller != nil {
			caller.hasNestedCalls = true
		}
		if l.state == runActive && l.forgetFailedCalls(isRetryOf) {
			return l.errIfStopped()
		}
		return l.checkCanStart(caller, false)
	}
	return l.interruptIfAborted(ctx, l.track(ctx, name, check, func(ctx context.Context) error {
		err := work(ctx)
		if err != nil {
			l.onStepError(ctx, err)
		}
		return err
	}))
}

// stopBeforeStep aborts the run instead of starting the current step, and returns the step's error.
// It first waits until the other steps have finished or are blocked too, so that none is cut short.
// That includes the steps of its siblings, the jobs that share its call to a bulk handler.
func (l *lifecycle) stopBeforeStep(ctx context.Context, siblings []*lifecycle) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for step := l.scope(ctx); step != nil; step = step.parent {
		step.isHeld = true
	}
	l.notify()
	jobs := append([]*lifecycle{l}, siblings...)
	for l.errIfStopped() == nil {
		i := slices.IndexFunc(jobs, (*lifecycle).hasBusyStep)
		if i < 0 {
			l.abort(AbortStop)
			break
		}
		jobs[i].nextChange(l.ctx.Done())
	}
	return l.errIfStopped()
}

// hasBusyStep reports whether a step is running, and not blocked by a handover. The caller must
// hold mu.
func (l *lifecycle) hasBusyStep() bool {
	return slices.ContainsFunc(l.runningSteps, func(step *stepScope) bool {
		// An open wait is blocked until the held step finishes, and so are the steps around it.
		return !step.isHeld && (l.openWait == nil || !l.openWait.caller.isInside(step))
	})
}

// saveCheckpoint saves a checkpoint. Unlike starting a step, that is allowed until the run is over,
// unless it could move past a failed step.
func (l *lifecycle) saveCheckpoint(ctx context.Context, save func(context.Context) error) error {
	check := func() error {
		if len(l.failedCalls) > 0 {
			return l.checkCanStart(l.scope(ctx), false)
		}
		return l.errIfOver()
	}
	return l.track(ctx, "checkpoint", check, save)
}

// track runs work as a running step, unless check returns an error. inspectStack relies on this
// method's name.
func (l *lifecycle) track(
	ctx context.Context, name string, check func() error, work func(context.Context) error,
) (err error) {
	parent := l.scope(ctx)
	scope := &stepScope{name: name, parent: parent, depth: parent.stepDepth() + 1}
	l.mu.Lock()
	for l.maySuspend() {
		l.nextChange(nil)
	}
	if err = check(); err != nil {
		l.mu.Unlock()
		return err
	}
	l.runningSteps = append(l.runningSteps, scope)
	l.stepCount.Add(1)
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		i := slices.Index(l.runningSteps, scope)
		scope.interrupted, l.runningSteps = true, slices.Delete(l.runningSteps, i, i+1)
		l.stepCount.Add(-1)
		if err != nil && l.openWait != nil {
			l.openWait.needsDelay = true
		}
		l.notify()
	}()
	return work(context.WithValue(ctx, l, scope))
}

// wait runs a call that may suspend the job. find reports whether an earlier run has its result. If
// not, we call send as soon as no other step is running.
func (l *lifecycle) wait(ctx context.Context, find func() (bool, error), send func() error) error {
	err := l.runWait(ctx, find, send)
	if err != nil {
		l.onWaitError(ctx, err)
	}
	return l.interruptIfAborted(ctx, err)
}

func (l *lifecycle) runWait(ctx context.Context, find func() (bool, error), send func() error) error {
	w, err := l.startWait(ctx)
	if err != nil {
		return err
	}
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.openWait = nil
		l.notify()
	}()
	if found, err := find(); found || err != nil {
		return err
	}
	if err := l.prepareToSend(ctx, w); err != nil {
		return err
	}
	return send()
}

func (l *lifecycle) startWait(ctx context.Context) (*openWait, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.checkCanStart(l.scope(ctx), true); err != nil {
		return nil, err
	}
	if l.openWait != nil {
		// The first wait would suspend the job, and nothing would wake it for this one.
		l.notify()
		return nil, l.failFatally(errConcurrentWaits)
	}
	for step := l.scope(ctx); step != nil; step = step.parent {
		step.hasNestedCalls = true
	}
	l.openWait = &openWait{caller: l.scope(ctx)}
	l.notify()
	return l.openWait, nil
}

// prepareToSend waits for the other steps, and then keeps new ones from starting.
func (l *lifecycle) prepareToSend(ctx context.Context, w *openWait) error {
	_, onHandlerGoroutine := inspectStack()
	l.mu.Lock()
	defer l.mu.Unlock()
	scope := l.scope(ctx)
	w.needsDelay = w.needsDelay || !onHandlerGoroutine // as in a select over two waits
	for l.waitForSteps(runActive, scope, ctx); w.needsDelay; l.waitForSteps(runActive, scope, ctx) {
		w.needsDelay = false
		delay, cancel := context.WithTimeout(ctx, waitDelay)
		for l.state == runActive && l.fatalError() == nil && delay.Err() == nil {
			l.nextChange(delay.Done())
		}
		cancel()
	}
	if err := l.checkCanStart(scope, true); err != nil {
		return err
	}
	err := ctx.Err()
	w.isSent = err == nil
	return err
}

// waitForSteps waits until the only running steps are those that enclose scope. It gives up if the
// run leaves this state or is aborted, or if limit is done. The caller must hold mu.
func (l *lifecycle) waitForSteps(state runState, scope *stepScope, limit context.Context) {
	awaited := &awaitedSteps{since: time.Now()}
	for l.state == state && !l.isAborted() && limit.Err() == nil {
		awaited.names = nil
		for _, step := range l.runningSteps {
			if !scope.isInside(step) {
				awaited.names = append(awaited.names, step.name)
			}
		}
		if len(awaited.names) == 0 {
			break
		}
		l.awaitedSteps = awaited
		l.nextChange(limit.Done())
	}
	if l.awaitedSteps == awaited {
		l.awaitedSteps = nil
	}
}
