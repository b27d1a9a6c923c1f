package jobq

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strconv"

	"jobq/internal/errtext"
	"jobq/internal/pgjson"
)

// Enqueue adds a job to the queue.
//
// If db is in a transaction, the job commits or rolls back with it. It requires the enqueue
// privilege. The first enqueue creates the queue, if your role may create queues.
//
// The payload is encoded with encoding/json. Enqueue returns an error if that would lose data, such
// as an unexported field that is set, invalid UTF-8, a large integer in a field of type any, or a
// secret that marshals as a mask. To omit a field on purpose, tag it json:"-".
//
// It returns the job ID. For a duplicate unique key, this is the existing job's ID, or 0 with
// [ConflictSkip]. If a job with another name holds the key, the call fails with SQLSTATE 22023.
//
// If ctx ends after the job has been sent, it may still be enqueued, even if it was waiting for a
// lock. Use a unique key to make a retry safe.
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
	return closed, errtext.WithHint(err)
}

// Enqueued returns the payloads of this definition's unfinished jobs in enqueue order, for test
// assertions. It includes uncommitted jobs in db's transaction. Payloads are returned as stored,
// without running middleware.
func (d Definition[T]) Enqueued(ctx context.Context, db DB) (payloads []T, err error) {
	var payloadsJSON string
	err = db.QueryRow(ctx,
		`SELECT coalesce(json_agg(payload ORDER BY job_id), '[]')::text FROM jobq.jobs
		WHERE (queue = $1 OR $1 LIKE '%*' AND starts_with(queue, left($1, -1)))
		AND coalesce(name, '') = $2
		AND state IN ('ready', 'delayed', 'suspended', 'pending', 'active')`,
		d.queue, d.name).Scan(&payloadsJSON)
	if err == nil {
		err = decodeValue("payloads", []byte(payloadsJSON), &payloads)
	}
	return payloads, errtext.WithHint(err)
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
		if jobs[i].Payload, err = pgjson.EncodePayload(payload); err != nil {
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
		maps.Copy(jobs[i].Headers, a.headers)
	}
	return d.runEnqueueMiddleware(ctx, exposedJobs, send)
}

// enqueue is the fast path for a single job. It calls jobq._enqueue, which is cheapest for the
// server. If that returns NULL, the queue is missing, so enqueue creates it and retries.
func (a *sqlCall) enqueue(ctx context.Context, db DB, queue string, job NewJob) (int64, error) {
	jobOptions := a.encodeJobOptions(job.Headers)
	encoded := encodedJob{
		laneKey: laneKey{queue: queue, inGroup: jobOptions["group_key"] != nil},
		payload: string(job.Payload), name: a.args["name"].value,
	}
	if delete(jobOptions, "name"); len(jobOptions) > 0 {
		text, err := pgjson.Encode("", jobOptions)
		if err != nil {
			return 0, fmt.Errorf("jobq: the headers are not JSON-serializable: %w", err)
		}
		encoded.options = string(text)
	}
	insert := enqueueShared
	// These options can make the job wait for another transaction's locks.
	if jobOptions["unique_key"] != nil || jobOptions["after"] != nil || jobOptions["batch"] != nil {
		insert = insertJob
	}
	for {
		id, err := insert(ctx, db, encoded)
		if err != nil {
			return 0, errtext.WithHint(err)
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
		text, err := pgjson.Encode("headers", allHeaders)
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
