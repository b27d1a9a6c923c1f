// Misusing the API must produce a clear error, never a silent no-op.

package jobq_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"jobq"
)

func TestCreateQueuePreservesUnspecifiedSettings(t *testing.T) {
	name := queue(t, ", max_attempts => 7")
	created, err := jobq.CreateQueue(ctx, pool, name, jobq.Setting("lease", time.Minute),
		jobq.Setting("aging", true),
		jobq.Setting("events", []string{"dead"}), jobq.Setting("group_rate_limit", 5))
	equal(t, "CreateQueue() on an existing queue", []any{created, err}, []any{false, nil})
	untilValue(t, "7 00:01:00 t {dead} 5",
		"SELECT concat_ws(' ', max_attempts, lease, aging, events, group_rate_limit) FROM jobq.queues WHERE queue = $1", name)
}

func TestRunAllInRunsRateLimitedJobs(t *testing.T) {
	name := queue(t, ", rate_limit => 2, rate_burst => 40")
	kind := jobq.Define[int]("call", name, jobq.Cost(100), jobq.MaxAttempts(1))
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(_ context.Context, n int, job *jobq.Job) (any, error) {
		if n == 4 {
			return nil, jobq.CoolDownGroup(time.Hour)
		}
		return nil, job.Log(errRollback)
	})
	tx, err := pool.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer tx.Rollback(ctx)
	ids, _ := kind.EnqueueMany(ctx, tx, []int{1, 2, 3, 4})
	err = w.RunAllIn(ctx, tx, time.Hour)
	equal(t, "CoolDownGroup fails for a job with no group key",
		strings.Contains(fmt.Sprint(err), "CoolDownGroup requires a job with a group key"), true)
	var lines string
	err = tx.QueryRow(ctx,
		"SELECT json_agg(line)::text FROM unnest($1::bigint[]) id, jobq.job_log(id)", ids).Scan(&lines)
	equal(t, "query error and number of job log lines",
		[]any{err, strings.Count(lines, "rollback")}, "[<nil> 3]")
}

func TestConcurrentSuspendIsRejected(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("wait", name)
	w := worker(t, jobq.Queues{name: 1})
	first := make(chan error, 2)
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		// Lock the job so that the first wait is still in progress when the second one starts.
		tx, err := pool.Begin(ctx)
		if err != nil {
			return nil, err
		}
		_, _ = tx.Exec(ctx, "SELECT jobq.step($1, $2, 'lock', '1')", job.ID, job.Token)
		ends := make(chan error)
		for _, signal := range []string{"a", "b"} {
			go func() {
				_, err := job.Suspend(ctx, signal, jobq.Forever, nil)
				ends <- err
			}()
		}
		first <- <-ends
		_ = tx.Rollback(ctx)
		return nil, <-ends
	})
	_, _ = kind.Enqueue(ctx, pool, 1)
	start(t, w)
	equal(t, "the error suggests SuspendAny",
		strings.Contains(fmt.Sprint(<-first), "SuspendAny"), true)
}

func TestSuspendInsideStepRequiresStepContext(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("wait", name)
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		return jobq.Step(ctx, job, "round", func(context.Context) (bool, error) {
			_, err := job.Suspend(ctx, "vote", jobq.Forever, nil)
			return strings.Contains(fmt.Sprint(err), "use the context"), nil
		})
	})
	_, _ = kind.Enqueue(ctx, pool, 1)
	start(t, w)
	untilValue(t, "completed 1 true", state, name)
}

func TestStepRejectsOuterContextUnlessParallel(t *testing.T) {
	kind := jobq.Define[int]("steps", "unused")
	w := jobq.NewWorker("", jobq.Queues{"unused": 1})
	jobq.Handle(w, kind, func(outer context.Context, _ int, job *jobq.Job) (any, error) {
		refused := func(ctx context.Context, name string) bool {
			_, err := jobq.Step(ctx, job, name,
				func(context.Context) (int, error) { return 0, nil })
			return strings.Contains(fmt.Sprint(err), "use the context")
		}
		return jobq.Step(outer, job, "round", func(round context.Context) ([]bool, error) {
			parallel := make(chan bool)
			go func() { parallel <- refused(outer, "beside") }()
			first := []bool{<-parallel, refused(round, "a"), refused(outer, "b")}
			return jobq.Step(round, job, "part", func(part context.Context) ([]bool, error) {
				return append(first, refused(part, "c"), refused(round, "d")), nil
			})
		})
	})
	result, err := jobq.Perform(ctx, w, kind, 0)
	equal(t, "which steps were rejected", []any{string(result), err},
		[]any{"[false,false,true,false,true]", nil})
}

func TestTransactionRetryReusesStepNames(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("wait", name)
	w := worker(t, jobq.Queues{name: 1})
	tries := 0
	jobq.HandleTx(w, kind, pool,
		func(ctx context.Context, _ int, job *jobq.Job, _ pgx.Tx) (any, error) {
			_, err := jobq.Step(ctx, job, "round", func(ctx context.Context) (bool, error) {
				end := make(chan error) // ctx identifies the step, even in another goroutine
				go func() { end <- stepWith(ctx, job, "vote", nil) }()
				return true, <-end
			})
			if tries++; tries == 1 {
				err = &pgconn.PgError{Code: "40001"}
			}
			return tries, err
		})
	id, _ := kind.Enqueue(ctx, pool, 1)
	start(t, w)
	untilValue(t, "completed 1 2", state, name)
	untilValue(t, "1", "SELECT count(*) FROM jobq._timeline($1) WHERE name = 'round/vote'", id)
}

