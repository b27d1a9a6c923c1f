package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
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
	// The maximum number of attempts, including the first.
	MaxAttempts int
	// The job's priority. Lower numbers start first.
	Priority int
	// When the job was enqueued, by the server's clock. Retries do not change it.
	EnqueuedAt time.Time

	payload, headers, steps []byte                   // JSON, or nil
	names                   atomic.Pointer[runNames] // nil until the first step or wait
	unstored                atomic.Pointer[error]    // see stepError
	waits                   atomic.Bool              // a call that can suspend the job is under way
	retryIn                 string                   // see backoffDelay; set when the handler fails
	signals                 []Signals                // only in Perform
	performer               *Worker                  // only in Perform: it has the handlers of children

	// The rest belongs to the worker, and its mutex protects it. In Perform, w is nil.
	w              *Worker
	q              *queue
	ctx            context.Context
	cancel         context.CancelFunc
	reason         AbortReason // why the context has ended
	aborted        time.Time   // when it has ended
	presumedLost   bool        // only the local lease timer has aborted the handler
	stuck          bool        // the handler still runs long after that
	ended          bool        // the handler has returned
	begun          bool        // its handler was called
	lost           bool        // the lease has ended before the handler
	drain          bool        // no other job of the lease shall begin
	follows        bool        // it is not the first job of its group lease
	hasTx          bool        // its handler has begun a transaction
	locked         bool        // that transaction has locked the job, so notes would wait for it
	ending         bool        // it ends the job, so even progress would wait
	claimed        time.Time
	confirmed      time.Time     // when the response to its claim or latest heartbeat arrived
	lease          time.Duration // its length
	until          time.Time     // its end, by the clock of this machine
	deadline       time.Time     // the end of its run time, or zero
	previous, next *Job          // in the ring of the claimed jobs
	follower       *Job          // the next job of the same group lease
	holdsBack      int64         // after its timeout, the id of the group's next job
	last           op            // what becomes of the job
	notes          *notes        // nil if it has had none
	member         *member       // if it runs in a chunk
	db             DB            // the transaction of a handler that has one
}

// Reason reports why the handler's context was cancelled, or "" if it is still live.
func (j *Job) Reason() AbortReason {
	if j.w == nil {
		return ""
	}
	j.w.mu.Lock()
	defer j.w.mu.Unlock()
	return j.reason
}

// Deadline returns when the attempt times out, by the local clock, or false if the job has no
// timeout.
func (j *Job) Deadline() (time.Time, bool) { return j.deadline, !j.deadline.IsZero() }

// Header decodes the named header into value, which must be a pointer. It returns false if the
// header is missing.
func (j *Job) Header(name string, value any) bool {
	headers := map[string]json.RawMessage{}
	_ = json.Unmarshal(j.headers, &headers)
	return headers[name] != nil && json.Unmarshal(headers[name], value) == nil
}

// Headers returns all headers as a raw JSON object.
func (j *Job) Headers() json.RawMessage { return either(j.headers, []byte("{}")) }

// Progress reports the job's progress as any JSON value, for [GetJob] and the dashboard.
//
// It returns immediately, so call it as often as you like. The worker stores the latest value at
// most once a second. It returns an error if the value cannot be encoded.
func (j *Job) Progress(value any) error {
	text, err := json.Marshal(value)
	if err == nil {
		j.note(func() { j.notes.progress = text })
	}
	return err
}

// Step runs a workflow step and saves its result, so that later runs of the job skip it.
//
// If the worker crashes before the result is saved, the step runs again. Use the job ID and step
// name as an idempotency key for external services. In a transactional handler, steps commit or
// roll back with the transaction.
//
// Names must be unique within the job, so include an index in loops. Nested steps, waits and child
// jobs must use the context passed to do. Using an outer context is an error, except for a step in
// another goroutine, which then runs as a sibling.
//
// It returns the result, which is stored as JSON, so later runs only get exported fields. It
// returns an error if the result is too large or cannot be serialized. The job is then marked dead
// without a retry, even if the handler ignores the error.
func Step[T any](ctx context.Context, job *Job, name string, do func(context.Context) (T, error)) (T, error) {
	return onceByName(ctx, job, name, func(name string) (T, error) { return runStep(ctx, job, name, do) })
}

