package jobq

import (
	"context"
	"encoding/json"
	"time"
)

// jobStore is where a job keeps its state: on the server, or in Perform's memory. Names are fully
// qualified, and values are JSON. The caller must not hold mu.
//
// tx is the transaction in which the current step began, or nil. A step that outlives it must not
// be saved in a later one.
type jobStore interface {
	// The find methods return what earlier runs have stored.
	findStep(name string) (result json.RawMessage, found bool)
	findWait(name string) (result waitResult, found bool, err error)
	// findChildren returns nil unless all of the children that were spawned in this step have
	// finished. Those in failed count as finished even if they have been retried.
	findChildren(step string, failed []failedChild) ([]Child, error)
	// hasStepCheckpoint reports whether an earlier run has saved a checkpoint inside a step.
	hasStepCheckpoint() bool
	// findDiscarded returns the ID of one of these dead children that was discarded, or "".
	findDiscarded(ids []int64) (string, error)

	// wouldRetry reports whether the job would be retried if this step error failed it now.
	wouldRetry(ctx context.Context, err error) bool
	// isStopping reports whether the job should leave its steps with MaxAttempts to another worker.
	isStopping() bool
	// siblings returns the jobs of a chunk, or nil outside a bulk handler.
	siblings() []*lifecycle
	// startStep records how often this run has started a step, including the start that is about
	// to happen. It returns startOK, startLast or startNone, unless it aborts the run.
	startStep(tx *jobTransaction, name string, starts, maxAttempts int) (status string, err error)
	saveStep(tx *jobTransaction, name string, value []byte) error
	saveCheckpoint(tx *jobTransaction, name string, value []byte) (isCancelled bool, err error)

	checkCanWait() error
	onConcurrentWaits()
	suspend(wait string, names []string, timeout time.Duration) (waitResult, error)
	// continueAsNew returns ErrSuspended on success. delay is a SQL interval, or "".
	continueAsNew(ctx context.Context, payload any, delay string) error

	startChildren(ctx context.Context, tx *jobTransaction, step string, jobs childJobs) error
	// awaitChildren returns the outcomes of children that have been started, or ErrSuspended if
	// they have not all finished. runChildren also starts them.
	awaitChildren(step, queue string) ([]Child, error)
	runChildren(ctx context.Context, step string, jobs childJobs) ([]Child, error)

	progress(value []byte)
	log(line []byte)
	setCost(cost int)
}

// waitResult is the result of waiting for a signal.
type waitResult struct {
	Status  string
	Payload json.RawMessage // the signal's name and payload
}

// The statuses of a wait that has no result.
const (
	statusCancelled = "cancelled"
	statusContinued = "continued"
	statusSuspended = "suspended"
	statusTimeout   = "timeout"
)

// childJobs describes the children of one call, whatever their payload type.
type childJobs struct {
	name, queue string
	count       int
	payload     func(i int) (json.RawMessage, error)
	validate    func() error // checks the options, as serialize does
	serialize   func(ctx context.Context, send func(jobs []byte) error) error
}
