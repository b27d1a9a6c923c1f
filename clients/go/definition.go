// Package jobq enqueues jobs into jobq, the job queue inside PostgreSQL, and runs them.
//
// A producer needs a Definition and its own connection or transaction. A Worker takes the jobs of
// its queues and calls the handlers that Handle and HandleTx have given it.
package jobq

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strconv"
)

// Definition is a kind of job: its name, the queue of its jobs, and the type of their payload.
type Definition[T any] struct {
	name, queue string
	options     []Option
	keys        map[string]func(T) string // by the names of their SQL arguments
	cost        func(T) int
	backoff     BackoffFunc

	aroundEnqueue []EnqueueMiddleware
	aroundJob     []JobMiddleware
}

// Define returns the kind of job that has this name. The payload is T as encoding/json writes it.
// Jobs that were enqueued without a name have the name "". A handler for the name "*" gets the jobs
// that have no other one. The options apply to each enqueue that does not give its own.
func Define[T any](name, queue string, options ...Option) Definition[T] {
	return Definition[T]{name: name, queue: queue, options: options}
}

// WithGroupKey returns the definition with a function that gives each job its group key, or none by
// "".
func (d Definition[T]) WithGroupKey(key func(T) string) Definition[T] {
	return d.withKey("group_key", key)
}

// WithUniqueKey returns the definition with a function that gives each job its unique key, or none
// by "".
func (d Definition[T]) WithUniqueKey(key func(T) string) Definition[T] {
	return d.withKey("unique_key", key)
}

// WithCost returns the definition with a function that gives each job its cost.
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

// Enqueue adds a job in the transaction of db and returns its id. If another job has the same
// unique key, it returns the id of that job.
func (d Definition[T]) Enqueue(ctx context.Context, db DB, payload T, options ...Option) (id int64, err error) {
	err = d.call(ctx, db, &id, "enqueue", []T{payload}, options)
	return id, err
}

// EnqueueMany adds one job for each payload and returns their ids in the same order. It adds all
// jobs or none.
func (d Definition[T]) EnqueueMany(ctx context.Context, db DB, payloads []T, options ...Option) ([]int64, error) {
	if len(payloads) == 0 {
		return nil, nil
	}
	var answer string
	err := d.call(ctx, db, &answer, "enqueue_many", payloads, options)
	if err != nil {
		return nil, err
	}
	var ids []int64
	err = json.Unmarshal([]byte(answer), &ids)
	return ids, err
}

// OpenBatch adds the job that runs when all members of a batch have completed. Its id is also the
// id of the batch, for the option Batch and for CloseBatch.
func (d Definition[T]) OpenBatch(ctx context.Context, db DB, payload T, options ...Option) (batch int64, err error) {
	err = d.call(ctx, db, &batch, "open_batch", []T{payload}, options)
	return batch, err
}

// CloseBatch says that the batch has all its members. Its own job runs as soon as they have
// completed. It returns false if the batch was closed before.
func CloseBatch(ctx context.Context, db DB, batch int64) (closed bool, err error) {
	err = db.QueryRow(ctx, "SELECT jobq.close_batch($1)", batch).Scan(&closed)
	return closed, withHint(err)
}

var forSchedules = map[string]bool{
	"priority": true, "max_attempts": true, "timeout": true, "expires_in": true, "group_key": true,
	"cost": true,
}

// Schedule enqueues a job with this payload at the times of a cron expression, such as "30 2 * *
// mon-fri". The schedule has the name of the definition, unless the option ScheduleName gives
// another one, and replaces an earlier schedule of that name.
func (d Definition[T]) Schedule(ctx context.Context, db DB, cron string, payload T, options ...Option) error {
	own, _ := collect("enqueue", 0, d.defaults([]T{payload}, false))
	for name := range own.named {
		if !forSchedules[name] {
			return fmt.Errorf("jobq: %q has the option %s, which a schedule cannot give to its jobs: "+
				"schedule another job that enqueues this one", d.name, name)
		}
	}
	var next *string
	options = append([]Option{set("cron", "text", cron), ScheduleName(d.name)}, options...)
	return d.call(ctx, db, &next, "schedule", []T{payload}, options)
}

