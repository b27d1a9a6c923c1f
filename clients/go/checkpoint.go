package jobq

// A checkpoint belongs to the innermost running step, or else to the handler. It is stored as a
// step with a reserved name, which each save replaces.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"jobq/internal/pgjson"
)

const (
	checkpointStep       = "jobq.checkpoint"    // the name of the handler's checkpoint
	stepCheckpointPrefix = checkpointStep + ":" // followed by a step's qualified name
)

var errMixedCheckpoints = errors.New("jobq: each step has its own checkpoint, so a job cannot " +
	"use checkpoints both inside and outside steps, or read one in a step and save it in another. " +
	"Read and save it with the same step's context, and return the cursor from that step")

// SaveCheckpoint stores a JSON value that later runs of the job can read with [Checkpoint], such as
// a cursor. Each call replaces the previous value, and returns once the new one is stored.
//
// Each step has its own checkpoint, so inside a step, pass the step's context. A job that uses
// checkpoints both inside and outside steps is marked dead.
//
// A checkpoint's first save counts as a completed step, so it resets the job's attempts. Later
// saves do not. In a transactional handler, the checkpoint commits or rolls back with the
// transaction. You can still save one after the handler was aborted, even though ctx is cancelled.
//
// If the job has been cancelled, it saves the value and then returns an error, so that a loop
// stops.
//
// It returns an error if the value is too large or would lose data as described for
// [Definition.Enqueue], and [ErrLost] if the lease was lost. It also fails after a step's error that
// is not a [StepFailed], so that the job cannot move past that step. The previous checkpoint then
// remains.
func (j *Job) SaveCheckpoint(ctx context.Context, value any) error {
	text, err := encodeCheckpoint(value)
	if err != nil {
		return err
	}
	if _, err := j.qualifyName(ctx, ""); err != nil {
		return err
	}
	name := checkpointName(j.scope(ctx))
	return j.guard(j.saveCheckpoint(ctx, func(context.Context) error {
		tx, used := j.tx.Load(), j.usedNames()
		if _, err := used.failures.save(j, tx); err != nil {
			return err
		}
		// Serialize concurrent calls so that the cached value matches the one on the server.
		j.checkpointMu.Lock()
		defer j.checkpointMu.Unlock()
		use, err := j.useCheckpoint(name, checkpointSaved)
		if err != nil {
			return err
		}
		isCancelled, err := j.store.saveCheckpoint(tx, name, text)
		if err != nil {
			return err
		}
		j.onCheckpointSaved(name, text)
		if used.checkpoints.Add(1); use.hasResumed && !use.hasMovedOn {
			use.hasMovedOn = !bytes.Equal(pgjson.AsStored(use.initial), pgjson.AsStored(text))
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
//
// Each step has its own checkpoint, so inside a step, pass the step's context. A job that uses
// checkpoints both inside and outside steps is marked dead, but middleware can always read the
// handler's.
func Checkpoint[T any](ctx context.Context, job *Job) (value T, found bool, err error) {
	text, err := job.readCheckpoint(ctx)
	if err != nil {
		return value, false, err
	}
	return decodeCheckpoint[T](text)
}

func encodeCheckpoint(value any) ([]byte, error) {
	text, err := pgjson.EncodeRoundTrip("value", value)
	if err == nil {
		err = pgjson.CheckUntagged("value", text)
	}
	if err != nil {
		return nil, fmt.Errorf("jobq: the checkpoint is not JSON-serializable: %w", err)
	}
	return text, nil
}

func decodeCheckpoint[T any](text []byte) (value T, found bool, err error) {
	if text == nil {
		return value, false, nil
	}
	if err = decodeValue("value", pgjson.AsStored(text), &value); err != nil {
		err = fmt.Errorf("jobq: cannot decode the checkpoint: %w", err)
	}
	return value, true, err
}

func checkpointName(scope *stepScope) string {
	if scope.stepDepth() == 0 {
		return checkpointStep
	}
	return stepCheckpointPrefix + scope.name
}

func isStepCheckpoint(name string) bool { return strings.HasPrefix(name, stepCheckpointPrefix) }

// savedCheckpoints holds the JSON that a run has saved. It is immutable, so that a rollback can
// restore an earlier version.
type savedCheckpoints struct {
	byName map[string][]byte
	latest []byte
}

func (j *Job) saved() savedCheckpoints {
	return *cmp.Or(j.savedCheckpoints.Load(), &savedCheckpoints{})
}

// onCheckpointSaved must not be called concurrently.
func (j *Job) onCheckpointSaved(name string, text []byte) {
	byName := map[string][]byte{}
	maps.Copy(byName, j.saved().byName)
	byName[name] = text
	j.savedCheckpoints.Store(&savedCheckpoints{byName, text})
}

// checkpointAccess is a set of the ways in which a checkpoint has been used.
type checkpointAccess uint8

const (
	checkpointRead checkpointAccess = 1 << iota
	checkpointSaved
)

// checkpointUse describes a checkpoint that one call of the handler has read or saved.
type checkpointUse struct {
	access     checkpointAccess
	initial    []byte // its value before the first use, or nil
	hasResumed bool   // the initial value has been read
	hasMovedOn bool   // a different value has been saved since
}

// readCheckpoint returns the JSON of the caller's checkpoint, or nil if there is none.
func (j *Job) readCheckpoint(ctx context.Context) ([]byte, error) {
	if _, err := j.qualifyName(ctx, ""); err != nil {
		return nil, err
	}
	scope := j.scope(ctx)
	name := checkpointName(scope)
	if isMiddleware := scope != nil && scope.depth == 0; isMiddleware {
		return j.findCheckpoint(name), nil
	}
	j.checkpointMu.Lock()
	defer j.checkpointMu.Unlock()
	use, err := j.useCheckpoint(name, checkpointRead)
	if err != nil {
		return nil, err
	}
	if text, isSaved := j.saved().byName[name]; isSaved {
		return text, nil
	}
	use.hasResumed = true
	return use.initial, nil
}

// findCheckpoint returns the latest JSON that any run has saved under this name, or nil.
func (j *Job) findCheckpoint(name string) []byte {
	text, isSaved := j.saved().byName[name]
	if !isSaved {
		text, _ = j.store.findStep(name)
	}
	return text
}

// useCheckpoint records that the handler reads or saves a checkpoint. It is fatal for one of two
// nested steps to only read, and the other to only save, because that loop would always start over.
// The caller must hold checkpointMu.
func (j *Job) useCheckpoint(name string, access checkpointAccess) (*checkpointUse, error) {
	use, err := j.openCheckpoint(name)
	if err != nil || use.access&access != 0 {
		return use, err
	}
	use.access |= access
	for otherName, other := range j.usedNames().checkpointUses {
		areNested := strings.HasPrefix(name, otherName+"/") || strings.HasPrefix(otherName, name+"/")
		if areNested && use.access&other.access == 0 {
			return nil, j.failFatally(errMixedCheckpoints)
		}
	}
	return use, nil
}

// openCheckpoint returns a checkpoint's state. Mixing the handler's with those of steps is fatal.
func (j *Job) openCheckpoint(name string) (*checkpointUse, error) {
	used := j.usedNames()
	if use := used.checkpointUses[name]; use != nil {
		return use, nil
	}
	isFirst := used.checkpointUses == nil && !j.store.hasStepCheckpoint()
	if name == checkpointStep && !isFirst || used.checkpointUses[checkpointStep] != nil {
		return nil, j.failFatally(errMixedCheckpoints)
	}
	source := name
	if isFirst { // in 1.0.0-rc3, steps saved under the handler's name, as InitialCheckpoint does
		source = checkpointStep
	}
	if used.checkpointUses == nil {
		used.checkpointUses = map[string]*checkpointUse{}
	}
	use := &checkpointUse{initial: j.findCheckpoint(source)}
	used.checkpointUses[name] = use
	return use, nil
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
	for scope := j.scope(ctx); ; scope = scope.parent {
		if use := used.checkpointUses[checkpointName(scope)]; use != nil && use.hasMovedOn {
			return true
		}
		if scope == nil {
			return false
		}
	}
}

func (j *Job) refuseReplay(wait string) error {
	return j.failFatally(fmt.Errorf("jobq: wait %q already finished in an earlier run, and the "+
		"checkpoint has changed since. If this is a new wait, start each round of the loop with "+
		"it, put the cursor in its name and in the steps' names, and name its signal with "+
		"SuspendAny. If it follows a loop that saves checkpoints, put that loop inside a step",
		wait))
}
