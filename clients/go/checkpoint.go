package jobq

import (
	"context"
	"fmt"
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
// It returns an error if the value is too large or cannot be encoded, and [ErrLost] if the lease
// was lost. It also fails after a step's error that is not a [StepFailed], so that the job cannot
// move past that step. The previous checkpoint then remains.
func (j *Job) SaveCheckpoint(ctx context.Context, value any) error {
	text, err := encodeCheckpoint(value)
	if err != nil {
		return err
	}
	return j.guard(ctx, j.saveCheckpoint(ctx, func(context.Context) error {
		tx := j.tx.Load()
		if _, err := j.usedNames().failures.save(j, tx); err != nil {
			return err
		}
		// Serialize concurrent calls so that the cached value matches the one on the server.
		j.checkpointMu.Lock()
		defer j.checkpointMu.Unlock()
		_, err := j.execute(tx,
			&operation{action: actionCheckpoint, text: checkpointStep, value: text},
			"SELECT jobq.step($1, $2, $3, $4::text::jsonb, 'replace')::text, NULL",
			checkpointStep, string(text))
		if err == nil {
			j.checkpoint.Store(&text)
			j.onSaved(tx, checkpointStep)
		}
		return err
	}))
}

// Checkpoint returns the latest value that [Job.SaveCheckpoint] has stored in this run or an
// earlier one, without querying the database. If there is none, it returns the zero value and
// false. It returns an error if the stored JSON does not fit T.
func Checkpoint[T any](job *Job) (value T, found bool, err error) {
	text, found := job.storedStep(checkpointStep)
	if saved := job.checkpoint.Load(); saved != nil {
		text, found = asStored(*saved), true
	}
	if !found {
		return value, false, nil
	}
	if value, err = decodePayload[T](text); err != nil {
		err = fmt.Errorf("jobq: cannot decode the checkpoint: %w", err)
	}
	return value, true, err
}

func encodeCheckpoint(value any) ([]byte, error) {
	text, err := marshalStorable("value", value)
	if string(text) == "{}" && hasOnlyUnexported(value) {
		err = fmt.Errorf("%T has no exported fields (capitalize the field names)", value)
	}
	if err != nil {
		return nil, fmt.Errorf("jobq: the checkpoint is not JSON-serializable: %w", err)
	}
	return text, nil
}
