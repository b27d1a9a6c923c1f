package jobq

import (
	"context"
	"encoding/json"
	"iter"
	"time"
)

const schedulePageSize = 500

// ScheduleInfo is a cron schedule. The fields are columns of the view jobq.schedules, and have
// their zero value for NULL.
type ScheduleInfo struct {
	Name, Queue, Cron, Timezone string
	State, Missed, Overlap      string
	Paused                      bool
	Payload, Headers            json.RawMessage
	Priority, Cost              int
	Jitter, Timeout             time.Duration
	ExpiresIn                   time.Duration `json:"expires_in"`
	JobName                     string        `json:"job_name"`
	GroupKey                    string        `json:"group_key"`
	MaxAttempts                 int           `json:"max_attempts"`
	NextRunAt                   time.Time     `json:"next_run_at"`
	LastRunAt                   time.Time     `json:"last_run_at"`
	LastJobID                   int64         `json:"last_job_id"`
	LastOutcome                 string        `json:"last_outcome"`
	LastError                   string        `json:"last_error"`
}

var schedulePage = `SELECT json_agg(` + rowAsJSON("jitter", "timeout", "expires_in") +
	` ORDER BY name)::text
	FROM (SELECT * FROM jobq.schedules WHERE name > $1 AND $2 IN ('', queue)
		ORDER BY name LIMIT $3) v`

// ListSchedules iterates over a queue's schedules, sorted by name. If queue is "", it lists all
// that the role can read. It fetches one page at a time, and stops after the first error.
func ListSchedules(ctx context.Context, db DB, queue string) iter.Seq2[*ScheduleInfo, error] {
	return paged(func(after string) (page []*ScheduleInfo, next string, err error) {
		err = db.QueryRow(ctx, schedulePage, after, queue, schedulePageSize).Scan(jsonInto{&page})
		if len(page) == schedulePageSize {
			next = page[len(page)-1].Name
		}
		return page, next, withHint(err)
	})
}

// Unschedule removes a schedule, but not the jobs that it has enqueued. It returns false if the
// role can read no schedule with this name.
func Unschedule(ctx context.Context, db DB, name string) (removed bool, err error) {
	err = db.QueryRow(ctx, "SELECT jobq.unschedule($1)", name).Scan(&removed)
	return removed, withHint(err)
}
