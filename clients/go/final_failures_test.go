package jobq_test

// The conformance suite covers the rules for failures. These tests cover what only Go has: wrapped
// and joined errors, panics and goroutines.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"jobq"
)

var errBusy = errors.New("busy")

// workflow is a handler without a payload or a result.
type workflow = func(ctx context.Context, job *jobq.Job) error

// stepWith runs a step that returns err.
func stepWith(ctx context.Context, job *jobq.Job, name string, err error) error {
	_, err = jobq.Step(ctx, job, name, func(context.Context) (any, error) { return nil, err })
	return err
}

func workerFor(
	t *testing.T, kind jobq.Definition[int], handler workflow, options ...jobq.WorkerOption,
) *jobq.Worker {
	w := worker(t, jobq.Queues{t.Name(): 1}, append(options, jobq.UntilEmpty())...)
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		return nil, handler(ctx, job)
	})
	return w
}

func perform(t *testing.T, handler workflow) error {
	kind := jobq.Define[int]("do", t.Name())
	_, err := jobq.Perform(ctx, workerFor(t, kind, handler), kind, 0)
	return err
}

// expectRun runs one job in the test's queue, and compares its summary with the prefix want.
func expectRun(t *testing.T, kind jobq.Definition[int], want string, handler workflow) string {
	t.Helper()
	must(kind.Enqueue(ctx, pool, 0))
	check(workerFor(t, kind, handler).Run(ctx))
	got := value(t, state, t.Name())
	if !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want it to start with %q", got, want)
	}
	return got
}

// slowRetries defines a job in a new queue whose retries are not due during the test.
func slowRetries(t *testing.T, options ...jobq.EnqueueOption) jobq.Definition[int] {
	name := queue(t, ", backoff => 'fixed', backoff_base => '1 hour'")
	return jobq.Define[int]("do", name, options...)
}

func TestStepFailedHidesItsCauseUntilItLeavesTheHandler(t *testing.T) {
	err := perform(t, func(ctx context.Context, job *jobq.Job) error {
		partial, err := jobq.Step(ctx, job, "pay",
			func(context.Context) (int, error) { return 7, errBusy })
		equal(t, "result, is the cause, is a Discard",
			[]any{partial, errors.Is(err, errBusy), errors.As(err, new(*jobq.DiscardError))},
			"[0 false true]")
		return fmt.Errorf("checkout: %w", err)
	})
	equal(t, "Perform() error", []any{err, errors.Is(err, errBusy)}, "[checkout: busy true]")
}

func TestWrappedStepFailedIsFinal(t *testing.T) {
	kind := slowRetries(t).WithBackoff(func(int, error) error { return nil })
	giveUp := kind.WithBackoff(func(_ int, err error) error {
		if err == errBusy {
			return jobq.Discard("enough")
		}
		return nil
	})
	checkout := func(ctx context.Context, job *jobq.Job) error {
		return fmt.Errorf("checkout: %w", stepWith(ctx, job, "pay", errBusy))
	}
	expectRun(t, kind, "delayed 1 checkout: busy", checkout)
	expectRun(t, giveUp, "dead 1 checkout: busy", checkout)
	expectRun(t, giveUp, "delayed 1 busy", func(ctx context.Context, job *jobq.Job) error {
		return jobq.RetryIn(time.Hour, stepWith(ctx, job, "pay", errBusy))
	})
}

func TestJoinedStepFailedIsFinalUnlessTheUndoingWasRefused(t *testing.T) {
	kind := slowRetries(t)
	// Both steps start before either fails.
	both := func(ctx context.Context, job *jobq.Job) error {
		started, declined, mailed := make(chan bool), make(chan bool), make(chan error)
		go func() {
			_, err := jobq.Step(ctx, job, "mail", func(context.Context) (any, error) {
				close(started)
				<-declined
				return nil, errBusy
			})
			mailed <- err
		}()
		<-started
		err := stepWith(ctx, job, "pay", jobq.Discard("declined"))
		close(declined)
		return errors.Join(err, <-mailed)
	}
	expectRun(t, kind, "dead 1 declined", both)
	got := expectRun(t, kind, "delayed 1 busy", func(ctx context.Context, job *jobq.Job) error {
		return errors.Join(both(ctx, job), stepWith(ctx, job, "undo", nil))
	})
	equal(t, "the error has a hint", strings.Contains(got, `Step "mail" is retried`), true)
}

func TestJoinedErrorOfTheLastUndoStepIsRetried(t *testing.T) {
	expectRun(t, slowRetries(t), "delayed 1 busy", func(ctx context.Context, job *jobq.Job) error {
		err := stepWith(ctx, job, "pay", jobq.Discard("declined"))
		return errors.Join(err, stepWith(ctx, job, "undo", errBusy))
	})
}

// The goroutines are tied together as errgroup.WithContext would do it.
func TestCallsThatAFinalFailureCancelsDoNotPreventUndoing(t *testing.T) {
	expectRun(t, slowRetries(t), "completed 1", func(ctx context.Context, job *jobq.Job) error {
		group, cancel := context.WithCancelCause(ctx)
		started, done := make(chan bool), make(chan error)
		go func() {
			_, err := jobq.Step(group, job, "hotel", func(ctx context.Context) (any, error) {
				close(started)
				<-ctx.Done()
				return nil, ctx.Err()
			})
			done <- err
		}()
		<-started
		cancel(stepWith(group, job, "pay", jobq.Discard("declined")))
		equal(t, "the sibling failed finally", errors.As(<-done, new(*jobq.StepFailed)), true)
		_, err := job.Suspend(group, "approved", time.Hour, nil)
		equal(t, "error from the wait", err, context.Canceled)
		return stepWith(ctx, job, "undo", nil)
	})
}

