package jobq

import (
	"cmp"
	"context"
	"fmt"
	"iter"
)

// JobFilter selects the jobs for ListJobs and ListJobsPage. The zero value selects all jobs.
type JobFilter struct {
	// State is "ready", "delayed", "suspended", "pending", "active", "dead", "completed",
	// "cancelled", "expired", or "finished" for the last three.
	State     string
	Name      string
	GroupKey  string
	Has       any    // the payload contains this JSON value, as with PostgreSQL's @> operator
	HasText   string // a string or number in the payload contains this text, ignoring case
	ErrorKind string // as in JobInfo; needs the State "dead"
	PageSize  int    // jobs per page, up to 1000; the default is 100
}

// ListJobs iterates over a queue's jobs, one state after the other: waiting jobs roughly in the
// order in which they will run, and dead and finished jobs newest first. It fetches one page at a
// time, so a job that changes its state, priority or start time meanwhile can be missed or repeated.
// Collect the jobs before you alter them. It stops after the first error.
//
// A queue that nothing has created yet has no jobs, if the role may create queues.
func ListJobs(ctx context.Context, db DB, queue string, filter JobFilter) iter.Seq2[*JobInfo, error] {
	return paged(func(cursor string) ([]*JobInfo, string, error) {
		return ListJobsPage(ctx, db, queue, filter, cursor)
	})
}

// ListJobsPage returns one page of ListJobs, for example for a web page. Pass "" as the first
// cursor, and then the returned one with the same filter. After the last page, next is "".
func ListJobsPage(
	ctx context.Context, db DB, queue string, filter JobFilter, cursor string,
) (jobs []*JobInfo, next string, err error) {
	a, err := filter.arguments()
	if err != nil {
		return nil, "", err
	}
	a.add("queue", "text", queue)
	// The server limits how many jobs one call examines, so filling a page can take several.
	for size := cmp.Or(filter.PageSize, 100); ; {
		a.add("max_jobs", "int", fmt.Sprint(size-len(jobs)))
		if cursor != "" {
			a.add("start_after", "text", cursor)
		}
		var rows []struct {
			JobInfo
			Next string
		}
		call, values := a.call()
		query := "(SELECT json_agg(j)::text FROM " + jobRows(call) + ")"
		if _, err := ifQueueExists(ctx, db, queue, jsonInto{&rows}, query, values...); err != nil {
			return nil, "", err
		}
		cursor = ""
		for _, row := range rows {
			cursor = row.Next
			if row.ID != 0 {
				jobs = append(jobs, &row.JobInfo)
			}
		}
		if cursor == "" || len(jobs) >= size {
			return jobs, cursor, nil
		}
	}
}

func (f JobFilter) arguments() (*arguments, error) {
	a := newArguments("list_jobs")
	for name, value := range map[string]string{
		"state": f.State, "name": f.Name, "group_key": f.GroupKey, "has_text": f.HasText,
		"error_kind": f.ErrorKind,
	} {
		if value != "" {
			a.add(name, "text", value)
		}
	}
	if f.Has != nil {
		has, err := marshalStorable("Has", f.Has)
		if err != nil {
			return nil, fmt.Errorf("jobq: the filter cannot be written as JSON: %w", err)
		}
		a.add("has", "jsonb", string(has))
	}
	return a, a.err
}
