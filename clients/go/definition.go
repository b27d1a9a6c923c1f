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
	keyFuncs    map[string]func(T) string // keyed by SQL argument name
	costFunc    func(T) int
	backoff     BackoffFunc

	aroundEnqueue []EnqueueMiddleware
	aroundJob     []JobMiddleware
}

// Define declares a kind of job whose payload is a T, encoded with encoding/json. The options are
// defaults for every enqueue. It does not access the database, so you can use it in a package-level
// variable.
//
// A handler for the name "*" receives the jobs that have no other handler, but only from its own
// queue, which can be a pattern such as "mail*". Use json.RawMessage as T to accept any payload.
// Jobs enqueued without a name have the name "".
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
	d.costFunc = cost
	return d
}

func (d Definition[T]) withKey(name string, key func(T) string) Definition[T] {
	keys := map[string]func(T) string{}
	for other, function := range d.keyFuncs {
		keys[other] = function
	}
	keys[name], d.keyFuncs = key, keys
	return d
}

// Enqueue adds a job to the queue.
//
// If db is in a transaction, the job commits or rolls back with it. It requires the enqueue
// privilege. The first enqueue creates the queue, if your role may create queues.
//
// The payload is encoded with encoding/json. Enqueue returns an error if that would lose data, such
// as an unexported field that is set, invalid UTF-8, or a large integer in a field of type any. To
// omit a field on purpose, tag it json:"-".
//
// It returns the job ID. For a duplicate unique key, this is the existing job's ID, or 0 with
// [ConflictSkip]. If a job with another name holds the key, the call fails with SQLSTATE 22023.
func (d Definition[T]) Enqueue(
	ctx context.Context, db DB, payload T, options ...EnqueueOption,
) (id int64, err error) {
	err = d.sendJobs(ctx, db, &id, "enqueue", []T{payload}, combineOptions(options))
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
	var idsJSON string
	err := d.sendJobs(ctx, db, &idsJSON, "enqueue_many", payloads, combineOptions(options))
	if err != nil {
		return nil, err
	}
	var ids []int64
	err = json.Unmarshal([]byte(idsJSON), &ids)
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
	err = d.sendJobs(ctx, db, &batch, "open_batch", []T{payload}, combineOptions(options))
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
	var payloadsJSON string
	err = db.QueryRow(ctx,
		`SELECT coalesce(json_agg(payload ORDER BY job_id), '[]')::text FROM jobq.jobs
		WHERE queue = $1 AND coalesce(name, '') = $2
		AND state IN ('ready', 'delayed', 'suspended', 'pending', 'active')`,
		d.queue, d.name).Scan(&payloadsJSON)
	if err == nil {
		err = decodeValue("payloads", []byte(payloadsJSON), &payloads)
	}
	return payloads, withHint(err)
}

// Signal sends a signal to a job, which receives it in [Job.Suspend].
//
// A signal that arrives early is kept until the job waits for it. It requires the manage privilege,
// or enqueue if your role enqueued the job. The only option is [UniqueKey], which deduplicates
// signals with the same name. Use it if the sender may retry, as webhooks do.
//
// The status tells you whether the signal woke the job or was stored for later. If your role has
// only other privileges on the job's queue, the call fails with SQLSTATE 42501.
func Signal(ctx context.Context, db DB, job int64, name string, payload any,
	options ...SignalOption) (status SignalStatus, err error) {
	if err := checkJobIDs(job); err != nil {
		return "", err
	}
	a, err := newCallWithOptions("signal", 0, combineOptions(options))
	if err != nil {
		return "", err
	}
	var key *string
	if arg, ok := a.args["unique_key"]; ok {
		key = &arg.value
	}
	value, err := encodeValue("payload", payload)
	if err != nil {
		return "", fmt.Errorf("jobq: the signal is not JSON-serializable: %w", err)
	}
	const query = "SELECT jobq.signal($1, $2, $3::text::jsonb, $4)"
	err = db.QueryRow(ctx, query, job, name, string(value), key).Scan(&status)
	return status, withHint(err)
}

// defaults returns the definition's options, including those computed from the payloads.
func (d Definition[T]) defaults(payloads []T) optionFunc {
	return func(a *sqlCall) {
		combineOptions(d.options).apply(a)
		for name, key := range d.keyFuncs {
			keys := make([]string, len(payloads))
			for i, payload := range payloads {
				keys[i] = key(payload)
			}
			if a.bulkCount > 0 {
				setKeys(name+"s", keys).apply(a)
			} else if keys[0] != "" {
				a.add(name, "text", keys[0])
			}
		}
		if d.costFunc == nil {
			return
		}
		costs := make([]int, len(payloads))
		for i, payload := range payloads {
			costs[i] = d.costFunc(payload)
		}
		if a.bulkCount > 0 {
			Costs(costs...).apply(a)
		} else {
			Cost(costs[0]).apply(a)
		}
	}
}

