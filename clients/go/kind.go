// Package jobq enqueues jobs into jobq, the job queue inside PostgreSQL, and runs them.
//
// A producer needs a Kind and its own connection or transaction. A Worker takes the jobs of its
// queues and calls the handlers that Handle and HandleTx have given it.
package jobq

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
)

// Kind is a kind of job: its name, the queue of its jobs, and the type of their payload.
type Kind[T any] struct {
	name, queue string
}

// Define returns the kind of job that has this name. The payload is T as encoding/json writes it.
// Jobs that were enqueued without a name have the name "".
func Define[T any](name, queue string) Kind[T] {
	return Kind[T]{name, queue}
}

// Enqueue adds a job in the transaction of db and returns its id. If another job has the same
// unique key, it returns the id of that job.
func (k Kind[T]) Enqueue(ctx context.Context, db DB, payload T, options ...Option) (id int64, err error) {
	err = call(ctx, db, &id, "SELECT jobq.enqueue", k.queue, payload, k.named(options))
	return id, err
}

// EnqueueMany adds one job for each payload and returns their ids in the same order. If the server
// refuses some of them, for example because they are too large, their ids are 0, and the error
// names the first of them. The others are enqueued.
func (k Kind[T]) EnqueueMany(ctx context.Context, db DB, payloads []T, options ...Option) ([]int64, error) {
	if len(payloads) == 0 {
		return nil, nil
	}
	var answer string
	err := call(ctx, db, &answer,
		"SELECT string_agg(coalesce(job_id::text, status), ',' ORDER BY ord) FROM jobq.enqueue_many",
		k.queue, payloads, append([]Option{forEach(len(payloads))}, k.named(options)...))
	if err != nil {
		return nil, err
	}
	ids := make([]int64, len(payloads))
	for i, word := range strings.Split(answer, ",") {
		var refused error
		if ids[i], refused = strconv.ParseInt(word, 10, 64); refused != nil && err == nil {
			err = fmt.Errorf("jobq: payloads[%d] was not enqueued: %s", i, word)
		}
	}
	return ids, err
}

// OpenBatch adds the job that runs when all members of a batch have completed. Its id is also the
// id of the batch, for the option Batch and for CloseBatch.
func (k Kind[T]) OpenBatch(ctx context.Context, db DB, payload T, options ...Option) (batch int64, err error) {
	err = call(ctx, db, &batch, "SELECT jobq.open_batch", k.queue, payload, k.named(options))
	return batch, err
}

// CloseBatch says that the batch has all its members. Its own job runs as soon as they have
// completed.
func CloseBatch(ctx context.Context, db DB, batch int64) error {
	var closed bool
	return db.QueryRow(ctx, "SELECT jobq.close_batch($1)", batch).Scan(&closed)
}

// Schedule enqueues a job with this payload at the times of a cron expression, such as
// "30 2 * * mon-fri". The schedule has the name of the kind, unless the option ScheduleName gives
// another one, and replaces an earlier schedule of that name.
func (k Kind[T]) Schedule(ctx context.Context, db DB, cron string, payload T, options ...Option) error {
	own := []Option{set("cron", "text", cron), func(a *arguments) {
		if a.schedule == "" {
			a.schedule = k.name
		}
		a.add("name", "text", a.schedule)
	}}
	if k.name != "" {
		own = append(own, set("job_name", "text", k.name))
	}
	var next *string
	return call(ctx, db, &next, "SELECT schedule::text FROM jobq.schedule", k.queue, payload,
		append(options[:len(options):len(options)], own...))
}

// Enqueued returns the payloads of the jobs of this kind that have not ended, in the order in which
// they were enqueued. It is for tests, and sees what the transaction of db has enqueued.
func (k Kind[T]) Enqueued(ctx context.Context, db DB) (payloads []T, err error) {
	var answer string
	err = db.QueryRow(ctx, `SELECT coalesce(json_agg(payload ORDER BY job_id), '[]')::text FROM jobq.jobs
		WHERE queue = $1 AND coalesce(name, '') = $2
		AND state IN ('ready', 'delayed', 'suspended', 'pending', 'active')`,
		k.queue, k.name).Scan(&answer)
	if err == nil {
		err = json.Unmarshal([]byte(answer), &payloads)
	}
	return payloads, err
}

// Signal sends a message to a job that waits for it with Job.Suspend, or will do so. The answer is
// "ok", "already" if the job has got a signal of this name before, or "not_found".
func Signal(ctx context.Context, db DB, job int64, name string, payload any) (status string, err error) {
	value, err := json.Marshal(payload)
	if err == nil {
		err = db.QueryRow(ctx, "SELECT jobq.signal($1, $2, $3::text::jsonb)", job, name, string(value)).Scan(&status)
	}
	return status, err
}

// named adds the name of the kind to the options.
func (k Kind[T]) named(options []Option) []Option {
	if k.name == "" {
		return options
	}
	return append(options[:len(options):len(options)], set("name", "text", k.name))
}
