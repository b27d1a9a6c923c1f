package jobq_test

// Tests that ordinary mistakes give an error, and not a wrong result.

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"

	"jobq"
)

func contains(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("got %v, want it to contain %q", got, want)
	}
}

func TestWaitOfZeroIsAnError(t *testing.T) {
	name := queue(t, ", backoff => 'fixed', backoff_base => '1 hour'")
	nap := jobq.Define[time.Duration]("nap", name)
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, nap, func(ctx context.Context, d time.Duration, job *jobq.Job) (any, error) {
		return job.Suspend(ctx, "nap", d, nil)
	})
	start(t, w)
	for timeout, want := range map[time.Duration]string{
		jobq.Forever:            "suspended 0",
		jobq.NoWait:             "completed 1 false",
		time.Until(time.Time{}): "completed 1 false",
		0: "delayed 1 jobq: a timeout of 0 is ambiguous: pass jobq.Forever to wait indefinitely, " +
			"or jobq.NoWait to time out at once",
	} {
		must(nap.Enqueue(ctx, pool, timeout))
		untilValue(t, want, state, name)
	}
	equal(t, "Perform() with NoWait", string(must(jobq.Perform(ctx, w, nap, jobq.NoWait))), false)
	_, err := jobq.Perform(ctx, w, nap, 0)
	contains(t, err, "jobq.Forever")
}

func TestQueueSettingsAcceptForever(t *testing.T) {
	name := queue(t, ", keep_dead => '1 day', timeout => '1 day'")
	equal(t, "KeepDead", must(jobq.GetQueue(ctx, pool, name)).KeepDead, 24*time.Hour)
	must(jobq.CreateQueue(ctx, pool, name, jobq.KeepDead(jobq.Forever),
		jobq.Timeout(jobq.Forever), jobq.KeepCompleted(jobq.Forever)))
	settings := must(jobq.GetQueue(ctx, pool, name))
	equal(t, "settings", []any{settings.KeepDead, settings.Timeout, settings.KeepCompleted},
		[]any{jobq.Forever, time.Duration(0), 36525 * 24 * time.Hour})
}

func TestEveryReaderSeesADroppedResult(t *testing.T) {
	name := queue(t, ", events => '{completed}'")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(context.Context, int, *jobq.Job) (any, error) {
		return struct{ rows int }{200}, nil
	})
	events := must(jobq.Subscribe(ctx, pool, name))
	batch := must(kind.OpenBatch(ctx, pool, 0))
	id := must(kind.Enqueue(ctx, pool, 0, jobq.Batch(batch)))
	start(t, w)
	isDropped := func(holder any, result json.RawMessage, err error) {
		t.Helper()
		equal(t, "errors.Is", errors.Is(err, jobq.ErrResultDropped), true)
		contains(t, err, "unexported field rows")
		equal(t, "json.Unmarshal fails", json.Unmarshal(result, new(any)) != nil, true)
		must(json.Marshal(holder))
	}
	job := must(jobq.WaitJob(ctx, pool, id))
	isDropped(job, job.Result, job.ResultDropped)
	contains(t, job.ResultDropped, fmt.Sprint("job ", id))
	jobs, _, err := jobq.ListJobsPage(ctx, pool, name, jobq.JobFilter{State: job.State}, "")
	check(err)
	isDropped(jobs, jobs[0].Result, jobs[0].ResultDropped)
	jobs = must(jobq.QueryJobs(ctx, pool,
		jobq.JobQuery{Queues: []string{name}, States: []jobq.JobState{job.State}})).Jobs
	isDropped(jobs, jobs[0].Result, jobs[0].ResultDropped)
	for member, err := range jobq.ListBatchMembers(ctx, pool, batch) {
		check(err)
		isDropped(member, member.Result, member.ResultDropped)
	}
	event := must(events.Next(ctx))
	isDropped(event, event.Result, event.ResultDropped)
	result, err := jobq.Perform(ctx, w, kind, 0)
	isDropped(nil, result, err)
}

