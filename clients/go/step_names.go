package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
)

// usedNames tracks the step and wait names used during one run of a job.
//
// Every run must generate the same names, even though later runs skip completed steps. Nested steps
// and waits are therefore prefixed with the enclosing step's name, as in "round 1/vote". The prefix
// is carried in a stepScope in the step's context, with the *usedNames as the key.
type usedNames struct {
	steps, waits sync.Map     // names that have already returned a result in this run
	runningSteps atomic.Int32 // number of step functions currently running

	storedSteps map[string]json.RawMessage // step results from earlier runs
	parseOnce   sync.Once                  // initializes storedSteps
}

// stepScope identifies the steps that enclose a call. The zero value is the handler's top level.
type stepScope struct {
	prefix string // prepended to nested step and wait names
	depth  int32
}

var (
	errWaitDuringStep = errors.New("jobq: a job cannot wait while a step is running " +
		"concurrently: use the context passed to the step function, or wait after the step has " +
		"finished")
	errOuterContext = errors.New("jobq: a call inside a step used a context from outside the " +
		"step: use the context passed to the step function")
)

func (j *Job) usedNames() *usedNames {
	names := j.names.Load()
	for ; names == nil; names = j.names.Load() {
		j.names.CompareAndSwap(nil, &usedNames{})
	}
	return names
}

// qualifyName prefixes a step or wait name with the enclosing steps recorded in ctx. It fails if
// the caller is inside a step but passed an outer context. The name would then lack its prefix, so
// a later run that skips the step could give the stored result to a different call.
func (n *usedNames) qualifyName(ctx context.Context, name string) (string, error) {
	scope, _ := ctx.Value(n).(stepScope)
	if n.runningSteps.Load() > scope.depth && callerStepDepth() > scope.depth {
		return "", errOuterContext
	}
	return scope.prefix + name, nil
}

// inStep calls do with a context scoped to the given step.
func (n *usedNames) inStep(ctx context.Context, step string, do func(context.Context)) {
	n.runningSteps.Add(1)
	defer n.runningSteps.Add(-1)
	outer, _ := ctx.Value(n).(stepScope)
	do(context.WithValue(ctx, n, stepScope{step + "/", outer.depth + 1}))
}

// callerStepDepth counts the current job's inStep frames on this goroutine's stack. This is the
// only way to distinguish a nested step that was given the wrong context from a step running in
// parallel. It is used only to detect that mistake, and never affects step names.
func callerStepDepth() (depth int32) {
	callers := make([]uintptr, 1000)
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)])
	for {
		frame, more := frames.Next()
		if strings.HasSuffix(frame.Function, ".(*usedNames).inStep") {
			depth++
		}
		if !more || strings.HasSuffix(frame.Function, ".(*jobRunner).callHandler") {
			return depth
		}
	}
}

// checkWait rejects a top-level wait while a step is still running.
func (n *usedNames) checkWait(ctx context.Context) error {
	if n.runningSteps.Load() > 0 && ctx.Value(n) == nil {
		return errWaitDuringStep
	}
	return nil
}

// nextWaitName numbers repeated waits with the same name ("vote", "vote#2" and so on), so that each
// one consumes a different signal.
func (n *usedNames) nextWaitName(name string) string {
	for wait, number := name, 2; ; number++ {
		if _, used := n.waits.Load(wait); !used {
			return wait
		}
		wait = fmt.Sprint(name, "#", number)
	}
}

// withUniqueStepName calls step with the fully qualified name. It returns an error if that name has
// already produced a result in this run, because a duplicate step would reuse the first one's
// result instead of running.
func withUniqueStepName[T any](ctx context.Context, job *Job, name string,
	step func(name string) (T, error)) (result T, err error) {
	used := job.usedNames()
	if name, err = used.qualifyName(ctx, name); err != nil {
		return result, err
	}
	_, duplicate := used.steps.Load(name)
	if !duplicate {
		if result, err = step(name); err == nil {
			_, duplicate = used.steps.LoadOrStore(name, true)
		}
	}
	if duplicate {
		err = fmt.Errorf("jobq: step name %q is used twice: step names must be unique, so in a "+
			"loop, include the index",
			name)
	}
	return result, err
}
