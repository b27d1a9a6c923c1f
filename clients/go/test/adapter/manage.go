package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"jobq"
)

// convert converts a value to T with a round trip through JSON.
func convert[T any](value any) (converted T) {
	text, err := json.Marshal(value)
	must(err)
	must(json.Unmarshal(text, &converted))
	return converted
}

// fieldsOf builds a struct from options with snake_case names.
func fieldsOf[T any](options object) T {
	fields := object{}
	for name, value := range options {
		fields[strings.ReplaceAll(name, "_", "")] = value
	}
	return convert[T](fields)
}

func queueSummary(q *jobq.QueueInfo) any {
	if q == nil {
		return nil
	}
	var rateLimit any
	if q.RateLimit != 0 {
		rateLimit = q.RateLimit
	}
	return object{
		"name": q.Name, "paused": q.Paused, "ready": q.Ready, "max_attempts": q.MaxAttempts,
		"rate_limit": rateLimit, "lease": q.Lease.Milliseconds(), "has_oldest": q.OldestReadyAge > 0,
		"completed_total": q.CompletedTotal,
	}
}

// manage handles the management calls for the "client" command.
func manage(db jobq.DB, c command, id int64) (any, error) {
	switch c.Call {
	case "get_queue":
		queue, err := jobq.GetQueue(ctx, db, c.Queue)
		return queueSummary(queue), err
	case "purge_queue":
		return jobq.PurgeQueue(ctx, db, c.Queue,
			options[jobq.PurgeOption](c.Options)...)
	case "retry_dead_jobs":
		return jobq.RetryDeadJobs(ctx, db, c.Queue,
			options[jobq.RetryDeadOption](c.Options)...)
	case "drop_queue":
		return jobq.DropQueue(ctx, db, c.Queue, c.Options["force"] == true)
	case "pause_group":
		return nil, jobq.PauseGroup(ctx, db, c.Queue, c.Key)
	case "resume_group":
		return nil, jobq.ResumeGroup(ctx, db, c.Queue, c.Key)
	case "unblock_group":
		return nil, jobq.UnblockGroup(ctx, db, c.Queue, c.Key, jobq.UnblockRetry)
	case "adopt":
		return nil, jobq.Adopt(ctx, db)
	case "query_jobs":
		query := fieldsOf[jobq.JobQuery](c.Options)
		query.CountOnly = c.Options["limit"] == 0.0
		page, err := jobq.QueryJobs(ctx, db, query)
		payloads := []any{}
		for _, job := range page.Jobs {
			payloads = append(payloads, job.Payload)
		}
		return object{"payloads": payloads, "total": page.Total}, err
	case "get_batch":
		b, err := jobq.GetBatch(ctx, db, id)
		if errors.Is(err, jobq.ErrNotFound) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		return object{
			"open": b.Open, "total": b.Total, "waiting": b.Waiting, "completed": b.Completed,
			"dead": b.Dead, "cancelled": b.Cancelled,
		}, nil
	case "rerun":
		return jobq.Rerun(ctx, db, id)
	case "unschedule":
		return jobq.Unschedule(ctx, db, c.Key)
	case "alter_job":
		if at, ok := c.Options["run_at"]; ok {
			c.Options["run_at"] = timestamp(at)
		}
		return nil, jobq.AlterJob(ctx, db, id, fieldsOf[jobq.JobChanges](c.Options))
	case "delete_jobs":
		var ids []int64
		for _, text := range convert[[]string](c.Jobs) {
			id, err := strconv.ParseInt(text, 10, 64)
			must(err)
			ids = append(ids, id)
		}
		return jobq.DeleteJobs(ctx, db, ids)
	}
	return summarize(db, c, id)
}

// summarize runs the management calls that return lists.
func summarize(db jobq.DB, c command, id int64) ([]any, error) {
	list := []any{}
	switch c.Call {
	case "list_queues":
		queues, err := jobq.ListQueues(ctx, db)
		for _, queue := range queues {
			list = append(list, queueSummary(&queue))
		}
		return list, err
	case "list_workers":
		workers, err := jobq.ListWorkers(ctx, db, c.Queue)
		for _, w := range workers {
			list = append(list, object{
				"name": w.Name, "queue": w.Queue, "state": w.State, "jobs": w.Jobs,
				"slots": w.Slots, "total_slots": w.TotalSlots, "version": w.Version,
			})
		}
		return list, err
	case "list_batch_members":
		for m, err := range jobq.ListBatchMembers(ctx, db, id) {
			if err != nil {
				return nil, err
			}
			list = append(list, object{
				"id": fmt.Sprint(m.ID), "name": m.Name, "state": m.State, "result": m.Result,
				"error": m.Error,
			})
		}
		return list, nil
	case "explain_job":
		explanations, err := jobq.ExplainJob(ctx, db, id)
		for _, explanation := range explanations {
			if explanation.Fix != "" {
				list = append(list, explanation.Kind)
			}
		}
		return list, err
	case "list_schedules":
		for s, err := range jobq.ListSchedules(ctx, db, c.Queue) {
			if err != nil {
				return nil, err
			}
			list = append(list,
				object{"name": s.Name, "queue": s.Queue, "cron": s.Cron, "payload": s.Payload})
		}
		return list, nil
	case "list_jobs":
		for job, err := range jobq.ListJobs(ctx, db, c.Queue, fieldsOf[jobq.JobFilter](c.Options)) {
			if err != nil {
				return nil, err
			}
			list = append(list, job.Payload)
		}
		return list, nil
	case "list_jobs_page":
		for filter, cursor := fieldsOf[jobq.JobFilter](c.Options), ""; ; {
			jobs, next, err := jobq.ListJobsPage(ctx, db, c.Queue, filter, cursor)
			payloads := []any{}
			for _, job := range jobs {
				payloads = append(payloads, job.Payload)
			}
			if list, cursor = append(list, payloads), next; cursor == "" {
				return list, err
			}
		}
	}
	return nil, errors.New("unknown call " + c.Call)
}