// Enqueued returns the payloads of the jobs of this definition that have not ended, in the order in
// which they were enqueued. It is for tests, and sees what the transaction of db has enqueued. No
// middleware runs, so it reads the payloads as they are stored.
func (d Definition[T]) Enqueued(ctx context.Context, db DB) (payloads []T, err error) {
	var answer string
	err = db.QueryRow(ctx, `SELECT coalesce(json_agg(payload ORDER BY job_id), '[]')::text FROM jobq.jobs
		WHERE queue = $1 AND coalesce(name, '') = $2
		AND state IN ('ready', 'delayed', 'suspended', 'pending', 'active')`,
		d.queue, d.name).Scan(&answer)
	if err == nil {
		err = json.Unmarshal([]byte(answer), &payloads)
	}
	return payloads, err
}

// Signal sends a message to a job that waits for it with Job.Suspend, or will do so. The answer is
// "woken" if the job was waiting for it, else "kept"; "duplicate" if it has a signal with this name
// and UniqueKey, which is the only option; or "not_found". Give a key if the call may be repeated.
func Signal(ctx context.Context, db DB, job int64, name string, payload any,
	options ...Option) (status string, err error) {
	a, err := collect("signal", 0, options)
	if err != nil {
		return "", err
	}
	var key *string
	if given, ok := a.named["unique_key"]; ok {
		key = &given.value
		delete(a.named, "unique_key")
	}
	if len(a.named)+len(a.headers) > 0 {
		return "", fmt.Errorf("jobq: the only option for the signal %q is UniqueKey", name)
	}
	value, err := marshalStorable("payload", payload)
	if err == nil {
		const query = "SELECT jobq.signal($1, $2, $3::text::jsonb, $4)"
		err = db.QueryRow(ctx, query, job, name, string(value), key).Scan(&status)
	}
	return status, err
}

// defaults returns the options of the definition for these payloads.
func (d Definition[T]) defaults(payloads []T, many bool) []Option {
	options := d.options[:len(d.options):len(d.options)]
	for name, key := range d.keys {
		keys := make([]string, len(payloads))
		for i, payload := range payloads {
			keys[i] = key(payload)
		}
		if many {
			options = append(options, setKeys(name+"s", keys))
		} else if keys[0] != "" {
			options = append(options, set(name, "text", keys[0]))
		}
	}
	if d.cost != nil {
		costs := make([]int, len(payloads))
		for i, payload := range payloads {
			costs[i] = d.cost(payload)
		}
		if many {
			return append(options, Costs(costs...))
		}
		return append(options, Cost(costs[0]))
	}
	return options
}

// arguments returns those of an SQL function that adds jobs, except for the queue and the payloads.
func (d Definition[T]) arguments(function string, payloads []T, options []Option) (*arguments, error) {
	many := 0
	if function == "enqueue_many" {
		many = len(payloads)
	}
	a, err := collect(function, many, d.defaults(payloads, many > 0), options)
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
func (d Definition[T]) call(ctx context.Context, db DB, answer any, function string, payloads []T, options []Option) error {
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

// enqueue adds one job by the call that costs the server least. That returns null if the queue has to
// be created.
func (a *arguments) enqueue(ctx context.Context, db DB, queue string, job NewJob) (int64, error) {
	members := a.describe(job.Headers)
	query, values := "SELECT jobq._enqueue($1, $2, $3, NULL)", []any{queue, string(job.Payload), members["name"]}
	if delete(members, "name"); len(members) > 0 {
		text, err := marshalStorable("", members)
		if err != nil {
			return 0, fmt.Errorf("jobq: the headers cannot be written as JSON: %w", err)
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
		if _, err := CreateQueue(ctx, db, queue, OnConflict("keep")); err != nil {
			return 0, err
		}
	}
}

// send runs the statement. It creates the queue if it is missing and the role may, without an error
// that would abort the transaction of the application.
func (a *arguments) send(ctx context.Context, db DB, answer any, queue string, jobs []NewJob) (err error) {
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
	if a.function == "schedule" {
		selected = "%s::text"
	}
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
			return fmt.Errorf("jobq: the headers cannot be written as JSON: %w", err)
		}
		a.add("headers", "jsonb", string(text))
	}
	a.add("queue", "text", queue)
	call, values := a.call()
	return creatingQueue(ctx, db, queue, answer, fmt.Sprintf(selected, call), values...)
}
