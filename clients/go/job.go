package jobq

import (
	"bytes"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"jobq/internal/pgjson"
)

// Job is a running job, as passed to handlers and middleware. Its methods are safe for concurrent
// use.
type Job struct {
	// The job ID. To deduplicate side effects, use IdempotencyKey.
	ID int64
	// The fencing token for this lease, for the SQL functions jobq.fence and jobq.assert_lease.
	Token int64
	// The queue name.
	Queue string
	// The job name, which selects the handler.
	Name string
	// The job's group key, if any.
	GroupKey string
	// The job's round, which starts at 1 and increases with each ContinueAsNew.
	Round int
	// The attempt number, starting at 1.
	Attempt int
	// The maximum number of attempts, including the first, as of the start of this run. To detect
	// the last attempt, use IsLastAttempt.
	MaxAttempts int
	// The job's priority. Lower numbers start first.
	Priority int
	// When the job was enqueued, by the server's clock. Retries do not change it.
	EnqueuedAt time.Time

	payload, headers []byte // raw JSON, or nil if absent

	lifecycle
	store  jobStore
	logger Logger
	tx     atomic.Pointer[jobTransaction] // the handler's or test's transaction, or nil
	names  atomic.Pointer[usedNames]      // nil until the first step or wait

	unreachedWait atomic.Pointer[string] // the wait that woke the job, until the handler reaches it

	savedCheckpoints atomic.Pointer[savedCheckpoints] // nil until this run saves one
	checkpointMu     sync.Mutex                       // serializes SaveCheckpoint calls

	refusals          atomic.Int64 // see guard
	warnedAboutReport atomic.Bool  // see encodeReport

	isChild          bool // a parent job will read the result
	isBatchMember    bool // a batch's callback may read the result
	resultIsOptional bool // the job completes even if its result is dropped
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
	return pgjson.CheckIntegers(name, text, value) == nil
}

// Headers returns all headers as a raw JSON object.
func (j *Job) Headers() json.RawMessage { return pgjson.Coalesce(j.headers, []byte("{}")) }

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
