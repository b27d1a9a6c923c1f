package jobq

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Job is a running job, as passed to handlers and middleware. Its methods are safe for concurrent
// use.
type Job struct {
	// The job ID. It stays the same across attempts, so you can use it as an idempotency key.
	ID int64
	// The fencing token for this lease, for the SQL functions jobq.fence and jobq.assert_lease.
	Token int64
	// The queue name.
	Queue string
	// The job name, which selects the handler.
	Name string
	// The job's group key, if any.
	GroupKey string
	// The attempt number, starting at 1.
	Attempt int
	// The maximum number of attempts, including the first, as of the start of this run. To detect
	// the last attempt, use IsLastAttempt.
	MaxAttempts int
	// The job's priority. Lower numbers start first.
	Priority int
	// When the job was enqueued, by the server's clock. Retries do not change it.
	EnqueuedAt time.Time

	payload, headers, steps []byte // raw JSON, or nil if absent

	names         atomic.Pointer[usedNames] // nil until the first step or wait
	retryPlan     retryPlan                 // set once the handler has failed
	signals       []Signals                 // simulated signals; only set by Perform
	performWorker *Worker                   // provides handlers for child jobs under Perform

	checkpoint   atomic.Pointer[[]byte] // latest checkpoint saved in this run, or nil
	checkpointMu sync.Mutex             // serializes SaveCheckpoint calls

	warnedAboutReport atomic.Bool  // see encodeReport
	refusals          atomic.Int64 // see guard
	resultIsOptional  bool         // the job completes even if its result is dropped

	tx atomic.Pointer[jobTransaction] // the handler's or test's transaction, or nil

	lifecycle

	// The remaining fields are protected by the lifecycle's mutex.
	runner         *jobRunner  // nil in Perform
	slots          *queueSlots // nil in Perform and RunAllIn
	stuck          bool        // the handler is still running long after being aborted
	started        bool        // the handler was called
	draining       bool        // no more jobs may start under this lease
	hasPredecessor bool        // an earlier job shares this group lease
	hasTx          bool        // the handler has begun a transaction
	lockedByTx     bool        // that transaction has locked the job, so updates would block
	finishingInTx  bool        // it is finishing the job, so progress writes would block

	countsTowardLimit bool // the job is included in the MaxJobs count
	crashUsesAttempt  bool // a crash would count as a failed attempt
	isChild           bool // a parent job will read the result
	isBatchMember     bool // a batch's callback may read the result
	hasFinishedWaits  bool // an earlier run has finished a wait
	startedInTx       bool // a transactional handler got its transaction, and was called
	missedByHeartbeat bool // a heartbeat found the lease gone while the job was leaving it

	claimedAt      time.Time
	confirmedAt    time.Time // when the response to its claim or latest heartbeat arrived
	leaseDuration  time.Duration
	leaseExpiresAt time.Time     // when the lease expires, by the local clock
	timeout        time.Duration // time from the claim to the deadline
	previous, next *Job          // links in leaseTracker's circular list
	nextInGroup    *Job          // the next job in the same group lease
	blockedJobID   int64         // ID of a job in the same group that must wait for this handler
	outcomeOp      operation     // records the job's outcome
	updates        *updateBuffer // nil until the first buffered update
	member         *chunkMember  // nil unless the job is running in a chunk
}

// Reason reports why the handler's context was cancelled, or "" if it is still live.
func (j *Job) Reason() AbortReason {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.checkTimeout()
	return j.abortReason
}

// Outcome tells middleware how the run ended, once next has returned. It is what the worker is
// about to report, so the server may still reject it. It is "" while that is undecided.
func (j *Job) Outcome() RunOutcome {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.outcome
}

// IsLastAttempt reports whether an error would now use the job's last attempt. Unlike comparing
// Attempt with MaxAttempts, this takes into account that saving a step restores the attempts.
func (j *Job) IsLastAttempt() bool { return j.attemptsUsed.Load() >= j.attemptLimit }

// Deadline returns when the attempt times out, by the local clock, or false if the job has no
// timeout. The handler's context has the same deadline.
func (j *Job) Deadline() (time.Time, bool) { return j.deadline, !j.deadline.IsZero() }