func TestTransactionCommitsIfTheServerRejectsItsResult(t *testing.T) {
	name := queue(t, ", max_attempts => 1")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 1})
	jobq.HandleTx(w, kind, pool, func(context.Context, int, *jobq.Job, pgx.Tx) (any, error) {
		return json.Number("1e999999"), nil
	})
	must(kind.Enqueue(ctx, pool, 0))
	start(t, w)
	untilValue(t, `completed 1 {"jobq_dropped": "the server rejected it with SQLSTATE 22003"}`,
		state, name)
}

func TestStepCanReturnTheResultOfExec(t *testing.T) {
	kind, w := jobq.Define[int]("do", "unused"), worker(t, jobq.Queues{"unused": 1})
	db := stdlib.OpenDBFromPool(pool)
	defer db.Close()
	const query = "SELECT generate_series(1, 3)"
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		tag := must(jobq.Step(ctx, job, "pgx",
			func(ctx context.Context) (pgconn.CommandTag, error) { return pool.Exec(ctx, query) }))
		result, err := jobq.Step(ctx, job, "sql",
			func(ctx context.Context) (any, error) { return db.ExecContext(ctx, query) })
		typed := must(jobq.Step(ctx, job, "typed",
			func(ctx context.Context) (sql.Result, error) { return db.ExecContext(ctx, query) }))
		return []any{tag.RowsAffected(), result, must(typed.RowsAffected())}, err
	})
	equal(t, "results", string(must(jobq.Perform(ctx, w, kind, 0))), `[3,{"rows_affected":3},3]`)
}

func TestRunAllInStopsACancelledWorkflow(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 1})
	tx := must(pool.Begin(ctx))
	defer tx.Rollback(ctx)
	var steps []jobq.CancelStatus
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		for _, step := range []string{"load", "publish"} {
			status, err := jobq.Step(ctx, job, step, func(ctx context.Context) (jobq.CancelStatus, error) {
				return jobq.Cancel(ctx, tx, job.ID)
			})
			if err != nil {
				return nil, err
			}
			steps = append(steps, status)
		}
		return nil, nil
	})
	id := must(kind.Enqueue(ctx, tx, 0))
	check(w.RunAllIn(ctx, tx, 0))
	equal(t, "steps and state", []any{len(steps), must(jobq.GetJob(ctx, tx, id)).State},
		[]any{1, jobq.StateCancelled})
}

func TestCatchAllIgnoresAJobNamedLikeItInAnotherQueue(t *testing.T) {
	w := worker(t, jobq.Queues{"a": 1, "b": 1})
	jobq.Handle(w, jobq.Define[int]("*", "a"),
		func(context.Context, int, *jobq.Job) (any, error) { return nil, nil })
	_, err := jobq.Perform(ctx, w, jobq.Define[int]("*", "b"), 0)
	contains(t, err, "no handler")
}

func TestLogsEscapeWhatTheyCannotHold(t *testing.T) {
	name, log := queue(t, ", max_attempts => 1"), newTestLogger(t)
	kind := jobq.Define[int]("a\nb\x1b\u0085\u2028", name)
	w := worker(t, jobq.Queues{name: 1}, jobq.Log(log))
	jobq.Handle(w, kind, func(_ context.Context, _ int, job *jobq.Job) (any, error) {
		return nil, errors.Join(job.Log("a\xff\x00"), job.Log([]string{"\x00"}))
	})
	id := must(kind.Enqueue(ctx, pool, 0))
	start(t, w)
	untilValue(t, "completed 1", state, name)
	equal(t, "job log", value(t, "SELECT jsonb_agg(line)::text FROM jobq.job_log($1)", id),
		`["a\\xff\\x00", ["\\u0000"]]`)
	until(t, "the worker warns, and escapes the job name", func() bool {
		return log.has(`(a\nb\x1b\u0085\u2028) has a log line that is not stored in full: value[0]`)
	})
}
