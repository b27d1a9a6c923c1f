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

// Job is one attempt to run a job. Its methods may be called from several goroutines.
type Job struct {
	ID, Token   int64 // the arguments of jobq.fence, jobq.assert_lease and so on
	Queue, Name string
	GroupKey    string
	Attempt     int // the number of this attempt, from 1 on
	MaxAttempts int
	Priority    int       // smaller numbers start first
	EnqueuedAt  time.Time // by the server's clock; retries do not change it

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
	reason         string    // why the context has ended
	aborted        time.Time // when it has ended
	stuck          bool      // the handler still runs long after that
	ended          bool      // the handler has returned
	begun          bool      // its handler was called
	lost           bool      // the lease has ended before the handler
	drain          bool      // no other job of the lease shall begin
	follows        bool      // it is not the first job of its group lease
	hasTx          bool      // its handler has begun a transaction
	locked         bool      // that transaction has locked the job, so notes would wait for it
	ending         bool      // it ends the job, so even progress would wait
	claimed        time.Time
	confirmed      time.Time     // when the response to its claim or latest heartbeat arrived
	lease          time.Duration // its length
	until          time.Time     // its end, by the clock of this machine
	deadline       time.Time     // the end of its run time, or zero
	previous, next *Job          // in the ring of the claimed jobs
	follower       *Job          // the next job of the same group lease
	holdsBack      int64         // after its timeout, the id of the group's next job
	last           op            // what becomes of the job
	progress       []byte        // the latest value, if it has not been sent
	progressed     time.Time     // when one was sent
	notes          *notes        // nil if it has had none
	member         *member       // if it runs in a chunk
	db             DB            // the transaction of a handler that has one
}

// Reason says why the context of the handler has ended: "cancelled", "lost" (another worker can
// have the job), "timeout" or "stop" (the worker stops). It is "" as long as the context lasts.
func (j *Job) Reason() string {
	if j.w == nil {
		return ""
	}
	j.w.mu.Lock()
	defer j.w.mu.Unlock()
	return j.reason
}

// Deadline returns when the attempt times out, by the clock of this machine. It returns false if the
// job has no timeout.
func (j *Job) Deadline() (time.Time, bool) { return j.deadline, !j.deadline.IsZero() }

// Header writes a header of the job into value, a pointer. It returns false if there is none.
func (j *Job) Header(name string, value any) bool {
	headers := map[string]json.RawMessage{}
	_ = json.Unmarshal(j.headers, &headers)
	return headers[name] != nil && json.Unmarshal(headers[name], value) == nil
}

// Headers returns all headers of the job as a JSON object, as the server prints it.
func (j *Job) Headers() json.RawMessage { return either(j.headers, []byte("{}")) }

// Progress stores how far the job is, for the view jobq.jobs. It returns at once. Of several values
// within a second, the last one is stored.
func (j *Job) Progress(value any) error {
	text, err := json.Marshal(value)
	if err != nil || j.w == nil {
		return err
	}
	j.w.mu.Lock()
	defer j.w.mu.Unlock()
	if j.progress == nil {
		time.AfterFunc(time.Until(j.progressed.Add(time.Second)), func() {
			j.w.mu.Lock()
			defer j.w.mu.Unlock()
			j.sendProgress()
		})
	}
	j.progress = text
	return nil
}

// sendProgress sends the latest value, if there is a new one that the server can store now. The
// caller has locked the worker.
func (j *Job) sendProgress() {
	if j.progress != nil && !j.ending && !j.lost {
		j.w.send(&op{job: j, action: progress, value: j.progress})
		j.progress, j.progressed = nil, time.Now()
	}
}

// Step returns the result of do, which runs once for each job: later attempts get the stored
// result. Each step of a job has a name of its own. Within HandleTx, the result is committed
// together with what the handler writes. If the worker dies before the result is stored, do runs
// again. Steps, waits and children inside of do must get its context, which names the step. One
// from outside is an error, except for a step in another goroutine, which then runs beside this one.
//
// Step returns an error if the result can never be stored, for example because it is too large or
// cannot be encoded as JSON. The job then becomes a dead letter without a retry, whatever the
// handler returns.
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
	steps := map[string]json.RawMessage{}
	_ = json.Unmarshal(j.steps, &steps)
	result, ok = steps[step]
	return result, ok
}

// Suspend waits for the next signal of this name that Signal sends, or for at most timeout if that
// is not 0. While there is no signal, it ends the lease and returns ErrSuspended. The handler
// returns that error at once. When the signal has come, the handler runs again from its start, and
// Suspend writes the payload of the signal into value, a pointer, and returns true. After the
// timeout it returns false.
func (j *Job) Suspend(ctx context.Context, name string, timeout time.Duration, value any) (bool, error) {
	first, err := j.SuspendAny(ctx, name, []string{name}, timeout, value)
	return first != "", err
}

// SuspendAny is Suspend for the first of several signals, and returns its name, or "" after the
// timeout. The argument wait is only the name of the wait.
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

func (j *Job) suspend(ctx context.Context, name string, anyOf []byte, timeout time.Duration) (answer, error) {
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
		j.sendNotes()
	}
}

// setEnding notes whether the transaction of the handler ends the job.
func (j *Job) setEnding(ending bool) {
	if j.w != nil {
		j.w.mu.Lock()
		defer j.w.mu.Unlock()
		j.ending = ending
		j.sendProgress()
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
	switch {
	case db != nil:
		if err = j.writeNotes(ctx, db); err != nil {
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
		j.sendNotes()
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