// Header decodes the named header into value, which must be a pointer. It returns false if the
// header is missing or does not fit value. If the header has an integer that a float64 cannot hold,
// its numbers decode into any as [json.Number].
func (j *Job) Header(name string, value any) bool {
	headers := map[string]json.RawMessage{}
	_ = json.Unmarshal(j.headers, &headers)
	text := headers[name]
	if text == nil {
		return false
	}
	if decodeValue(name, text, value) == nil {
		return true
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if decoder.Decode(value) != nil {
		return false
	}
	reencoded, _ := json.Marshal(value)
	return findRounded(text, reencoded, isInteger) == nil
}

// Headers returns all headers as a raw JSON object.
func (j *Job) Headers() json.RawMessage { return coalesce(j.headers, []byte("{}")) }

// Progress reports the job's progress as any JSON value, for [GetJob] and the dashboard.
//
// It returns immediately, so call it as often as you like. The worker stores the latest value at
// most once a second. The value is encoded as in [Job.Log], with the same errors.
func (j *Job) Progress(value any) error {
	text, err := j.encodeReport("progress value", value)
	if err == nil {
		j.bufferUpdate(func() { j.updates.progress = text })
	}
	return err
}

// Step runs a workflow step and saves its result, so that later runs of the job skip it.
//
// If the worker crashes before the result is saved, the step runs again. Use the job ID and step
// name as an idempotency key for external services. In a transactional handler, steps commit or
// roll back with the transaction.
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
	do func(context.Context) (T, error)) (result T, err error) {
	err = job.namedStep(ctx, name, func(ctx context.Context, fullName string) (err error) {
		result, err = runStep(ctx, job, fullName, name, do)
		return err
	})
	return result, err
}

func runStep[T any](ctx context.Context, job *Job, name, localName string,
	do func(context.Context) (T, error)) (result T, err error) {
	// Capture the transaction now. If the step function is still running when this transaction
	// ends, its result must not be saved in a later transaction.
	tx, failures := job.tx.Load(), &job.usedNames().failures
	if err = failures.checkRetry(name); err != nil {
		return result, err
	}
	if stored, ok := job.storedStep(name); ok {
		if err = decodeValue("result", stored, &result); err != nil {
			err = fmt.Errorf("cannot decode the stored result of step %q: %w", name, err)
		}
		return result, err
	}
	if stored, ok := job.storedStep(failurePrefix + name); ok {
		failed := &StepFailed{Step: localName}
		_ = json.Unmarshal(stored, &failed.Message)
		failed.original = Discard(
			fmt.Sprintf("step %q failed in an earlier run: %s", name, failed.Message))
		return result, failures.add(finalFailure{name: name, err: failed})
	}
	if err = job.goOn(tx); err != nil {
		return result, err
	}
	if result, err = callStep(ctx, do); err != nil {
		if err := job.checkRethrow(ctx, err); err != nil {
			return result, err
		}
		isFailure, mayRepeat := job.isStepFailure(ctx, err)
		// If a sibling's final failure has cancelled the step, as it does with
		// errgroup.WithContext, retrying is pointless, since that would happen again.
		isFinal := anyLeaf(err, is[*StepFailed]) ||
			ctx.Err() == context.Canceled && failures.hasRecent()
		if !isFailure || !isFinal && job.wouldRetry(ctx, err) {
			return result, err
		}
		failed := &StepFailed{Step: localName, Message: failureMessage(err)}
		failed.original, _ = restoreOriginals(err) // it may be a nested step's
		// A replay would not have a partial result either.
		var zero T
		return zero, failures.add(finalFailure{name, failed, failed.Message, mayRepeat})
	}
	if err = job.checkResult(ctx); err != nil {
		return result, err
	}
	value, result, err := encodeStep(result)
	if err != nil {
		return result, job.failUnstorable(name,
			fmt.Errorf("%w. To save no result, return nil as an any", err))
	}
	return result, job.saveStep(tx, name, value)
}

// callStep calls a step function, converting a panic into an error.
func callStep[T any](
	ctx context.Context, do func(context.Context) (T, error),
) (result T, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = panicError(p)
		}
	}()
	if result, err = outcomeResultToError(do(ctx)); err != nil {
		err = ensureUnwrappable(err)
	}
	return result, err
}

func (j *Job) saveStep(tx *jobTransaction, name string, value []byte) error {
	_, err := j.execute(tx, &operation{action: actionStep, text: name, value: value},
		"SELECT jobq._step($1, $2, $3, $4::text::jsonb, false), NULL", name, string(value))
	if err == nil {
		j.onSaved(tx, name)
	} else if isPermanent(err) {
		err = j.failUnstorable(name, err)
	}
	return err
}

// onSaved restores the job's attempts, as the server does when it saves a step under a new name,
// unless a failure would roll that step back.
func (j *Job) onSaved(tx *jobTransaction, name string) {
	if _, isOld := j.storedStep(name); !isOld && (tx == nil || !tx.isHandlers) {
		j.attemptsUsed.Store(1)
	}
}

// encodeStep returns a step's result as JSON, along with the decoded value that later runs will
// see. A panic in MarshalJSON or UnmarshalJSON is returned as an error.
func encodeStep[T any](result T) (value []byte, decoded T, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = panicError(p)
		}
	}()
	if value, err = encodeAs("result", result, reflect.TypeFor[T]()); err == nil {
		err = decodeValue("result", asStored(value), &decoded)
	}
	return value, decoded, err
}

// isPermanent reports whether the server rejected a step for a reason that a retry cannot fix:
// invalid data, a PostgreSQL limit, too many steps or an oversized result.
func isPermanent(err error) bool {
	state := sqlState(err)
	return strings.HasPrefix(state, "22") || strings.HasPrefix(state, "54") ||
		state == "JQ003" || state == "JQ004"
}

