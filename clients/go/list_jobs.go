package jobq

import (
	"cmp"
	"context"
	"fmt"
	"iter"

	"jobq/internal/pgjson"
)

// AnyFinishedState selects completed, cancelled and expired jobs in a [JobFilter]. It is never the
// state of a job.
const AnyFinishedState JobState = "finished"

// JobFilter is a set of filters for [ListJobs] and [ListJobsPage]. A job must match all of them.
// The zero value matches every job.
type JobFilter struct {
	// Only jobs in this state, which can also be AnyFinishedState. Defaults to all states.
	State JobState
	// Only jobs with this name.
	Name string
	// Only jobs in this group.
	GroupKey string
	// Only jobs whose payload contains this JSON value, as with PostgreSQL's @> operator.
	Has any
	// Only jobs whose payload contains this text in any string or number, ignoring case.
	HasText string
	// Only jobs with this error kind. Requires StateDead.
	ErrorKind string
	// Jobs per page, from 1 to 1000. Defaults to 100.
	PageSize int
}

// ListJobs iterates over a queue's jobs, fetching pages as needed.
//
// Jobs are listed state by state: waiting jobs roughly in the order in which they will run, and
// dead and finished jobs newest first. It requires the read privilege. Iteration stops after the
// first error.
//
// The list is not a snapshot. A job whose state, priority or start time changes can be missed or
// repeated, so collect the jobs before you alter them.
func ListJobs(
	ctx context.Context, db DB, queue string, filter JobFilter,
) iter.Seq2[*JobInfo, error] {
	return paginate(func(cursor string) ([]*JobInfo, string, error) {
		return ListJobsPage(ctx, db, queue, filter, cursor)
	})
}

// ListJobsPage fetches one page of [ListJobs], for pagination in an API or web page. Pass "" as the
// first cursor, and then the returned cursor with the same filter. It returns the jobs and the next
// cursor, which is "" after the last page. Only the last page can be short or empty.
func ListJobsPage(
	ctx context.Context, db DB, queue string, filter JobFilter, cursor string,
) (jobs []*JobInfo, next string, err error) {
	a, err := filter.buildCall()
	if err != nil {
		return nil, "", err
	}
	a.add("queue", "text", queue)
	// The server scans a limited number of jobs per call, so filling a page can take several calls.
	for size := cmp.Or(filter.PageSize, 100); ; {
		a.add("max_jobs", "int", fmt.Sprint(size-len(jobs)))
		if cursor != "" {
			a.add("start_after", "text", cursor)
		}
		var rows []struct {
			jobRow
			Next string
		}
		call, values := a.toSQL()
		query := "(SELECT json_agg(j)::text FROM " + jobRowsSQL(call) + ")"
		if _, err := queryIfQueueExists(ctx, db, queue, jsonScanner{&rows},
			query, values...); err != nil {
			return nil, "", err
		}
		cursor = ""
		for _, row := range rows {
			cursor = row.Next
			if row.ID != 0 {
				jobs = append(jobs, row.info())
			}
		}
		if cursor == "" || len(jobs) >= size {
			return jobs, cursor, nil
		}
	}
}

func (f JobFilter) buildCall() (*sqlCall, error) {
	a := newSQLCall("list_jobs")
	for name, value := range map[string]string{
		"state": string(f.State), "name": f.Name, "group_key": f.GroupKey, "has_text": f.HasText,
		"error_kind": f.ErrorKind,
	} {
		if value != "" {
			a.add(name, "text", value)
		}
	}
	if f.Has != nil {
		has, err := pgjson.Encode("Has", f.Has)
		if err != nil {
			return nil, fmt.Errorf("jobq: the filter is not JSON-serializable: %w", err)
		}
		a.add("has", "jsonb", string(has))
	}
	return a, a.err
}
