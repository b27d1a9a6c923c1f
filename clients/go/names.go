package jobq

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
)

// runNames has the names under which the server stores the steps and waits of a run.
//
// Each run of a job must come to the same names, although it skips the functions of finished steps.
// So what such a function does has the name of its step before its own: "round 1/vote". The
// context of the function has that name, under the key of these names.
type runNames struct {
	steps, waits sync.Map     // those that have given this run a result
	running      atomic.Int32 // functions of steps
}

var errWaitBesideStep = errors.New("jobq: a job cannot wait beside a step that runs: " +
	"pass the context that the function of the step gets, or wait after the step")

func (j *Job) used() *runNames {
	names := j.names.Load()
	for ; names == nil; names = j.names.Load() {
		j.names.CompareAndSwap(nil, &runNames{})
	}
	return names
}

// full returns the name for a step or wait that is called with this context.
func (n *runNames) full(ctx context.Context, name string) string {
	if step, inside := ctx.Value(n).(string); inside {
		return step + "/" + name
	}
	return name
}

// enter returns the context for the function of a step, which runs until it calls leave.
func (n *runNames) enter(ctx context.Context, step string) (inside context.Context, leave func()) {
	n.running.Add(1)
	return context.WithValue(ctx, n, step), func() { n.running.Add(-1) }
}

// checkWait returns an error if a step runs, and the context of a wait belongs to no step.
func (n *runNames) checkWait(ctx context.Context) error {
	if n.running.Load() > 0 && ctx.Value(n) == nil {
		return errWaitBesideStep
	}
	return nil
}

// nextWait numbers the waits of a name, so that each one gets another signal: "vote", "vote#2".
func (n *runNames) nextWait(ctx context.Context, name string) string {
	name = n.full(ctx, name)
	for wait, number := name, 2; ; number++ {
		if _, answered := n.waits.Load(wait); !answered {
			return wait
		}
		wait = fmt.Sprint(name, "#", number)
	}
}

// onceByName returns the result of a step, which gets its full name. It is an error if this run has
// had a result under that name. The second step would get that result, and never do its work.
func onceByName[T any](ctx context.Context, job *Job, name string,
	step func(name string) (T, error)) (result T, err error) {
	used := job.used()
	name = used.full(ctx, name)
	_, twice := used.steps.Load(name)
	if !twice {
		if result, err = step(name); err == nil {
			_, twice = used.steps.LoadOrStore(name, true)
		}
	}
	if twice {
		err = fmt.Errorf("jobq: the step %q is used twice: in a loop, put a number into its name", name)
	}
	return result, err
}
