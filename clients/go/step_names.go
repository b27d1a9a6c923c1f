package jobq

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
)

// The server allows 256 bytes, of which the prefixes of a failed child call take 26.
const maxStepNameBytes = 230

// usedNames tracks the step and wait names used during one run of a job.
//
// Every run must generate the same names, even though later runs skip completed steps. Nested steps
// and waits are therefore prefixed with the enclosing step's name, as in "round 1/vote".
type usedNames struct {
	steps    sync.Map // names of child calls, and of steps that are running or have succeeded
	attempts sync.Map // maps the name of a step with MaxAttempts to its *stepAttempts
	failures finalFailures

	checkpoints atomic.Int64 // how many this run has saved

	checkpointUses map[string]*checkpointUse // by name; protected by the job's checkpointMu

	// Only the job's open wait uses these fields.
	checkpointsAt map[string]int64 // the value of checkpoints when each name last returned
	waits         map[string]bool  // names that have already returned a result in this run
	waitCounts    map[string]int   // how often each name has been repeated
}

var errOuterContext = errors.New("jobq: a call inside a step used a context from outside the " +
	"step: use the context passed to the step function")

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
func (j *Job) qualifyName(ctx context.Context, name string) (string, error) {
	scope := j.scope(ctx)
	depth := scope.stepDepth()
	if int(j.stepCount.Load()) > depth {
		if callerDepth, _ := inspectStack(); callerDepth > depth {
			return "", errOuterContext
		}
	}
	if depth > 0 {
		name = scope.name + "/" + name
	}
	return name, nil
}

// inspectStack counts the current job's running steps on this goroutine's stack, and reports
// whether we called the job's handler or middleware on this goroutine. This is the only way to tell
// sequential calls from parallel ones. It is used only to detect mistakes, and never affects names.
func inspectStack() (stepDepth int, onHandlerGoroutine bool) {
	callers := make([]uintptr, 1000)
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)])
	for more := true; more; {
		var frame runtime.Frame
		switch frame, more = frames.Next(); {
		case strings.HasSuffix(frame.Function, ".(*lifecycle).track"):
			stepDepth++
		case strings.HasSuffix(frame.Function, ".(*lifecycle).callHandler"):
			onHandlerGoroutine = true // even if middleware has started this goroutine
		case strings.HasSuffix(frame.Function, ".(*Job).invoke"):
			return stepDepth, true
		}
	}
	return stepDepth, onHandlerGoroutine
}

// nextWaitName numbers repeated waits with the same name ("vote", "vote#2" and so on), so that each
// one consumes a different signal.
func (n *usedNames) nextWaitName(name string) string {
	if n.waits == nil {
		n.waits, n.waitCounts = map[string]bool{}, map[string]int{}
		n.checkpointsAt = map[string]int64{}
	}
	for ; ; n.waitCounts[name]++ {
		wait := name
		if repeats := n.waitCounts[name]; repeats > 0 {
			wait = fmt.Sprint(name, "#", repeats+1)
		}
		if !n.waits[wait] {
			return wait
		}
	}
}

// recordWait records that a wait has returned. wait is its result from nextWaitName.
func (n *usedNames) recordWait(name, wait string) {
	n.waits[wait], n.checkpointsAt[name] = true, n.checkpoints.Load()
}

// checkWaitName rejects a name that was used before a checkpoint. A replay would resume from that
// checkpoint but number its waits from the start, and so receive the first signals again.
func (j *Job) checkWaitName(used *usedNames, name string, signals []string) error {
	if before, isUsed := used.checkpointsAt[name]; !isUsed || before == used.checkpoints.Load() {
		return nil
	}
	return j.failFatally(fmt.Errorf("jobq: wait name %q is used again after a checkpoint, so a "+
		"replay would receive the earlier signals again: put the cursor in the name, as in "+
		"job.SuspendAny(ctx, fmt.Sprint(%q, cursor), %#v, timeout, &value)",
		name, name[strings.LastIndexByte(name, '/')+1:]+" ", signals))
}

// useName takes a qualified name for a step or child call. It is a fatal mistake to use a name
// twice, because the second step would get the first one's saved result instead of running.
func (j *Job) useName(used *usedNames, name string) error {
	if name == "" || strings.HasPrefix(name, "jobq.") || len(name) > maxStepNameBytes {
		return j.failFatally(fmt.Errorf("jobq: invalid step name %q: it must have 1 to %d bytes, "+
			`including the names of enclosing steps, and must not start with "jobq."`,
			name, maxStepNameBytes))
	}
	if _, isDuplicate := used.steps.LoadOrStore(name, true); isDuplicate {
		return j.failFatally(fmt.Errorf("jobq: step name %q is used twice: step names must be "+
			"unique, so in a loop, include the index", name))
	}
	return nil
}