func runStep[T any](ctx context.Context, job *Job, name string,
	do func(context.Context) (T, error)) (result T, err error) {
	if err = job.stepError(); err != nil {
		return result, err
	}
	if stored, ok := job.stored(name); ok {
		if err = json.Unmarshal(stored, &result); err != nil {
			err = fmt.Errorf("the stored result of step %q: %w", name, err)
		}
		return result, err
	}
	db := job.db // if do outlives a transaction, its step must not be stored in another one
	job.used().inStep(ctx, name, func(inside context.Context) {
		if result, err = do(inside); err != nil {
			return
		}
		var value []byte
		if value, err = encodeStep(result); err != nil {
			err = job.unstorable(name, err)
			return
		}
		_, err = job.ask(ctx, db, &op{action: step, text: name, value: value},
			"SELECT jobq.step($1, $2, $3, $4::text::jsonb)::text, NULL", name, string(value))
		if isPermanent(err) {
			err = job.unstorable(name, err)
		}
	})
	return result, err
}

// encodeStep returns a step's result as JSON. A panic in a MarshalJSON method becomes an error.
func encodeStep[T any](result T) (value []byte, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = panicked(p)
		}
	}()
	return json.Marshal(result)
}

// isPermanent reports whether the server will always refuse a step: because of invalid data, a
// PostgreSQL limit, too many steps, or results that are too large.
func isPermanent(err error) bool {
	state := sqlState(err)
	return strings.HasPrefix(state, "22") || strings.HasPrefix(state, "54") ||
		state == "JQ003" || state == "JQ004"
}

// unstorable records that a step's result can never be stored, and returns the step's error.
func (j *Job) unstorable(step string, cause error) error {
	err := fmt.Errorf("step %q ran, but its result cannot be stored, so the job is not retried: %w",
		step, cause)
	j.unstored.CompareAndSwap(nil, &err)
	return err
}

// stepError returns the error that unstorable recorded, or nil. It overrides whatever the handler
// returns, because running the job again would repeat the step's side effects.
func (j *Job) stepError() error {
	if err := j.unstored.Load(); err != nil {
		return *err
	}
	return nil
}

// stored returns the result of a step that an earlier run has finished.
func (j *Job) stored(step string) (result json.RawMessage, ok bool) {
	names := j.used()
	names.parse.Do(func() { _ = json.Unmarshal(j.steps, &names.stored) })
	result, ok = names.stored[step]
	return result, ok
}

// Suspend waits for the next signal with this name, without occupying a worker.
//
// If no signal has arrived, Suspend returns [ErrSuspended], which the handler must return
// immediately. When the signal arrives, the handler runs again from the top, so put earlier side
// effects in steps. This includes a transactional handler's writes, because suspending commits its
// transaction.
//
// Each call consumes one signal. A job can wait for only one thing at a time. By default, later
// jobs in the same FIFO group wait too.
//
// It returns true after decoding the signal's payload into value, which is a pointer or nil, and
// false on timeout. A timeout of 0 waits indefinitely.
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
	if j.w == nil {
		return j.takeSignal(names, value)
	}
	anyOf, _ := json.Marshal(append([]string{}, names...))
	a, err := j.suspend(ctx, wait, anyOf, timeout)
	if err != nil || a.status == "timeout" {
		return "", err
	}
	var first struct {
		Name    string
		Payload json.RawMessage
	}
	if err = json.Unmarshal(a.value, &first); err == nil && value != nil {
		err = json.Unmarshal(first.Payload, value)
	}
	return first.Name, err
}

// suspendJob calls suspend for the job j with the token t. names is a JSON array.
const suspendJob = `LATERAL jobq.suspend(j, t, name, d::interval,
	any_of => ARRAY(SELECT jsonb_array_elements_text(names::jsonb)))`