func TestStepFailedJoinedWithErrSuspendedCommits(t *testing.T) {
	kind := slowRetries(t)
	w := worker(t, jobq.Queues{t.Name(): 1}, jobq.UntilEmpty())
	jobq.HandleTx(w, kind, pool,
		func(ctx context.Context, _ int, job *jobq.Job, _ pgx.Tx) (any, error) {
			payErr := stepWith(ctx, job, "pay", jobq.Discard("declined"))
			return nil, errors.Join(payErr, job.ContinueAsNew(ctx, 0, jobq.Delay(time.Hour)))
		})
	must(kind.Enqueue(ctx, pool, 0))
	check(w.Run(ctx))
	equal(t, "job state", strings.Fields(value(t, state, t.Name()))[0], "delayed")
}

func TestBackoffIsCalledOnceForAWrappedStepError(t *testing.T) {
	calls := 0
	kind := slowRetries(t).WithBackoff(func(int, error) error { calls++; return nil })
	expectRun(t, kind, "delayed 1 checkout: busy", func(ctx context.Context, job *jobq.Job) error {
		return fmt.Errorf("checkout: %w", stepWith(ctx, job, "pay", errBusy))
	})
	equal(t, "calls of the backoff function", calls, 1)
}

// invalidFields is comparable according to its type, but == panics if the value is a slice.
type invalidFields struct{ names any }

func (invalidFields) Error() string { return "invalid" }

func TestStepErrorNeedNotBeComparable(t *testing.T) {
	kind := slowRetries(t).WithBackoff(func(int, error) error { return nil })
	expectRun(t, kind, "delayed 1 invalid", func(ctx context.Context, job *jobq.Job) error {
		return stepWith(ctx, job, "check", invalidFields{[]string{"to"}})
	})
}

func TestPanicInAStepIsItsError(t *testing.T) {
	var failed *jobq.StepFailed
	got := expectRun(t, slowRetries(t, jobq.MaxAttempts(1)), "dead 1 checkout: panic: oh",
		func(ctx context.Context, job *jobq.Job) error {
			_, err := jobq.Step(ctx, job, "pay", func(context.Context) (any, error) { panic("oh") })
			errors.As(err, &failed)
			return fmt.Errorf("checkout: %w", err)
		})
	equal(t, "the step's failure", failed, "panic: oh")
	equal(t, "the error has a stack trace", strings.Contains(got, "final_failures_test.go"), true)
}

func TestSelectOverTwoWaitsIsFatal(t *testing.T) {
	// The second wait starts only once the first is open. A wait is instant in Perform, so unless
	// it is held, it has suspended the job by then. A stalled machine can also miss the hold.
	until(t, "the second wait to be detected ten times in a row", func() bool {
		for range 10 {
			err := perform(t, func(ctx context.Context, job *jobq.Job) error {
				done := make(chan bool, 2)
				wait := func(signal string) {
					_, _ = job.Suspend(ctx, signal, jobq.Forever, nil)
					done <- true
				}
				go wait("approved")
				until(t, "the first wait",
					func() bool { return jobq.IsWaiting(job) || len(done) > 0 })
				go wait("deadline")
				<-done
				return nil
			})
			if !strings.Contains(fmt.Sprint(err), "one thing at a time") {
				return false
			}
		}
		return true
	})
}

func TestWaitsOnTheHandlersGoroutineAreNotHeld(t *testing.T) {
	inGoroutine := func(ctx context.Context, _ *jobq.Job, next jobq.Next) error {
		done := make(chan error)
		go func() { done <- next(ctx) }()
		return <-done
	}
	kind := slowRetries(t).WithAroundJob(inGoroutine)
	expectRun(t, kind, "completed 1", func(context.Context, *jobq.Job) error {
		if !jobq.OnHandlerGoroutine() {
			return errors.New("a wait would be held")
		}
		return nil
	})
}

func TestRetryLoopSurvivesAParallelBranchGoingOn(t *testing.T) {
	err := perform(t, func(ctx context.Context, job *jobq.Job) error {
		tries, again := make(chan error), make(chan bool)
		go func() {
			tries <- stepWith(ctx, job, "pay", errBusy)
			<-again
			tries <- stepWith(ctx, job, "pay", nil)
		}()
		equal(t, "the first try", <-tries, "busy")
		check(stepWith(ctx, job, "mail", nil))
		close(again)
		equal(t, "the second try", <-tries, "busy")
		return nil
	})
	equal(t, "Perform() error", err, nil)
}

func TestEndlessLoopIsLoggedOnce(t *testing.T) {
	const message = "in an endless loop"
	kind, log := slowRetries(t), newTestLogger(t)
	w := workerFor(t, kind, func(ctx context.Context, job *jobq.Job) error {
		for i, afterLog := 0, 0; i < 10000 && afterLog < 3; i++ {
			if _ = stepWith(ctx, job, fmt.Sprint("try ", i), errBusy); log.has(message) {
				afterLog++
			}
		}
		return nil
	}, jobq.Log(log))
	must(kind.Enqueue(ctx, pool, 0))
	check(w.Run(ctx))
	equal(t, "log messages", strings.Count(log.text, message), 1)
}