// failUnstorable marks the job dead, because each retry would repeat the step and fail to save it.
func (j *Job) failUnstorable(step string, cause error) error {
	return j.failFatally(fmt.Errorf(
		"step %q ran, but its result cannot be stored, so the job is not retried: %w", step, cause))
}

// storedStep returns the step's saved result, if an earlier run completed the step.
func (j *Job) storedStep(step string) (result json.RawMessage, ok bool) {
	names := j.usedNames()
	names.parseOnce.Do(func() { _ = json.Unmarshal(j.steps, &names.storedSteps) })
	result, ok = names.storedSteps[step]
	return result, ok
}

// Suspend waits for the next signal with this name, without occupying a worker.
//
// If no signal has arrived, Suspend returns [ErrSuspended], which the handler must return
// immediately. When the signal arrives, the handler runs again from the top, so put earlier side
// effects in steps. This includes a transactional handler's writes, because suspending commits its
// transaction.
//
// Each call consumes one signal. A job can wait for only one thing at a time, so a second wait from
// another goroutine marks it dead. By default, later jobs in the same FIFO group wait too.
//
// Suspend first waits for any steps that are running in other goroutines. So inside a step, pass it
// the step's context, or it would wait for that step as well.
//
// After [Job.SaveCheckpoint], waiting again under a name that this run has already used marks the
// job dead, because a replay would receive the earlier signals again. In such a loop, use
// [Job.SuspendAny] and put the cursor in the wait's name.
//
// The timeout can be [Forever] or [NoWait]. A negative timeout has already expired, and 0 is an
// error, because it could mean either.
//
// It returns true after decoding the signal's payload into value, which is a pointer or nil, and
// false on timeout. It returns an error if the payload does not fit value.
func (j *Job) Suspend(
	ctx context.Context, name string, timeout time.Duration, value any,
) (bool, error) {
	first, err := j.SuspendAny(ctx, name, []string{name}, timeout, value)
	return first != "", err
}

// SuspendAny is like [Job.Suspend], but waits for whichever of several signals arrives first. It
// returns that signal's name, or "" on timeout. The wait argument only labels the wait.
func (j *Job) SuspendAny(ctx context.Context, wait string, names []string, timeout time.Duration,
	value any) (string, error) {
	resp, err := j.suspend(ctx, wait, names, timeout)
	if err != nil || resp.status == statusTimeout {
		return "", err
	}
	var first struct {
		Name    string
		Payload json.RawMessage
	}
	if err = json.Unmarshal(resp.value, &first); err == nil && value != nil {
		err = decodeValue("payload", first.Payload, value)
	}
	if err != nil {
		return "", fmt.Errorf("jobq: cannot decode signal %q: %w", first.Name, err)
	}
	return first.Name, nil
}

// suspendSQL is a FROM item that suspends job j with token t. names is a JSON array of signal
// names.
const suspendSQL = `LATERAL jobq.suspend(j, t, name, d::interval,
	any_of => ARRAY(SELECT jsonb_array_elements_text(names::jsonb)))`

func (j *Job) suspend(
	ctx context.Context, name string, names []string, timeout time.Duration,
) (resp operationResponse, err error) {
	if name, err = j.qualifyName(ctx, name); err != nil {
		return resp, err
	}
	used, wait := j.usedNames(), ""
	find := func() (bool, error) {
		if err := j.checkWaitName(used, name, names); err != nil {
			return false, err
		}
		if wait = used.nextWaitName(name); !j.hasFinishedWaits {
			return false, nil
		}
		finished, err := j.loadFinishedWaits()
		if err != nil {
			return false, err
		}
		earlier, found := finished.Waits[wait]
		if found {
			resp = operationResponse{status: earlier.Status, value: earlier.Payload}
			used.recordWait(name, wait)
		}
		return found, nil
	}
	err = j.checkedWait(ctx, find, func() (err error) {
		if resp, err = j.sendSuspend(wait, names, timeout); err != nil {
			return err
		}
		used.recordWait(name, wait)
		return j.checkSuspended(resp.status)
	})
	return resp, err
}

func (j *Job) sendSuspend(
	wait string, names []string, timeout time.Duration,
) (operationResponse, error) {
	delay, err := formatTimeout(timeout)
	if err != nil {
		return operationResponse{}, err
	}
	if j.runner == nil {
		return j.takeSignal(names, timeout < 0)
	}
	anyOf, _ := json.Marshal(append([]string{}, names...))
	request := &operation{action: actionSuspend, text: wait, value: anyOf, delay: delay}
	return j.execute(j.tx.Load(), request, `SELECT status, payload::text
		FROM (VALUES ($1::bigint, $2::bigint, $3::text, nullif($4::text, ''), $5::text))
			x(j, t, name, d, names), `+suspendSQL, wait, request.delay, string(anyOf))
}

// sqlState returns the SQLSTATE of a server error from any driver, or "" for other errors.
func sqlState(err error) string {
	var e interface{ SQLState() string }
	if errors.As(err, &e) {
		return e.SQLState()
	}
	return ""
}
