package jobq

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"jobq/internal/errtext"
	"jobq/internal/pgjson"
)

var schedulableOptions = map[string]bool{
	"priority": true, "max_attempts": true, "timeout": true, "expires_in": true, "group_key": true,
	"cost": true,
}

// Schedule creates or updates a cron schedule that enqueues this job.
//
// It is safe to call on every application start, because it replaces the schedule with the same
// name. The name defaults to the job name: see [ScheduleName]. The expression has five fields, as
// in "30 2 * * mon-fri", or a form such as "@hourly" or "every 30 seconds". Scheduled jobs have no
// delay or unique key. After downtime, the latest missed run is made up: see [Missed].
//
// To schedule a job more than once, give each schedule a name. Without ScheduleName, the call fails
// if this process has already scheduled the job with a different expression, payload or options.
//
// Schedule names are global. Without ScheduleName, the call fails if the schedule exists in another
// queue. Pass distinct names to schedule a job in several queues, or the existing name to move it.
//
// It requires the manage privilege. An invalid expression or time zone fails with SQLSTATE 22023.
func (d Definition[T]) Schedule(
	ctx context.Context, db DB, cron string, payload T, options ...ScheduleOption,
) error {
	defaults, _ := newCallWithOptions("enqueue", 0, d.defaults([]T{payload}))
	for name := range defaults.args {
		if !schedulableOptions[name] {
			return fmt.Errorf("jobq: cannot schedule job %q because schedules do not support its "+
				"%s option: schedule a separate job that enqueues it", d.name, name)
		}
	}
	options = append([]ScheduleOption{setArg("cron", "text", cron)}, options...)
	undo, err := d.declareIfUnnamed(payload, combineOptions(options))
	if err != nil {
		return err
	}
	if err = d.sendJobs(ctx, db, nil, "schedule", []T{payload}, combineOptions(options)); err != nil {
		undo()
	}
	return err
}

// declareIfUnnamed calls declareSchedule, unless the options include a name.
func (d Definition[T]) declareIfUnnamed(payload T, options optionFunc) (undo func(), err error) {
	a, err := d.buildCall("schedule", []T{payload}, options)
	if err != nil {
		return nil, err
	}
	if _, hasName := a.args["name"]; hasName {
		return func() {}, nil
	}
	text, err := pgjson.EncodePayload(payload)
	if err != nil {
		return nil, err
	}
	return declareSchedule(d.name, a.scheduleContents(d.queue, text))
}

// schedule calls jobq.schedule. A schedule without an explicit name gets the job's name, and must
// not replace a schedule in another queue.
func (a *sqlCall) schedule(ctx context.Context, db DB, queue string) error {
	var nextRun *string
	send := func() error {
		call, values := a.toSQL()
		return queryCreatingQueue(ctx, db, queue, &nextRun, call+"::text", values...)
	}
	if _, hasName := a.args["name"]; hasName {
		return send()
	}
	jobName := a.args["job_name"].value
	a.add("name", "text", jobName)
	if policy, ok := a.args["on_conflict"]; ok && policy.value != string(ConflictReplace) {
		return send()
	}
	// Look up the schedule first, so that a rejected call doesn't create the queue. ConflictKeep
	// then detects a concurrently created schedule. If our snapshot cannot see that schedule, the
	// second pass fails with ConflictError.
	for _, policy := range []ConflictPolicy{ConflictKeep, ConflictError} {
		var current string
		const lookup = "SELECT queue FROM jobq.schedules WHERE name = $1"
		switch err := db.QueryRow(ctx, lookup, jobName).Scan(&current); {
		case errors.Is(err, sql.ErrNoRows):
		case err != nil:
			return errtext.WithHint(err)
		case current != queue:
			return fmt.Errorf("jobq: schedule %q already exists in queue %q. To schedule this job "+
				"in queue %q as well, give each schedule a distinct name. To move the existing "+
				"schedule instead, pass ScheduleName(%[1]q)", jobName, current, queue)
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