// buildCall prepares a call to one of the SQL functions that add jobs. The queue and payload
// arguments are added later.
func (d Definition[T]) buildCall(
	function string, payloads []T, options optionFunc,
) (*sqlCall, error) {
	bulkCount := 0
	if function == "enqueue_many" {
		bulkCount = len(payloads)
	}
	a, err := newCallWithOptions(function, bulkCount, d.defaults(payloads), options)
	if err != nil {
		return nil, err
	}
	if d.name != "" && function == "schedule" {
		a.add("job_name", "text", d.name)
	} else if d.name != "" {
		a.add("name", "text", d.name)
	}
	if _, hasKey := a.args["unique_key"]; bulkCount == 0 && !hasKey &&
		d.keyFuncs["unique_key"] != nil {
		// The key function returned "" for this job, so drop the options that require a unique key.
		for _, name := range []string{"on_conflict", "unique_for", "max_delay"} {
			delete(a.args, name)
		}
	}
	return a, nil
}

// sendJobs runs the enqueue middleware around a call to the given SQL function, and scans the
// function's result into dest.
func (d Definition[T]) sendJobs(
	ctx context.Context, db DB, dest any, function string, payloads []T, options optionFunc,
) error {
	a, err := d.buildCall(function, payloads, options)
	if err != nil {
		return err
	}
	jobs := make([]NewJob, len(payloads))
	for i, payload := range payloads {
		jobs[i] = NewJob{
			Name: d.name, Queue: d.queue, Headers: a.headers, Scheduled: function == "schedule",
		}
		if jobs[i].Payload, err = encodePayload(payload); err != nil {
			return err
		}
	}
	send := func(ctx context.Context) error { return a.send(ctx, db, dest, d.queue, jobs) }
	if len(d.aroundEnqueue) == 0 {
		return send(ctx)
	}
	exposedJobs := make([]*NewJob, len(jobs))
	for i := range jobs {
		exposedJobs[i], jobs[i].Headers = &jobs[i], map[string]any{}
		for name, value := range a.headers {
			jobs[i].Headers[name] = value
		}
	}
	return d.runEnqueueMiddleware(ctx, exposedJobs, send)
}

// enqueue is the fast path for a single job. It calls jobq._enqueue, which is cheapest for the
// server. If that returns NULL, the queue is missing, so enqueue creates it and retries.
func (a *sqlCall) enqueue(ctx context.Context, db DB, queue string, job NewJob) (int64, error) {
	jobOptions := a.encodeJobOptions(job.Headers)
	query, values := "SELECT jobq._enqueue($1, $2, $3, NULL)",
		[]any{queue, string(job.Payload), jobOptions["name"]}
	if delete(jobOptions, "name"); len(jobOptions) > 0 {
		text, err := encodeValue("", jobOptions)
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

// send executes the call. If the queue is missing and the role may create queues, send creates it
// without triggering a server error, which would abort the application's transaction.
func (a *sqlCall) send(
	ctx context.Context, db DB, dest any, queue string, jobs []NewJob,
) (err error) {
	if a.function == "enqueue" {
		*dest.(*int64), err = a.enqueue(ctx, db, queue, jobs[0])
		return err
	}
	payloads, headers, hasHeaders := make([][]byte, len(jobs)),
		make([]map[string]any, len(jobs)), false
	for i, job := range jobs {
		if payloads[i] = job.Payload; len(job.Headers) > 0 {
			headers[i], hasHeaders = job.Headers, true
		}
	}
	var allHeaders any = headers[0]
	selectFormat := "coalesce(%s, 0)"
	if a.bulkCount > 0 {
		allHeaders = headers
		a.add("payloads", "jsonb", "["+string(bytes.Join(payloads, []byte(",")))+"]")
		selectFormat = "(SELECT json_agg(job_id ORDER BY ord)::text FROM %s)"
	} else {
		a.add("payload", "jsonb", string(payloads[0]))
	}
	if hasHeaders {
		text, err := encodeValue("headers", allHeaders)
		if err != nil {
			return fmt.Errorf("jobq: the headers are not JSON-serializable: %w", err)
		}
		a.add("headers", "jsonb", string(text))
	}
	a.add("queue", "text", queue)
	if a.function == "schedule" {
		return a.schedule(ctx, db, queue)
	}
	call, values := a.toSQL()
	return queryCreatingQueue(ctx, db, queue, dest, fmt.Sprintf(selectFormat, call), values...)
}
