package jobq

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"jobq/internal/errtext"
)

const (
	defaultQueryLimit = 100
	maxQueryLimit     = 1000
)

// JobOrder is the sort order of [QueryJobs], by enqueue time and then job ID.
type JobOrder string

// The sort orders.
const (
	NewestFirst JobOrder = "newest"
	OldestFirst JobOrder = "oldest"
)

// JobQuery selects a page of jobs for [QueryJobs].
type JobQuery struct {
	// The queue names. An empty list matches no jobs. Queues that do not exist or that your role
	// cannot read are ignored.
	Queues []string
	// Only jobs in these states. Nil matches all states, but an empty list matches none.
	States []JobState
	// If true, only jobs that have started at least one attempt. If false, only jobs with no
	// attempts. Nil matches both.
	Attempted *bool
	// The sort order. Defaults to NewestFirst.
	Order JobOrder
	// The number of matching jobs to skip.
	Offset int
	// The page size, from 1 to 1000. Defaults to 100.
	Limit int
	// Whether to return only the total, and no jobs.
	CountOnly bool
}

// JobQueryResult is a page of jobs from [QueryJobs].
type JobQueryResult struct {
	// The jobs on this page.
	Jobs []*JobInfo
	// The number of matching jobs on all pages, including finished jobs that are still retained.
	Total int64
}

// jobQuerySQL counts all matching jobs, but fetches full rows only for the requested page. Its
// format argument is the sort direction.
var jobQuerySQL = `WITH matches AS (
		SELECT job_id, enqueued_at FROM jobq.jobs
		WHERE queue = ANY ($1::text::text[]) AND state = ANY ($2::text::text[])
			AND (attempt > 0) = ANY ($3::text::boolean[])
	), page AS (
		SELECT job_id FROM matches ORDER BY enqueued_at %[1]s, job_id %[1]s
		OFFSET $4::text::bigint LIMIT $5::text::int
	)
	SELECT (SELECT count(*) FROM matches),
		coalesce(json_agg(j ORDER BY j.enqueued_at %[1]s, j.job_id %[1]s), '[]')::text
	FROM page, LATERAL ` + jobRowsSQL("jobq.job(page.job_id)")

// QueryJobs returns one page of jobs from several queues, and the total number of matches, for an
// application's admin page.
//
// Its cost grows with the number of jobs in those queues, including their history. To scan a
// large queue, use [ListJobs].
//
// It returns an error if a state or the order is unknown, or the offset or limit is out of range.
func QueryJobs(ctx context.Context, db DB, query JobQuery) (page JobQueryResult, err error) {
	if err := query.validate(); err != nil {
		return page, err
	}
	states, attempted, direction := jobStates, "{true,false}", "DESC"
	if query.States != nil {
		states = query.States
	}
	if query.Attempted != nil {
		attempted = fmt.Sprintf("{%t}", *query.Attempted)
	}
	if query.Order == OldestFirst {
		direction = "ASC"
	}
	limit := cmp.Or(query.Limit, defaultQueryLimit)
	if query.CountOnly {
		limit = 0
	}
	var rows []*jobRow
	err = db.QueryRow(ctx, fmt.Sprintf(jobQuerySQL, direction),
		textArray(query.Queues), textArray(states), attempted,
		strconv.Itoa(query.Offset), strconv.Itoa(limit),
	).Scan(&page.Total, jsonScanner{&rows})
	page.Jobs = make([]*JobInfo, len(rows))
	for i, row := range rows {
		page.Jobs[i] = row.info()
	}
	return page, errtext.WithHint(err)
}

func (q JobQuery) validate() error {
	for _, queue := range q.Queues {
		if strings.HasSuffix(queue, "*") {
			return fmt.Errorf("jobq: each item in Queues must be an exact queue name, as "+
				"returned by ListQueues, not %q", queue)
		}
	}
	for _, state := range q.States {
		if !slices.Contains(jobStates, state) {
			valid := joinStrings(jobStates, ", ")
			return fmt.Errorf("jobq: unknown state %q. Valid values: %s", state, valid)
		}
	}
	switch {
	case q.Order != "" && q.Order != NewestFirst && q.Order != OldestFirst:
		return fmt.Errorf("jobq: unknown order %q. Valid values: newest, oldest", q.Order)
	case q.Offset < 0:
		return fmt.Errorf("jobq: Offset must be a non-negative integer, not %d", q.Offset)
	case q.Limit < 0 || q.Limit > maxQueryLimit:
		return fmt.Errorf("jobq: Limit must be between 1 and %d, not %d", maxQueryLimit, q.Limit)
	}
	return nil
}