func (j *Job) suspend(
	ctx context.Context, name string, anyOf []byte, timeout time.Duration,
) (answer, error) {
	used := j.used()
	name, err := used.full(ctx, name)
	if err != nil {
		return answer{}, err
	}
	name = used.nextWait(name)
	request := &op{action: suspend, text: name, value: anyOf}
	if timeout != 0 {
		request.delay = interval(timeout)
	}
	a, err := j.ask(ctx, j.db, request, `SELECT status, payload::text
		FROM (VALUES ($1::bigint, $2::bigint, $3::text, nullif($4::text, ''), $5::text))
			x(j, t, name, d, names), `+suspendJob, name, request.delay, string(anyOf))
	if err == nil {
		err = j.endIfSuspended(a)
	}
	if err == nil {
		if _, twice := used.waits.LoadOrStore(name, true); twice {
			err = errTwoWaits
		}
	}
	return a, err
}

// endIfSuspended returns ErrSuspended if the answer says that the lease has ended.
func (j *Job) endIfSuspended(a answer) error {
	if a.status != "suspended" && a.status != "cancelled" {
		return nil
	}
	if j.db == nil {
		j.leave()
	}
	return ErrSuspended
}

// leave notes that the job is suspended, so that nothing is left to say about this attempt.
func (j *Job) leave() {
	j.w.mu.Lock()
	defer j.w.mu.Unlock()
	j.lost = true
}

// lock notes whether the transaction of the handler has locked the job.
func (j *Job) lock(locked bool) {
	if j.w != nil {
		j.w.mu.Lock()
		defer j.w.mu.Unlock()
		j.locked = locked
		j.sendNotes(false)
	}
}

// setEnding notes whether the transaction of the handler ends the job.
func (j *Job) setEnding(ending bool) {
	if j.w != nil {
		j.w.mu.Lock()
		defer j.w.mu.Unlock()
		j.ending = ending
	}
}

var errTwoWaits = errors.New("jobq: a job can wait for one thing at a time: use SuspendAny for the first " +
	"of several signals, and RunMany for several children")

type answer struct {
	status string
	value  []byte
	err    error
}

// ask calls a function for the job: in the transaction of HandleTx, if there is one, else by the
// worker's connection for results.
func (j *Job) ask(ctx context.Context, db DB, request *op, query string,
	args ...any) (a answer, err error) {
	if j.w == nil {
		return a, nil
	}
	if request != nil && (request.action == suspend || request.action == await) {
		if err = j.stepError(); err != nil {
			return a, err
		}
		if j.member != nil {
			return a, errChunkWaits
		}
		if err = j.used().checkWait(ctx); err != nil {
			return a, err
		}
		if !j.waits.CompareAndSwap(false, true) {
			// If the other wait suspends the job, the error of the handler is not stored.
			j.log(j.w.log.Error, "has two waits: "+errTwoWaits.Error())
			return a, errTwoWaits
		}
		defer j.waits.Store(false)
	}
	// A call that may give up the lease is the last chance to store the progress.
	withProgress := request == nil || request.action != step
	switch {
	case db != nil:
		if err = j.writeNotes(ctx, db, withProgress); err != nil {
			break
		}
		j.lock(true)
		var status, value *string
		err = db.QueryRow(ctx, query, append([]any{j.ID, j.Token}, args...)...).Scan(&status, &value)
		if status != nil {
			a.status = *status
		}
		if value != nil {
			a.value = []byte(*value)
		}
	default:
		request.job, request.reply = j, make(chan answer, 1)
		j.w.mu.Lock()
		j.sendNotes(withProgress)
		j.w.send(request)
		j.w.mu.Unlock()
		select {
		case a = <-request.reply:
			err = a.err
		case <-ctx.Done():
			return a, ctx.Err()
		}
	}
	if sqlState(err) == "JQ001" {
		err = ErrLost
	}
	return a, err
}

// sqlState returns the SQLSTATE of an error of the server, whatever the driver.
func sqlState(err error) string {
	var e interface{ SQLState() string }
	if errors.As(err, &e) {
		return e.SQLState()
	}
	return ""
}
