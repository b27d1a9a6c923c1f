package jobq_test

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// compiledPackage returns the library's types, as the compiler exports them.
func compiledPackage() *types.Package {
	lookup := func(path string) (io.ReadCloser, error) {
		file := must(exec.Command("go", "list", "-export", "-f", "{{.Export}}", path).Output())
		return os.Open(strings.TrimSpace(string(file)))
	}
	return must(importer.ForCompiler(token.NewFileSet(), "gc", lookup).Import("jobq"))
}

// This test type-checks every exported option in every call that takes options.
func TestOptionsCompileOnlyWhereSupported(t *testing.T) {
	const (
		job      = "Cost ExpiresIn GroupKey Headers MaxAttempts OnConflict Priority Timeout "
		child    = job + "Delay GroupLease RunAt UniqueFor UniqueKey "
		enqueue  = child + "After AfterDead Batch MaxDelay "
		many     = enqueue + "Costs GroupKeys UniqueKeys"
		schedule = job + "Jitter Missed Overlap ScheduleName Timezone"
		queue    = `Backoff BackoffBase BackoffCap Concurrency DeadLetterQueue GroupConcurrency
			GroupLease KeepCompleted KeepDead Lease MaxAttempts MaxPayloadBytes OnConflict OnCrash
			Events OnDead OnRetry RateBurst RateInterval RateLimit Reset Setting Timeout`
		worker = `AroundJob EndsBySQL Groups HeartbeatInterval Log MaxJobs MaxMemory Name Poll
			Prefetch SessionLiveness StopAfter StuckAfter UntilEmpty Version`
	)
	pkg := compiledPackage()
	optionTypes := map[string]string{}
	for _, name := range pkg.Scope().Names() {
		f, ok := pkg.Scope().Lookup(name).(*types.Func)
		if ok && f.Exported() && strings.HasSuffix(f.Signature().String(), "Option") {
			result := f.Signature().Results().At(0).Type()
			optionTypes[name] = types.TypeString(result, types.RelativeTo(pkg))
		}
	}
	for call, supported := range map[string]string{
		`Define[int]("", "", %s)`:                                enqueue,
		`Definition[int]{}.Enqueue(nil, nil, 0, %s)`:             enqueue,
		`Definition[int]{}.OpenBatch(nil, nil, 0, %s)`:           enqueue,
		`Definition[int]{}.EnqueueMany(nil, nil, nil, %s)`:       many,
		`Definition[int]{}.Schedule(nil, nil, "", 0, %s)`:        schedule,
		`Run[int](nil, nil, "", Definition[int]{}, 0, %s)`:       child,
		`RunMany[int](nil, nil, "", Definition[int]{}, nil, %s)`: child,

		`Signal(nil, nil, 0, "", nil, %s)`: "UniqueKey",
		`CreateQueue(nil, nil, "", %s)`:    queue,
		`PurgeQueue(nil, nil, "", %s)`:     "Limit States",
		`RetryDeadJobs(nil, nil, "", %s)`:  "ErrorKind JobIDs KeepSteps Limit",
		`NewWorker("", nil, %s)`:           worker,

		`Step[int](nil, nil, "", nil, %s)`:   "MaxAttempts",
		`new(Job).ContinueAsNew(nil, 0, %s)`: "Delay",

		`Perform(nil, nil, Definition[int]{}, 0, %s)`: "InitialCheckpoint LastCheckpoint",
	} {
		for name, optionType := range optionTypes {
			source := fmt.Sprintf(call, optionType+"(nil)")
			_, err := types.Eval(token.NewFileSet(), pkg, token.NoPos, source)
			want := slices.Contains(strings.Fields(supported), name)
			equal(t, fmt.Sprintf(call, name)+" compiles", err == nil, want)
		}
		for name := range strings.FieldsSeq(supported) {
			equal(t, name+" is an option", optionTypes[name] != "", true)
		}
	}
}
