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

// usedNames has the names under which the server stores the steps and waits of a run.
//
// Each run of a job must come to the same names, although it skips the functions of finished steps.
// So what such a function does has the name of its step before its own: "round 1/vote". The
// context of the function has its place, under the key of these names.
type usedNames struct {
	steps, waits sync.Map     // those that have given this run a result
	runningSteps atomic.Int32 // functions of steps

	storedSteps map[string]json.RawMessage // step results from earlier runs
	parseOnce   sync.Once                  // fills stored
}

// stepScope says inside of which steps something runs. It is empty for the handler itself.
type stepScope struct {
	prefix string // of the names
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

// qualifyName returns the name for a step or wait that is called with this context. With a context from
// outside of its step, a later run could take it for one that a skipped step has finished.
func (n *usedNames) qualifyName(ctx context.Context, name string) (string, error) {
	scope, _ := ctx.Value(n).(stepScope)
	if n.runningSteps.Load() > scope.depth && callerStepDepth() > scope.depth {
		return "", errOuterContext
	}
	return scope.prefix + name, nil
}

// inStep calls do with the context for the function of a step.
func (n *usedNames) inStep(ctx context.Context, step string, do func(context.Context)) {
	n.runningSteps.Add(1)
	defer n.runningSteps.Add(-1)
	outer, _ := ctx.Value(n).(stepScope)
	do(context.WithValue(ctx, n, stepScope{step + "/", outer.depth + 1}))
}

// callerStepDepth counts the calls of inStep that this goroutine has made for its job. Nothing else
// tells a step with the wrong context from one that runs in parallel. It serves only to refuse that
// mistake: names never depend on it.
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

// checkWait returns an error if a step runs, and the context of a wait belongs to no step.
func (n *usedNames) checkWait(ctx context.Context) error {
	if n.runningSteps.Load() > 0 && ctx.Value(n) == nil {
		return errWaitDuringStep
	}
	return nil
}

// nextWaitName numbers the waits of a name, so that each one gets another signal: "vote", "vote#2".
func (n *usedNames) nextWaitName(name string) string {
	for wait, number := name, 2; ; number++ {
		if _, used := n.waits.Load(wait); !used {
			return wait
		}
		wait = fmt.Sprint(name, "#", number)
	}
}

// withUniqueStepName returns the result of a step, which gets its full name. It is an error if this run has
// had a result under that name. The second step would get that result, and never do its work.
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
