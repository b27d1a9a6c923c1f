package jobq

import (
	"context"
	"encoding/json"
	"iter"
	"time"

	"jobq/internal/errtext"
)

const schedulePageSize = 500

// ScheduleInfo is a cron schedule, as returned by [ListSchedules]. Unset fields have their zero
// value.
type ScheduleInfo struct {
	// The schedule's name.
	Name string
	// The queue name.
	Queue string
	// The cron expression.
	Cron string
	// The time zone of the cron expression.
	Timezone string
	// The schedule's state.
	State ScheduleState
	// The policy for runs missed during downtime.
	Missed MissedPolicy
	// What happens if a run is due before the previous job has finished.
	Overlap OverlapPolicy
	// Whether the schedule is paused.
	Paused bool
	// Each job's payload.
	Payload json.RawMessage
	// Each job's headers.
	Headers json.RawMessage
	// The job's priority. Lower numbers start first.
	Priority int
	// Each job's rate limit cost.
	Cost int
	// The maximum random delay for each job.
	Jitter time.Duration
	// The time limit for each attempt.
	Timeout time.Duration
	// Each job's time to live.
	ExpiresIn time.Duration `json:"expires_in"`
	// The job name, which selects the handler.
	JobName string `json:"job_name"`
	// The job's group key, if any.
	GroupKey string `json:"group_key"`
	// The maximum number of attempts, including the first.
	MaxAttempts int `json:"max_attempts"`
	// When the schedule fires next, if ever.
	NextRunAt time.Time `json:"next_run_at"`
	// When the schedule last fired, if ever.
	LastRunAt time.Time `json:"last_run_at"`
	// The ID of the most recently enqueued job.
	LastJobID int64 `json:"last_job_id"`
	// The outcome of the latest run, if any.
	LastOutcome ScheduleOutcome `json:"last_outcome"`
	// Why the schedule is broken or failed to enqueue a job.
	LastError string `json:"last_error"`
}

// listSchedulesSQL returns the query for one page of a queue's schedules, or of all schedules.
func listSchedulesSQL(queue string) string {
	filter := "queue = $2"
	if queue == "" {
		filter = "$2 = ''"
	}
	// The view is already sorted by name. An ORDER BY in the subquery could force a full scan.
	return `SELECT json_agg(` + rowAsJSON("jitter", "timeout", "expires_in") +
		` ORDER BY name)::text
		FROM (SELECT * FROM jobq.schedules WHERE name > $1 AND ` + filter + ` LIMIT $3) v`
}

// ListSchedules iterates over the schedules that your role can read, sorted by name. Pass "" as
// queue to include all queues. It fetches pages as needed, and stops after the first error.
func ListSchedules(ctx context.Context, db DB, queue string) iter.Seq2[*ScheduleInfo, error] {
	query := listSchedulesSQL(queue)
	return paginate(func(after string) (page []*ScheduleInfo, next string, err error) {
		err = db.QueryRow(ctx, query, after, queue, schedulePageSize).Scan(jsonScanner{&page})
		if len(page) == schedulePageSize {
			next = page[len(page)-1].Name
		}
		return page, next, errtext.WithHint(err)
	})
}

// Unschedule deletes a schedule. Jobs that it has already enqueued remain. It returns whether a
// schedule with this name existed and was visible to your role.
func Unschedule(ctx context.Context, db DB, name string) (removed bool, err error) {
	err = db.QueryRow(ctx, "SELECT jobq.unschedule($1)", name).Scan(&removed)
	if err == nil {
		forgetSchedule(name)
	}
	return removed, errtext.WithHint(err)
}
