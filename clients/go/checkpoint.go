package jobq

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"jobq/internal/pgjson"
)

// checkpointStep is the step under which the server stores a job's checkpoint.
const checkpointStep = "jobq.checkpoint"

// SaveCheckpoint stores a JSON value that later runs of the job can read with [Checkpoint], such as
// a cursor. Each call replaces the previous value, and returns once the new one is stored.
//
// The first checkpoint counts as a completed step, so it resets the job's attempts. Later ones do
// not. In a transactional handler, the checkpoint commits or rolls back with the transaction. You
// can still save one after the handler was aborted, even though ctx is cancelled.
//
// If the job has been cancelled, it saves the value and then returns an error, so that a loop
// stops.
//
// It returns an error if the value is too large or would lose data as described for
// [Definition.Enqueue], and [ErrLost] if the lease was lost. It also fails after a step's error that
// is not a [StepFailed], so that the job cannot move past that step. The previous checkpoint then
// remains.
func (j *Job) SaveCheckpoint(ctx context.Context, value any) error {
	text, err := pgjson.EncodeRoundTrip("value", value)
	if err != nil {
		return fmt.Errorf("jobq: the checkpoint is not JSON-serializable: %w", err)
	}
	return j.guard(j.saveCheckpoint(ctx, func(context.Context) error {
		tx := j.tx.Load()
		if _, err := j.usedNames().failures.save(j, tx); err != nil {
			return err
		}
		// Serialize concurrent calls so that the cached value matches the one on the server.
		j.checkpointMu.Lock()
		defer j.checkpointMu.Unlock()
		isCancelled, err := j.store.saveCheckpoint(tx, text)
		if err != nil {
			return err
		}
		j.checkpoint.Store(&text)
		used := j.usedNames()
		if used.checkpoints.Add(1); used.readers != nil && !used.checkpointMoved {
			earlier, _ := j.store.findStep(checkpointStep)
			used.checkpointMoved = !bytes.Equal(pgjson.AsStored(earlier), pgjson.AsStored(text))
		}
		if isCancelled {
			return j.interruptIfAborted(ctx, abortErrors[AbortCancelled])
		}
		return nil
	}))
}

// Checkpoint returns the latest value that [Job.SaveCheckpoint] has stored in this run or an
// earlier one, without querying the database. If there is none, it returns the zero value and
// false. It returns an error if the stored JSON does not fit T.
func Checkpoint[T any](job *Job) (value T, found bool, err error) {
	text, found := job.store.findStep(checkpointStep)
	if saved := job.checkpoint.Load(); saved != nil {
		text, found = pgjson.AsStored(*saved), true
	} else {
		job.recordCheckpointReader()
	}
	if !found {
		return value, false, nil
	}
	if err = decodeValue("value", text, &value); err != nil {
		err = fmt.Errorf("jobq: cannot decode the checkpoint: %w", err)
	}
	return value, true, err
}

func (j *Job) recordCheckpointReader() {
	readers, used := j.callingSteps(), j.usedNames()
	j.checkpointMu.Lock()
	defer j.checkpointMu.Unlock()
	for _, reader := range readers {
		if !slices.Contains(used.readers, reader) {
			used.readers = append(used.readers, reader)
		}
	}
}

// checkWaitReplay rejects the replay of a finished wait by code that has resumed from a checkpoint
// and moved on. That code probably means a new wait, and must not get the old one's signal. A step
// that doesn't enclose the wait may read the checkpoint, because replays skip that step.
func (j *Job) checkWaitReplay(ctx context.Context, wait string) error {
	if !j.hasMovedOn(ctx) {
		return nil
	}
	return j.refuseReplay(wait)
}

func (j *Job) hasMovedOn(ctx context.Context) bool {
	used := j.usedNames()
	j.checkpointMu.Lock()
	defer j.checkpointMu.Unlock()
	scope := j.scope(ctx)
	enclosesWait := func(reader *stepScope) bool { return reader == nil || scope.isInside(reader) }
	return used.checkpointMoved && slices.ContainsFunc(used.readers, enclosesWait)
}

func (j *Job) refuseReplay(wait string) error {
	return j.failFatally(fmt.Errorf("jobq: wait %q already finished in an earlier run, and the "+
		"checkpoint has changed since. If this is a new wait, start each round of the loop with "+
		"it, put the cursor in its name and in the steps' names, and name its signal with "+
		"SuspendAny. If it follows a loop that saves checkpoints, put that loop inside a step",
		wait))
}
