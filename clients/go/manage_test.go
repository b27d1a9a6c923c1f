package jobq_test

// The conformance scenarios cover the management calls. These tests cover what is specific to Go.

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/stdlib"

	"jobq"
)

func TestQueueSettingsCoversEverySQLSetting(t *testing.T) {
	var names []string
	for _, field := range reflect.VisibleFields(reflect.TypeFor[jobq.QueueSettings]()) {
		names = append(names, field.Tag.Get("json"))
	}
	slices.Sort(names)
	equal(t, "QueueSettings JSON tags", strings.Join(names, " "), value(t, `
		SELECT string_agg(a, ' ' ORDER BY a COLLATE "C") FROM pg_proc, unnest(proargnames) a
		WHERE oid = 'jobq.alter_queue'::regproc AND a NOT IN ('queue', 'reset')`))
}

func TestGetQueueReadsDurationsThroughDatabaseSQL(t *testing.T) {
	name := queue(t, `, timeout => '1500 ms', backoff_cap => '1 h', group_lease => '1 min',
		alert_dead => 1, alert_dead_interval => '1 day', keep_dead => '100 years'`)
	db := stdlib.OpenDBFromPool(pool)
	defer db.Close()
	info, err := jobq.GetQueue(ctx, jobq.SQL(db), name)
	equal(t, "error", err, nil)
	equal(t, "durations", []any{info.Timeout, info.AlertDeadInterval}, "[1.5s 24h0m0s]")
}

func TestEmptyFilterListMatchesNoJobs(t *testing.T) {
	name := queue(t, "")
	value(t, "SELECT count(jobq.enqueue($1)) FROM generate_series(1, 2)", name)
	value(t, "SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue($1)", name)
	retried, err1 := jobq.RetryDeadJobs(ctx, pool, name, jobq.JobIDs())
	purged, err2 := jobq.PurgeQueue(ctx, pool, name, jobq.States())
	statuses, err3 := jobq.DeleteJobs(ctx, pool, nil)
	equal(t, "retried, purged and deleted jobs", []any{retried, purged, statuses}, "[0 0 []]")
	equal(t, "errors", errors.Join(err1, err2, err3), nil)
}

func TestListSchedulesReadsAllPages(t *testing.T) {
	name := queue(t, "")
	value(t, `SELECT count(jobq.schedule('page ' || n, '0 0 29 2 *', $1, timeout => '1 min'))
		FROM generate_series(1000, 1500) n`, name)
	next := 1000
	for schedule, err := range jobq.ListSchedules(ctx, pool, name) {
		equal(t, "error", err, nil)
		equal(t, "name", schedule.Name, fmt.Sprint("page ", next))
		equal(t, "timeout", schedule.Timeout, time.Minute)
		next++
	}
	equal(t, "number after the last listed schedule", next, 1501)
}

func TestRunningJobsCountAgainstLoweredConcurrency(t *testing.T) {
	name := queue(t, "")
	kind, finish := jobq.Define[int]("wait", name), make(chan struct{})
	var started atomic.Int32
	w := worker(t, jobq.Queues{name: 3})
	jobq.Handle(w, kind, func(context.Context, int, *jobq.Job) (any, error) {
		running := w.Health().Running
		started.Add(1)
		<-finish
		return running, nil
	})
	start(t, w)
	_, _ = kind.EnqueueMany(ctx, pool, []int{1, 1, 1})
	until(t, "three jobs to start", func() bool { return started.Load() == 3 })
	const slots = "SELECT max(slots) FROM jobq.workers WHERE queue = $1"
	equal(t, "error", w.SetQueues(nil), nil)
	untilValue(t, "<nil>", slots, name)
	equal(t, "error", w.SetQueues(jobq.Queues{name: 1}), nil)
	untilValue(t, "1", slots, name)
	equal(t, "Health().Running after lowering concurrency", w.Health().Running, 3)
	_, _ = kind.EnqueueMany(ctx, pool, []int{2, 2, 2})
	close(finish)
	untilValue(t, "111",
		"SELECT string_agg(result::text, '') FROM jobq.jobs WHERE queue = $1 AND payload = '2'", name)
}

func TestRunAllWorksUnderSerializableIsolation(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("echo", name)
	w := jobq.NewWorker("default_transaction_isolation=serializable", jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(_ context.Context, n int, _ *jobq.Job) (any, error) { return n, nil })
	id, _ := kind.Enqueue(ctx, pool, 7)
	equal(t, "error", w.RunAll(ctx, 0), nil)
	equal(t, "state", value(t, "SELECT state FROM jobq.job($1)", id), "completed")
}

func TestUntilEmptyExitsWithNoQueues(t *testing.T) {
	w := worker(t, nil, jobq.UntilEmpty())
	limited, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	equal(t, "error", w.Run(limited), nil)
	equal(t, "Health().Problems",
		w.Health().Problems, "[the worker has stopped: no queues are configured]")
}

func TestWorkerReportsExitReason(t *testing.T) {
	log := newTestLogger(t)
	w := worker(t, jobq.Queues{queue(t, ""): 1}, jobq.Log(log))
	limited, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	equal(t, "error", w.Run(limited), nil)
	const why = "the worker has stopped: context deadline exceeded"
	equal(t, "the exit reason is logged", log.has(why), true)
	equal(t, "Health reports the exit reason", slices.Contains(w.Health().Problems, why), true)
}

func TestQueryJobsQuotesQueueNames(t *testing.T) {
	name := queue(t, "")
	value(t, "SELECT jobq.enqueue($1)", name)
	db := stdlib.OpenDBFromPool(pool)
	defer db.Close()
	for other, want := range map[string]int{name: 1, "a," + name: 0, `a","` + name: 0, `{\`: 0} {
		page, err := jobq.QueryJobs(ctx, jobq.SQL(db), jobq.JobQuery{Queues: []string{other}})
		equal(t, other, []any{page.Total, len(page.Jobs), err}, []any{want, want, nil})
	}
}

func TestListBatchMembersReadsAllPages(t *testing.T) {
	kind := jobq.Define[int]("do", queue(t, ""))
	batch := must(kind.OpenBatch(ctx, pool, 0))
	ids := must(kind.EnqueueMany(ctx, pool, make([]int, 1001), jobq.Batch(batch)))
	var listed []int64
	for member, err := range jobq.ListBatchMembers(ctx, pool, batch) {
		listed = append(listed, must(member, err).ID)
	}
	equal(t, "ListBatchMembers() IDs", listed, ids)
}

func TestStartupMessageListsAtMostTenQueues(t *testing.T) {
	log, patterns := newTestLogger(t), jobq.Queues{}
	for n := range 12 {
		patterns[fmt.Sprintf("start%02d*", n)] = n + 1
	}
	w := worker(t, patterns, jobq.Name("w"), jobq.Log(log), jobq.UntilEmpty())
	check(w.RunAll(ctx, 0))
	equal(t, "log output from RunAll", log.text, "")
	check(w.Run(ctx))
	equal(t, "the startup message lists the first queues",
		log.has(`worker "w" started on queues: start00* (1 slot), start01*`), true)
	equal(t, "the startup message stops after ten queues",
		log.has("start09* (10 slots), and 2 more"), true)
}
