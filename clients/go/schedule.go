package jobq

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
)

var forSchedules = map[string]bool{
	"priority": true, "max_attempts": true, "timeout": true, "expires_in": true, "group_key": true,
	"cost": true,
}

// Schedule creates or updates a cron schedule that enqueues this job.
//
// It is safe to call on every application start, because it replaces the schedule with the same
// name. The name defaults to the job name: see [ScheduleName]. The expression has five fields, as
// in "30 2 * * mon-fri", or a form such as "@hourly" or "every 30 seconds". Scheduled jobs have no
// delay or unique key. Runs missed during downtime are skipped unless you set [Missed].
//
// Schedule names are global. Without ScheduleName, the call fails if the schedule exists in another
// queue. Pass distinct names to schedule a job in several queues, or the existing name to move it.
//
// It requires the manage privilege. An invalid expression or time zone fails with SQLSTATE 22023.
func (d Definition[T]) Schedule(
	ctx context.Context, db DB, cron string, payload T, options ...ScheduleOption,
) error {
	own, _ := collect("enqueue", 0, d.defaults([]T{payload}))
	for name := range own.named {
		if !forSchedules[name] {
			return fmt.Errorf("jobq: cannot schedule job %q because schedules do not support its "+
				"%s option: schedule a separate job that enqueues it", d.name, name)
		}
	}
	options = append([]ScheduleOption{set("cron", "text", cron)}, options...)
	return d.call(ctx, db, nil, "schedule", []T{payload}, combine(options))
}

// schedule calls jobq.schedule. A schedule without an explicit name gets the job's name, and must
// not replace a schedule in another queue.
func (a *arguments) schedule(ctx context.Context, db DB, queue string) error {
	var nextRun *string
	send := func() error {
		call, values := a.call()
		return creatingQueue(ctx, db, queue, &nextRun, call+"::text", values...)
	}
	if _, hasName := a.named["name"]; hasName {
		return send()
	}
	jobName := a.named["job_name"].value
	a.add("name", "text", jobName)
	if policy, ok := a.named["on_conflict"]; ok && policy.value != string(ConflictReplace) {
		return send()
	}
	// Look first, so that a rejected call creates no queue. ConflictKeep then detects a concurrent
	// call that created the schedule, and ConflictError one that our snapshot cannot see.
	for _, policy := range []ConflictPolicy{ConflictKeep, ConflictError} {
		var current string
		const lookup = "SELECT queue FROM jobq.schedules WHERE name = $1"
		switch err := db.QueryRow(ctx, lookup, jobName).Scan(&current); {
		case errors.Is(err, sql.ErrNoRows):
		case err != nil:
			return withHint(err)
		case current != queue:
			return fmt.Errorf("jobq: schedule %q already exists in queue %q. To schedule this job "+
				"in queue %q as well, give each schedule a distinct name. To move the schedule, "+
				"pass ScheduleName(%[1]q)", jobName, current, queue)
		default:
			OnConflict(ConflictReplace).apply(a)
			return send()
		}
		OnConflict(policy).apply(a)
		if err := send(); err != nil || nextRun != nil {
			return err
		}
	}
	return nil
}