func TestPerformDeliversRepeatedSignalsInOrder(t *testing.T) {
	kind := jobq.Define[int]("poll", "unused")
	w := jobq.NewWorker("", jobq.Queues{"unused": 1})
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		for votes, vote := "", ""; ; votes += vote {
			if ok, err := job.Suspend(ctx, "vote", time.Hour, &vote); !ok {
				return votes, err
			}
		}
	})
	result, err := jobq.Perform(ctx, w, kind, 0,
		jobq.Signals{"vote": "a"}, jobq.Signals{"vote": "b"}, jobq.Signals{"vote": nil})
	equal(t, "Perform() with repeated signals", []any{string(result), err}, []any{`"ab"`, nil})
}

func TestSnoozeReturnedAsResultIsTreatedAsError(t *testing.T) {
	kind, snooze := jobq.Define[int]("do", "unused"), fmt.Errorf("busy: %w", jobq.Snooze(time.Hour))
	w := worker(t, jobq.Queues{"unused": 1})
	jobq.Handle(w, kind, func(context.Context, int, *jobq.Job) (any, error) { return snooze, nil })
	_, err := jobq.Perform(ctx, w, kind, 0)
	equal(t, "Perform() error", err, snooze)
}

func TestOutcomesWorkWithErrorsAs(t *testing.T) {
	var discard *jobq.DiscardError
	var snooze *jobq.SnoozeError
	var retry *jobq.RetryInError
	err := errors.Join(jobq.Discard("never"), jobq.CoolDownQueue(time.Hour, "busy"),
		jobq.RetryIn(time.Minute, errRollback))
	if !errors.As(err, &discard) || !errors.As(err, &snooze) || !errors.As(err, &retry) {
		t.Fatal("errors.As did not find every outcome")
	}
	equal(t, "fields", []any{discard.Reason, snooze.Delay, snooze.Reason, retry.Delay, retry.Err},
		"[never 1h0m0s busy 1m0s rollback]")
}

func TestInvalidBackoffResultFallsBackToQueueBackoff(t *testing.T) {
	name := queue(t, ", backoff => 'fixed', backoff_base => '1 hour'")
	for _, choice := range []error{errRollback, jobq.Snooze(0)} {
		kind := jobq.Define[int]("do", name).WithBackoff(func(int, error) error { return choice })
		log := newTestLogger(t)
		w := worker(t, jobq.Queues{name: 1}, jobq.UntilEmpty(), jobq.Log(log))
		jobq.Handle(w, kind, func(context.Context, int, *jobq.Job) (any, error) {
			return nil, errRollback
		})
		must(kind.Enqueue(ctx, pool, 0))
		check(w.Run(ctx))
		equal(t, "job outcome", value(t, state, name), "delayed 1 rollback")
		equal(t, "the invalid backoff result is logged",
			log.has("did not return RetryIn, Discard or nil"), true)
	}
}

func TestConcurrentUnnamedSchedulesDoNotReplaceEachOther(t *testing.T) {
	queues(t, "tenant_a", "tenant_b")
	tx := must(pool.Begin(ctx))
	defer tx.Rollback(ctx)
	// SQL stands in for another process, because this one would reject the second call at once.
	must(tx.Exec(ctx, "SELECT jobq.schedule('digest', '0 0 29 2 *', 'tenant_a')"))
	second := make(chan error)
	go func() { second <- jobq.Define[int]("digest", "tenant_b").Schedule(ctx, pool, "0 0 29 2 *", 0) }()
	untilValue(t, "1", `SELECT count(*) FROM pg_stat_activity
		WHERE datname = current_database() AND wait_event_type = 'Lock' AND query ~ 'cron =>'`)
	check(tx.Commit(ctx))
	equal(t, "the second Schedule call is rejected",
		strings.Contains(fmt.Sprint(<-second), `exists in queue "tenant_a"`), true)
	equal(t, "the schedule's queue",
		value(t, "SELECT queue FROM jobq.schedules WHERE name = 'digest'"),
		"tenant_a")
}

func TestNilHandlerOrPoolPanics(t *testing.T) {
	kind, w := jobq.Define[int]("do", "unused"), worker(t, jobq.Queues{"unused": 1})
	panics := func(argument string, register func()) {
		defer func() {
			equal(t, "panic", recover(), "jobq: the "+argument+` for jobs named "do" is nil`)
		}()
		register()
	}
	panics("handler", func() { jobq.Handle(w, kind, nil) })
	panics("handler", func() { jobq.HandleTx(w, kind, pool, nil) })
	panics("handler", func() { jobq.HandleMany(w, kind, 1, 0, nil) })
	panics("pool", func() { jobq.HandleTx(w, kind, nil, nil) })
	panics("database", func() { jobq.HandleSQL(w, kind, nil, nil) })
	panics("begin function", func() { jobq.HandleIn[int, pgx.Tx](w, kind, nil, nil) })
}

func TestDurationWithoutUnitIsExplained(t *testing.T) {
	const want = "30*time.Second"
	_, err := jobq.Define[int]("call", queue(t, ""), jobq.Timeout(30)).Enqueue(ctx, pool, 1)
	if !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("Enqueue() = %v, want an error containing %q", err, want)
	}
}

func TestPayloadAndResultErrorsSuggestAFix(t *testing.T) {
	name, log := queue(t, ", max_attempts => 1"), newTestLogger(t)
	w := worker(t, jobq.Queues{name: 1}, jobq.Log(log))
	kind := jobq.Define[int]("call", name)
	jobq.Handle(w, kind, func(context.Context, int, *jobq.Job) (any, error) { return t.Name, nil })
	_, _ = jobq.Define[any]("call", name).EnqueueMany(ctx, pool, []any{"one", 1})
	defer start(t, w)()
	for _, advice := range []string{"Change the type", "To store no result"} {
		until(t, advice, func() bool { return log.has(advice) })
	}
}
