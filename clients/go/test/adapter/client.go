package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"jobq"
)

func keyed(queue string) jobq.Definition[json.RawMessage] {
	key := func(prefix string) func(json.RawMessage) string {
		return func(text json.RawMessage) string {
			var list []any
			must(json.Unmarshal(text, &list))
			return fmt.Sprint(prefix, len(list))
		}
	}
	return jobq.Define[json.RawMessage]("keyed", queue, jobq.Priority(7), jobq.MaxAttempts(9), jobq.Timeout(time.Hour)).
		WithGroupKey(key("g")).WithUniqueKey(key("u"))
}

// sealing is set by the "middleware" command.
var sealing atomic.Bool

// define returns a job definition, with the sealing middleware if it has been enabled.
func define[T any](name, queue string) jobq.Definition[T] {
	kind := jobq.Define[T](name, queue)
	if os.Getenv("JOBQ_BACKOFF") != "" {
		kind = kind.WithBackoff(backoff)
	}
	if sealing.Load() {
		return kind.WithAroundEnqueue(seal).WithAroundJob(unseal)
	}
	return kind
}

func backoff(attempt int, err error) error {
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
	tell(object{"event": "left", "job": fmt.Sprint(job.ID), "error": message})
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
		"error_kind": job.ErrorKind,
	}, nil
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
