package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"jobq"
)

// definition returns the job definition for a command, with its defaults. A default that is a list
// becomes a function of the payload, which is an index into that list.
func definition(name, queue string, defaults object) jobq.Definition[json.RawMessage] {
	fixed := maps.Clone(defaults)
	for _, derived := range []string{"group_key", "unique_key", "cost"} {
		delete(fixed, derived)
	}
	kind := define[json.RawMessage](name, queue, options[jobq.EnqueueOption](fixed)...)
	if keys, ok := defaults["group_key"]; ok {
		kind = kind.WithGroupKey(byPayload[string](keys))
	}
	if keys, ok := defaults["unique_key"]; ok {
		kind = kind.WithUniqueKey(byPayload[string](keys))
	}
	if costs, ok := defaults["cost"]; ok {
		kind = kind.WithCost(byPayload[int](costs))
	}
	return kind
}

func byPayload[T any](list any) func(json.RawMessage) T {
	return func(index json.RawMessage) T { return convert[[]T](list)[convert[int](index)] }
}

// withHeaders applies the "headers" option of enqueue_many, which has one element per job. The
// Headers option applies to all jobs, so elements that differ have to be set by middleware.
func withHeaders(
	kind jobq.Definition[json.RawMessage], given object,
) jobq.Definition[json.RawMessage] {
	list := convert[[]object](given["headers"])
	delete(given, "headers")
	if len(list) == 0 {
		return kind
	}
	if !slices.ContainsFunc(list, func(h object) bool { return !reflect.DeepEqual(h, list[0]) }) {
		given["headers"] = list[0]
		return kind
	}
	setHeaders := func(ctx context.Context, jobs []*jobq.NewJob, next jobq.Next) error {
		for i, job := range jobs {
			maps.Copy(job.Headers, list[i])
		}
		return next(ctx)
	}
	return kind.WithAroundEnqueue(setHeaders)
}

// sealing is set by the "middleware" command.
var sealing atomic.Bool

// define returns a job definition, with the sealing middleware if it has been enabled.
func define[T any](name, queue string, defaults ...jobq.EnqueueOption) jobq.Definition[T] {
	kind := jobq.Define[T](name, queue, defaults...)
	if os.Getenv("JOBQ_BACKOFF") != "" {
		kind = kind.WithBackoff(backoff)
	}
	if sealing.Load() {
		return kind.WithAroundEnqueue(seal).WithAroundJob(unseal)
	}
	return kind
}

func backoff(attempt int, err error) error {
	tell(object{"event": "backoff", "attempt": attempt})
	switch err.Error() {
	case "no delay":
		return nil
	case "throw":
		panic("broken backoff")
	case "negative":
		return jobq.RetryIn(-time.Second, err)
	case "give up", "throw discard":
		return jobq.Discard("enough")
	}
	return jobq.RetryIn(time.Duration(attempt)*time.Hour, err)
}

func seal(ctx context.Context, jobs []*jobq.NewJob, next jobq.Next) error {
	for _, job := range jobs {
		job.Payload, _ = json.Marshal(object{"sealed": job.Payload})
		job.Headers["tenant"] = "shop"
	}
	return next(ctx)
}

func unseal(ctx context.Context, job *jobq.Job, next jobq.Next) error {
	var outer struct{ Sealed json.RawMessage }
	must(json.Unmarshal(job.Payload(), &outer))
	job.SetPayload(outer.Sealed)
	return next(ctx)
}

func observe(ctx context.Context, job *jobq.Job, next jobq.Next) error {
	var tenant, message any
	job.Header("tenant", &tenant)
	tell(object{"event": "entered", "job": fmt.Sprint(job.ID), "tenant": tenant})
	if err := next(ctx); err != nil {
		message = err.Error()
	}
	tell(object{"event": "left", "job": fmt.Sprint(job.ID), "error": message, "outcome": job.Outcome()})
	return nil
}

func subscribe(c command) error {
	sub, err := jobq.Subscribe(ctx, pool, c.Queue, c.Events...)
	if err != nil {
		return err
	}
	go func() {
		for {
			event, err := sub.Next(ctx)
			must(err)
			var job any
			if event.JobID != 0 {
				job = fmt.Sprint(event.JobID)
			}
			tell(object{"event": "reported", "kind": event.Event, "job": job})
		}
	}()
	return nil
}

func useClient(db jobq.DB, c command) (any, error) {
	id, _ := strconv.ParseInt(c.Job, 10, 64)
	var job *jobq.JobInfo
	var err error
	switch c.Call {
	case "cancel":
		return jobq.Cancel(ctx, db, id)
	case "retry":
		return jobq.Retry(ctx, db, id)
	case "create_queue":
		return jobq.CreateQueue(ctx, db, c.Queue,
			options[jobq.QueueOption](c.Options)...)
	case "count_jobs":
		return jobq.CountJobs(ctx, db, c.Queue)
	case "pause_queue":
		return nil, jobq.PauseQueue(ctx, db, c.Queue, "")
	case "resume_queue":
		return nil, jobq.ResumeQueue(ctx, db, c.Queue)
	case "find_job":
		if id, err = jobq.FindJob(ctx, db, c.Queue, c.Key); err == nil {
			return fmt.Sprint(id), nil
		}
	case "get_job":
		job, err = jobq.GetJob(ctx, db, id)
	case "wait_job":
		limited, cancel := context.WithTimeout(ctx, time.Duration(c.Timeout)*time.Millisecond)
		defer cancel()
		job, err = jobq.WaitJob(limited, db, id)
	default:
		return manage(db, c, id)
	}
	if errors.Is(err, jobq.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return object{
		"id": fmt.Sprint(job.ID), "queue": job.Queue, "name": job.Name, "state": job.State, "ended": job.Ended(),
		"attempt": job.Attempt, "result": job.Result, "last_error": job.LastError,
		"round": job.Round, "error_kind": job.ErrorKind, "result_dropped": dropReason(job.ResultDropped),
	}, nil
}

func dropReason(err error) any {
	if dropped, ok := errors.AsType[*jobq.ResultDroppedError](err); ok {
		return dropped.Reason
	}
	return nil
}

func runInTransaction(db jobq.DB, c command) (states []jobq.JobState, err error) {
	w := jobq.NewWorker(url, jobq.Queues{c.Queue: 1})
	jobq.HandleTx(w, define[payload]("tx", c.Queue), pool, play)
	jobq.Handle(w, define[payload]("do", c.Queue), func(ctx context.Context, p payload, job *jobq.Job) (any, error) {
		return play(ctx, p, job, nil)
	})
	jobs := convert[[]command](c.Jobs)
	ids := make([]int64, len(jobs))
	for i, one := range jobs {
		kind := define[json.RawMessage](*one.Name, c.Queue)
		if ids[i], err = kind.Enqueue(ctx, db, one.Payload,
			options[jobq.EnqueueOption](one.Options)...); err != nil {
			return nil, err
		}
	}
	var failed *jobq.HandlerError
	if err := w.RunAllIn(ctx, db, interval(c.Ahead)); err != nil && !errors.As(err, &failed) {
		return nil, err
	}
	for _, id := range ids {
		job, err := jobq.GetJob(ctx, db, id)
		if err != nil {
			return nil, err
		}
		states = append(states, job.State)
	}
	return states, nil
}
