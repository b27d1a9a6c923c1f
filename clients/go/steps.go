package jobq

import (
	"cmp"
	"context"
	"fmt"
	"reflect"

	"jobq/internal/errtext"
	"jobq/internal/pgjson"
)

// Step runs a workflow step and saves its result, so that later runs of the job skip it.
//
// If the worker crashes before the result is saved, the step runs again. Give external services
// [Job.IdempotencyKey] and the step name as their key, or set [MaxAttempts]. In a transactional
// handler, steps commit or roll back with the transaction.
//
// MaxAttempts limits how often the step may start, counting starts that a crash or shutdown has
// interrupted, but not those that snoozed. The job's own limit still applies. Using it in a
// transactional handler, or around a wait or child job, marks the job dead. A worker that is
// shutting down does not start such a step. It lets the job's other steps finish, and then aborts
// the handler and releases the job for another worker.
//
// Names must be unique within the job, so include an index in loops. They can have up to 230 bytes,
// and must not start with "jobq.". A name that breaks these rules marks the job dead. Nested steps,
// waits and child jobs must use the context passed to do. Using an outer context is an error,
// except for a step in another goroutine, which then runs as a sibling.
//
// If do returns an error or panics, Step returns an error. The attempt then fails even if the
// handler ignores that error, unless it retries the same step at once. Only when the step has
// failed for good does Step return a [*StepFailed], after which the handler can go on. To give up
// without a retry, return [Discard] from do.
//
// Steps can run in parallel goroutines. Before the job fails or suspends, the running steps finish
// and are saved. Once the job is suspended or aborted, or its handler has failed, Step returns an
// error without calling do. A result that do has returned is saved even if ctx is cancelled. Saving
// it also detects a cancellation, so no later step starts.
//
// It returns the result after a round trip through jsonb, even on the first run, so object keys are
// reordered. It returns an error if the result is too large, or would lose data as described for
// [Definition.Enqueue]. The job is then marked dead without a retry, even if the handler ignores
// the error.
func Step[T any](ctx context.Context, job *Job, name string,
	do func(context.Context) (T, error), options ...StepOption) (result T, err error) {
	err = job.namedStep(ctx, name, func(ctx context.Context, fullName string) error {
		maxAttempts, err := stepMaxAttempts(options)
		if err == nil {
			result, err = runStep(ctx, job, fullName, name, maxAttempts, do)
		}
		return err
	})
	return result, err
}

func runStep[T any](ctx context.Context, job *Job, name, localName string, maxAttempts int,
	do func(context.Context) (T, error)) (result T, err error) {
	// Capture the transaction now. If the step function is still running when this transaction
	// ends, its result must not be saved in a later transaction.
	tx, failures := job.tx.Load(), &job.usedNames().failures
	if err = failures.checkRetry(name); err != nil {
		return result, err
	}
	if stored, ok := job.store.findStep(name); ok {
		if err = decodeValue("result", stored, &result); err != nil {
			err = fmt.Errorf("cannot decode the stored result of step %q: %w", name, err)
		}
		return result, err
	}
	if stored, ok := job.store.findStep(failurePrefix + name); ok {
		failed := fromSavedFailure(localName, stored)
		failed.original = Discard(
			fmt.Sprintf("step %q failed in an earlier run: %s", name, failed.Message))
		return result, failures.add(finalFailure{name: name, err: failed})
	}
	if err = job.goOn(tx); err != nil {
		return result, err
	}
	var attempts *stepAttempts
	status := startOK
	if maxAttempts > 0 {
		attempts = job.attemptsOf(name, maxAttempts)
		if status, err = attempts.start(ctx, tx); err != nil {
			return result, err
		}
	}
	if status == startNone {
		text := fmt.Sprintf("step %q was interrupted, and has no attempts left", localName)
		failed := &StepFailed{Step: localName, Message: text, Interrupted: true, qualifiedName: name}
		failed.original = Discard(text + ". Check whether it took effect before you retry")
		return result, failures.add(finalFailure{name, failed, failed.savedForm(), false})
	}
	if result, err = callRecovering(ctx, do); err != nil {
		if requested, _ := asOutcome(err); attempts != nil && requested.kind == RunSnoozed {
			attempts.giveBack(tx)
		}
		if err := job.checkRethrow(ctx, err); err != nil {
			return result, err
		}
		isFailure, mayRepeat := job.isStepFailure(ctx, err)
		mayRepeat = mayRepeat && status != startLast
		// If a sibling's final failure has cancelled the step, as it does with
		// errgroup.WithContext, retrying is pointless, since that would happen again.
		isFinal := status == startLast || anyLeaf(err, is[*StepFailed]) ||
			ctx.Err() == context.Canceled && failures.hasRecent()
		if !isFailure || !isFinal && job.store.wouldRetry(ctx, err) {
			return result, err
		}
		failed := &StepFailed{Step: localName, Message: failureMessage(err), qualifiedName: name}
		failed.Interrupted = anyLeaf(err, isInterruptedStep)
		failed.original, _ = restoreOriginals(err) // it may be a nested step's
		// A replay would not have a partial result either.
		var zero T
		return zero, failures.add(finalFailure{name, failed, failed.savedForm(), mayRepeat})
	}
	if err = job.checkResult(ctx); err != nil {
		return result, err
	}
	value, result, err := encodeStep(result)
	if err != nil {
		return result, job.failUnstorable(name,
			fmt.Errorf("%w. To save no result, return nil as an any", err))
	}
	return result, job.store.saveStep(tx, name, value)
}

// callRecovering calls a step function or handler, converting a panic into an error.
func callRecovering[T any](
	ctx context.Context, do func(context.Context) (T, error),
) (result T, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = errtext.FromPanic(p)
		}
	}()
	if result, err = outcomeResultToError(do(ctx)); err != nil {
		err = ensureUnwrappable(err)
	}
	return result, err
}

// encodeStep returns a step's result as JSON, along with the decoded value that later runs will
// see. A panic in MarshalJSON or UnmarshalJSON is returned as an error.
func encodeStep[T any](result T) (value []byte, decoded T, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = errtext.FromPanic(p)
		}
	}()
	if value, err = pgjson.EncodeAs("result", result, reflect.TypeFor[T]()); err == nil {
		stored := pgjson.AsStored(value)
		err = cmp.Or(pgjson.CheckUntagged("result", stored),
			decodeValue("result", stored, &decoded))
	}
	return value, decoded, err
}

// failUnstorable marks the job dead, because each retry would repeat the step and fail to save it.
func (j *Job) failUnstorable(step string, cause error) error {
	return j.failFatally(fmt.Errorf(
		"step %q ran, but its result cannot be stored, so the job is not retried, and retrying it "+
			"by hand runs the step again: %w", step, cause))
}

// namedStep calls work as a step, with its qualified name.
func (j *Job) namedStep(
	ctx context.Context, localName string, work func(ctx context.Context, name string) error,
) error {
	name, err := j.qualifyName(ctx, localName)
	if err != nil {
		return err
	}
	return j.guard(j.step(ctx, name, func(ctx context.Context) error {
		used := j.usedNames()
		if err := j.useName(used, name); err != nil {
			return err
		}
		err := work(ctx, name)
		if err != nil {
			used.steps.Delete(name) // so that the handler can retry the step
		}
		return err
	}))
}
