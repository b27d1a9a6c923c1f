package jobq

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strconv"
)

// Definition describes a kind of job: its name, queue, payload type and default options. Create one
// with [Define].
//
// Share it between the code that enqueues jobs and the workers that run them.
type Definition[T any] struct {
	name, queue string
	options     []EnqueueOption
	keys        map[string]func(T) string // by the names of their SQL arguments
	cost        func(T) int
	backoff     BackoffFunc

	aroundEnqueue []EnqueueMiddleware
	aroundJob     []JobMiddleware
}

// Define declares a kind of job whose payload is a T, encoded with encoding/json. The options are
// defaults for every enqueue. It does not access the database, so you can use it in a package-level
// variable.
//
// A handler for the name "*" receives the queue's jobs that have no other handler. Use
// json.RawMessage as T to accept any payload. Jobs enqueued without a name have the name "".
func Define[T any](name, queue string, options ...EnqueueOption) Definition[T] {
	return Definition[T]{name: name, queue: queue, options: options}
}

// WithGroupKey returns a copy of the definition that computes each job's [GroupKey] from its
// payload. An empty key means no group.
func (d Definition[T]) WithGroupKey(key func(T) string) Definition[T] {
	return d.withKey("group_key", key)
}

// WithUniqueKey returns a copy of the definition that computes each job's [UniqueKey] from its
// payload. An empty key means no deduplication.
func (d Definition[T]) WithUniqueKey(key func(T) string) Definition[T] {
	return d.withKey("unique_key", key)
}

// WithCost returns a copy of the definition that computes each job's [Cost] from its payload.
func (d Definition[T]) WithCost(cost func(T) int) Definition[T] {
	d.cost = cost
	return d
}

func (d Definition[T]) withKey(name string, key func(T) string) Definition[T] {
	keys := map[string]func(T) string{}
	for other, function := range d.keys {
		keys[other] = function
	}
	keys[name], d.keys = key, keys
	return d
}

// Enqueue adds a job to the queue.
//
// If db is in a transaction, the job commits or rolls back with it. It requires the enqueue
// privilege. The first enqueue creates the queue, if your role may create queues.
//
// The payload is encoded with encoding/json, so only exported fields are stored. Enqueue rejects
// invalid UTF-8, and integers that would lose precision in a field of type any.
//
// It returns the job ID. For a duplicate unique key, this is the existing job's ID, or 0 with
// [ConflictSkip].
func (d Definition[T]) Enqueue(
	ctx context.Context, db DB, payload T, options ...EnqueueOption,
) (id int64, err error) {
	err = d.call(ctx, db, &id, "enqueue", []T{payload}, combine(options))
	return id, err
}

// EnqueueMany adds one job per payload, atomically.
//
// This is much faster than enqueueing in a loop. The transaction and payload rules of
// [Definition.Enqueue] apply.
//
// It returns the job IDs in payload order. A skipped duplicate has the ID 0.
func (d Definition[T]) EnqueueMany(
	ctx context.Context, db DB, payloads []T, options ...EnqueueManyOption,
) ([]int64, error) {
	if len(payloads) == 0 {
		return nil, nil
	}
	var answer string
	err := d.call(ctx, db, &answer, "enqueue_many", payloads, combine(options))
	if err != nil {
		return nil, err
	}
	var ids []int64
	err = json.Unmarshal([]byte(answer), &ids)
	return ids, err
}

// OpenBatch opens a batch, with this job as the callback.
//
// Enqueue the members with the [Batch] option, and then call [CloseBatch]. The callback job starts
// once the batch is closed and all members have completed.
//
// It returns the batch ID, which is also the callback job's ID.
func (d Definition[T]) OpenBatch(
	ctx context.Context, db DB, payload T, options ...EnqueueOption,
) (batch int64, err error) {
	err = d.call(ctx, db, &batch, "open_batch", []T{payload}, combine(options))
	return batch, err
}

// CloseBatch closes a batch, so that its callback job starts once all members have completed. It
// returns true, or false if the batch was already closed.
func CloseBatch(ctx context.Context, db DB, batch int64) (closed bool, err error) {
	err = db.QueryRow(ctx, "SELECT jobq.close_batch($1)", batch).Scan(&closed)
	return closed, withHint(err)
}

// Enqueued returns the payloads of this definition's unfinished jobs in enqueue order, for test
// assertions. It includes uncommitted jobs in db's transaction. Payloads are returned as stored,
// without running middleware.
func (d Definition[T]) Enqueued(ctx context.Context, db DB) (payloads []T, err error) {
	var answer string
	err = db.QueryRow(ctx, `SELECT coalesce(json_agg(payload ORDER BY job_id), '[]')::text FROM jobq.jobs
		WHERE queue = $1 AND coalesce(name, '') = $2
		AND state IN ('ready', 'delayed', 'suspended', 'pending', 'active')`,
		d.queue, d.name).Scan(&answer)
	if err == nil {
		err = json.Unmarshal([]byte(answer), &payloads)
	}
	return payloads, withHint(err)
}

// Signal sends a signal to a job, which receives it in [Job.Suspend].
//
// A signal that arrives early is kept until the job waits for it. It requires the manage privilege,
// or enqueue if your role enqueued the job. The only option is [UniqueKey], which deduplicates
// signals with the same name. Use it if the sender may retry, as webhooks do.
//
// The status tells you whether the signal woke the job or was stored for later.
func Signal(ctx context.Context, db DB, job int64, name string, payload any,
	options ...SignalOption) (status SignalStatus, err error) {
	a, err := collect("signal", 0, combine(options))
	if err != nil {
		return "", err
	}
	var key *string
	if given, ok := a.named["unique_key"]; ok {
		key = &given.value
	}
	value, err := marshalStorable("payload", payload)
	if err == nil {
		const query = "SELECT jobq.signal($1, $2, $3::text::jsonb, $4)"
		err = db.QueryRow(ctx, query, job, name, string(value), key).Scan(&status)
	}
	return status, withHint(err)
}

