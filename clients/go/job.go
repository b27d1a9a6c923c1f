package jobq

import (
	"bytes"
	"encoding/json"
	"fmt"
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

// storedStep returns the step's saved result, if an earlier run completed the step.
func (j *Job) storedStep(step string) (result json.RawMessage, ok bool) {
	names := j.usedNames()
	names.parseOnce.Do(func() { _ = json.Unmarshal(j.steps, &names.storedSteps) })
	result, ok = names.storedSteps[step]
	return result, ok
}

// Payload returns the raw JSON payload, as formatted by the server.
func (j *Job) Payload() json.RawMessage { return j.payload }

// SetPayload replaces the payload that the handler receives, for example to decrypt it. Middleware
// must call it before next.
func (j *Job) SetPayload(payload json.RawMessage) { j.payload = payload }

// String identifies the job as it appears in the worker's log.
func (j *Job) String() string { return fmt.Sprintf("job %d (%s)", j.ID, j.Name) }

// log logs a message prefixed with the job's ID and name. level is a Logger method, such as Warn.
func (j *Job) log(level func(string, ...any), message string, extra ...any) {
	fields := []any{"job_id", j.ID, "job_name", j.Name, "queue", j.Queue, "attempt", j.Attempt}
	level(j.String()+" "+message, append(fields, extra...)...)
}

func (j *Job) logger() Logger {
	if j.runner == nil {
		return j.performWorker.config.log
	}
	return j.runner.log
}