// defaults returns the definition's options, including those computed from the payloads.
func (d Definition[T]) defaults(payloads []T) option {
	return func(a *arguments) {
		combine(d.options).apply(a)
		for name, key := range d.keys {
			keys := make([]string, len(payloads))
			for i, payload := range payloads {
				keys[i] = key(payload)
			}
			if a.many > 0 {
				setKeys(name+"s", keys).apply(a)
			} else if keys[0] != "" {
				a.add(name, "text", keys[0])
			}
		}
		if d.cost == nil {
			return
		}
		costs := make([]int, len(payloads))
		for i, payload := range payloads {
			costs[i] = d.cost(payload)
		}
		if a.many > 0 {
			Costs(costs...).apply(a)
		} else {
			Cost(costs[0]).apply(a)
		}
	}
}

// arguments returns those of an SQL function that adds jobs, except for the queue and the payloads.
func (d Definition[T]) arguments(
	function string, payloads []T, options option,
) (*arguments, error) {
	many := 0
	if function == "enqueue_many" {
		many = len(payloads)
	}
	a, err := collect(function, many, d.defaults(payloads), options)
	if err != nil {
		return nil, err
	}
	if d.name != "" && function == "schedule" {
		a.add("job_name", "text", d.name)
	} else if d.name != "" {
		a.add("name", "text", d.name)
	}
	if _, has := a.named["unique_key"]; many == 0 && !has && d.keys["unique_key"] != nil {
		// The function of the definition says that this job is not unique.
		for _, name := range []string{"on_conflict", "unique_for", "max_delay"} {
			delete(a.named, name)
		}
	}
	return a, nil
}

// call calls an SQL function that adds jobs, inside the middleware, and scans its answer.
func (d Definition[T]) call(
	ctx context.Context, db DB, answer any, function string, payloads []T, options option,
) error {
	a, err := d.arguments(function, payloads, options)
	if err != nil {
		return err
	}
	jobs := make([]NewJob, len(payloads))
	for i, payload := range payloads {
		jobs[i] = NewJob{Name: d.name, Queue: d.queue, Headers: a.headers, Scheduled: function == "schedule"}
		if jobs[i].Payload, err = writePayload(payload); err != nil {
			return err
		}
	}
	send := func(ctx context.Context) error { return a.send(ctx, db, answer, d.queue, jobs) }
	if len(d.aroundEnqueue) == 0 {
		return send(ctx)
	}
	shown := make([]*NewJob, len(jobs))
	for i := range jobs {
		shown[i], jobs[i].Headers = &jobs[i], map[string]any{}
		for name, value := range a.headers {
			jobs[i].Headers[name] = value
		}
	}
	return d.insideEnqueue(ctx, shown, send)
}

// enqueue adds one job by the call that costs the server least. That returns null if the queue has
// to be created.
func (a *arguments) enqueue(ctx context.Context, db DB, queue string, job NewJob) (int64, error) {
	members := a.describe(job.Headers)
	query, values := "SELECT jobq._enqueue($1, $2, $3, NULL)", []any{queue, string(job.Payload), members["name"]}
	if delete(members, "name"); len(members) > 0 {
		text, err := marshalStorable("", members)
		if err != nil {
			return 0, fmt.Errorf("jobq: the headers are not JSON-serializable: %w", err)
		}
		query, values = "SELECT jobq._enqueue($1, $2, $3, $4)", append(values, string(text))
	}
	for {
		var id *string
		if err := db.QueryRow(ctx, query, values...).Scan(&id); err != nil {
			return 0, withHint(err)
		}
		if id != nil {
			return strconv.ParseInt(*id, 10, 64)
		}
		if _, err := CreateQueue(ctx, db, queue, OnConflict(ConflictKeep)); err != nil {
			return 0, err
		}
	}
}

// send runs the statement. It creates the queue if it is missing and the role may, without an error
// that would abort the transaction of the application.
func (a *arguments) send(
	ctx context.Context, db DB, answer any, queue string, jobs []NewJob,
) (err error) {
	if a.function == "enqueue" {
		*answer.(*int64), err = a.enqueue(ctx, db, queue, jobs[0])
		return err
	}
	payloads, headers, hasHeaders := make([][]byte, len(jobs)), make([]map[string]any, len(jobs)), false
	for i, job := range jobs {
		if payloads[i] = job.Payload; len(job.Headers) > 0 {
			headers[i], hasHeaders = job.Headers, true
		}
	}
	var allHeaders any = headers[0]
	selected := "coalesce(%s, 0)"
	if a.many > 0 {
		allHeaders = headers
		a.add("payloads", "jsonb", "["+string(bytes.Join(payloads, []byte(",")))+"]")
		selected = "(SELECT json_agg(job_id ORDER BY ord)::text FROM %s)"
	} else {
		a.add("payload", "jsonb", string(payloads[0]))
	}
	if hasHeaders {
		text, err := marshalStorable("headers", allHeaders)
		if err != nil {
			return fmt.Errorf("jobq: the headers are not JSON-serializable: %w", err)
		}
		a.add("headers", "jsonb", string(text))
	}
	a.add("queue", "text", queue)
	if a.function == "schedule" {
		return a.schedule(ctx, db, queue)
	}
	call, values := a.call()
	return creatingQueue(ctx, db, queue, answer, fmt.Sprintf(selected, call), values...)
}
