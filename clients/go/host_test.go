// Tests for embedding a worker in an application: signals, contexts, configuration and pools.

package jobq_test

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"os"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"jobq"
)

func TestOnlySecondSIGINTAbortsHandlers(t *testing.T) {
	late := make(chan os.Signal, 1) // keep a late signal from killing the test process
	signal.Notify(late, os.Interrupt, syscall.SIGTERM)
	t.Cleanup(func() { signal.Stop(late) })
	name := queue(t, "")
	kind := jobq.Define[int]("sleep", name)
	said := make(events, 10)
	w := worker(t, jobq.Queues{name: 2}, jobq.StopAfter(time.Hour))
	resume := make(chan struct{})
	jobq.Handle(w, kind, func(ctx context.Context, limit int, job *jobq.Job) (any, error) {
		if limit > 0 {
			return said.handler(ctx, limit, job)
		}
		said <- "started"
		<-resume
		return "resumed", ctx.Err()
	})
	_, _ = kind.EnqueueMany(ctx, pool, []int{3600000, 0})
	ended := make(chan error)
	go func() { ended <- w.RunUntilSignal() }()
	said.expect(t, "started", "started")
	for _, s := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGTERM} {
		_ = syscall.Kill(os.Getpid(), s)
		<-late // the worker receives the signal at the same time
		w.Stop()
	}
	close(resume)
	untilValue(t, `completed 1 "resumed"`, state, name)
	equal(t, "handlers aborted before the second SIGINT", len(said), 0)
	until(t, "a second SIGINT to abort the handler", func() bool {
		_ = syscall.Kill(os.Getpid(), syscall.SIGINT)
		return len(said) > 0
	})
	said.expect(t, "stop")
	equal(t, "RunUntilSignal", <-ended, nil)
	w.Stop(0)
}

func TestStoppedWorkerDoesNotConnect(t *testing.T) {
	config := func(context.Context) (*pgx.ConnConfig, error) {
		t.Error("the worker tried to connect after it was stopped")
		return nil, errRollback
	}
	w := jobq.NewWorker(config, jobq.Queues{"mail": 1})
	w.Stop()
	equal(t, "Run() after Stop", w.Run(ctx), nil)
	over, cancel := context.WithCancel(ctx)
	cancel()
	equal(t, "Run() with a cancelled context",
		jobq.NewWorker(config, jobq.Queues{"mail": 1}).Run(over), nil)
}

type path struct{}

func TestMiddlewareContextValuesReachHandler(t *testing.T) {
	name := queue(t, "")
	through := func(place string) jobq.JobMiddleware {
		return func(ctx context.Context, _ *jobq.Job, next jobq.Next) error {
			before, _ := ctx.Value(path{}).(string)
			return next(context.WithValue(ctx, path{}, before+place))
		}
	}
	shared := jobq.Define[int]("do", name).WithAroundJob(through("c")).WithAroundJob(through("d"),
		through("e"))
	kind := shared.WithAroundJob(through("f"))
	shared.WithAroundJob(through("another kind"))
	w := worker(t, jobq.Queues{name: 1}, jobq.UntilEmpty(),
		jobq.AroundJob(through("a"), through("b")))
	var seen []any
	jobq.Handle(w, kind, func(ctx context.Context, _ int, _ *jobq.Job) (any, error) {
		seen = append(seen, ctx.Value(path{}))
		return nil, nil
	})
	outer := context.WithValue(ctx, path{}, "start")
	_, _ = jobq.Perform(outer, w, kind, 0)
	_, _ = kind.Enqueue(ctx, pool, 0)
	equal(t, "RunAllIn", pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		equal(t, "RunAllIn() error", w.RunAllIn(outer, tx, 0), nil)
		return errRollback
	}), errRollback)
	equal(t, "Run()", w.Run(outer), nil)
	equal(t, "context values seen by the handler", seen, "[start startabcdef startabcdef]")
}

func TestHandlersInheritValuesButNotCancellation(t *testing.T) {
	name := queue(t, "")
	w := worker(t, jobq.Queues{name: 3})
	outer, cancel := context.WithTimeout(context.WithValue(ctx, path{}, "shop"), time.Hour)
	defer cancel()
	var started atomic.Int32
	describe := func(ctx context.Context) string {
		if started.Add(1) == 3 {
			cancel()
		}
		<-outer.Done()
		_, hasDeadline := ctx.Deadline()
		return fmt.Sprintf("%v %v %v", ctx.Value(path{}), ctx.Err(), hasDeadline)
	}
	enqueued := func(job string) jobq.Definition[int] {
		kind := jobq.Define[int](job, name)
		must(kind.Enqueue(ctx, pool, 0))
		return kind
	}
	jobq.Handle(w, enqueued("plain"), func(ctx context.Context, _ int, _ *jobq.Job) (any, error) {
		return describe(ctx), nil
	})
	jobq.HandleTx(w, enqueued("tx"), pool,
		func(ctx context.Context, _ int, _ *jobq.Job, _ pgx.Tx) (any, error) {
			return describe(ctx), nil
		})
	jobq.HandleMany(w, enqueued("bulk"), 1, 0,
		func(ctx context.Context, _ []int, _ []*jobq.Job) ([]any, error) {
			return []any{describe(ctx)}, nil
		})
	check(w.Run(outer))
	equal(t, "handlers whose context has Run's values but not its cancellation", value(t,
		`SELECT count(*) FROM jobq.jobs WHERE queue = $1 AND result = '"shop <nil> false"'`,
		name), 3)
}

func TestEnqueueMiddlewareCannotReplaceJob(t *testing.T) {
	replace := func(ctx context.Context, jobs []*jobq.NewJob, next jobq.Next) error {
		jobs[0] = &jobq.NewJob{Payload: []byte(`"sealed"`)}
		return next(ctx)
	}
	_, err := jobq.Define[string]("do", queue(t, "")).WithAroundEnqueue(replace).Enqueue(ctx, pool,
		"secret")
	equal(t, "replacing a job is rejected",
		strings.Contains(fmt.Sprint(err), "remove or replace jobs"), true)
}

// pgx dials again to send a cancel request when a connection breaks.
func TestBrokenConnectionSendsNoCancelRequest(t *testing.T) {
	config := pool.Config().ConnConfig
	dialed := make(chan net.Conn, 10)
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
		dialed <- conn
		return conn, err
	}
	config.TLSConfig, config.Fallbacks = nil, nil // dial only once per connection
	sessions := make(chan *pgconn.PgConn, 10)
	config.AfterConnect = func(_ context.Context, pg *pgconn.PgConn) error {
		sessions <- pg
		return nil
	}
	start(t, jobq.NewWorker(config, jobq.Queues{queue(t, ""): 1}, jobq.Log(newTestLogger(t))))
	first := <-sessions
	_ = (<-dialed).Close()
	<-first.CleanupDone()
	<-sessions
	equal(t, "dials after the connection broke", len(dialed), 1)
}

func TestWorkerAcceptsConnConfig(t *testing.T) {
	name := queue(t, "")
	config := pool.Config().ConnConfig
	var dialed, connected atomic.Int32
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		dialed.Add(1)
		return (&net.Dialer{}).DialContext(ctx, network, address)
	}
	config.AfterConnect = func(context.Context,
		*pgconn.PgConn) error {
		connected.Add(1)
		return nil
	}
	before := fmt.Sprint(config.RuntimeParams)
	equal(t, "Run()",
		jobq.NewWorker(config, jobq.Queues{name: 1}, jobq.UntilEmpty(), jobq.Log(newTestLogger(t))).Run(ctx), nil)
	equal(t, "the worker calls the config's DialFunc and AfterConnect",
		dialed.Load() > 0 && connected.Load() > 0, true)
	equal(t, "the caller's RuntimeParams after Run", config.RuntimeParams, before)

	new2 := must(pgxpool.New2(ctx, "", pgxpool.Options{}))
	defer new2.Close()
	for _, bad := range []*pgx.ConnConfig{nil, {}, new2.Config().ConnConfig} {
		equal(t, "Run()", jobq.NewWorker(bad, jobq.Queues{name: 1}).Run(ctx),
			"jobq: the worker's connection config must be created by pgx.ParseConfig. "+
				"If it comes from pgxpool.New2 or pgx.Connect2, pass the URL instead")
	}
	equal(t, "Run()", worker(t, jobq.Queues{name: 1}, jobq.Groups("")).Run(ctx),
		`jobq: Groups must be "big" or "small", not ""`)
}

func TestPoolSizeWarningSumsSlotsAcrossQueues(t *testing.T) {
	queues(t, "mail", "sms", "other")
	db := stdlib.OpenDBFromPool(pool)
	defer db.Close()
	for limit, warns := range map[int]bool{0: false, 4: true, 5: false} {
		log := newTestLogger(t)
		w := jobq.NewWorker("", jobq.Queues{"mail": 2, "sms": 3, "other": 9}, jobq.UntilEmpty(),
			jobq.Log(log))
		for i, name := range []string{"mail", "mail", "sms"} {
			jobq.HandleSQL(w, jobq.Define[int](fmt.Sprint(i), name), db,
				func(context.Context, int, *jobq.Job, *sql.Tx) (any, error) { return nil, nil })
		}
		db.SetMaxOpenConns(limit)
		equal(t, "Run()", w.Run(ctx), nil)
		equal(t, fmt.Sprint("pool size warning is logged for a pool of ", limit),
			log.has(fmt.Sprint("5 slots, but the handlers' pool has only ", limit, " conn")), warns)
	}
}

func TestClosedPoolStopsWorker(t *testing.T) {
	name := queue(t, "")
	closed, err := pgxpool.New(ctx, "")
	if err != nil {
		t.Fatal(err)
	}
	closed.Close()
	db := stdlib.OpenDBFromPool(pool)
	_ = db.Close()
	for _, with := range []string{"pgx", "sql"} {
		kind := jobq.Define[int](with, name, jobq.MaxAttempts(1))
		w := jobq.NewWorker("", jobq.Queues{name: 1}, jobq.UntilEmpty(), jobq.Log(newTestLogger(t)))
		if with == "pgx" {
			jobq.HandleTx(w, kind, closed,
				func(context.Context, int, *jobq.Job, pgx.Tx) (any, error) { return nil, nil })
		} else {
			jobq.HandleSQL(w, kind, db,
				func(context.Context, int, *jobq.Job, *sql.Tx) (any, error) { return nil, nil })
		}
		ids, _ := kind.EnqueueMany(ctx, pool, make([]int, 2))
		equal(t, "Run reports the closed pool",
			strings.Contains(fmt.Sprint(w.Run(ctx)), "close it only after"), true)
		equal(t, "Health().Healthy with a closed pool", w.Health().Healthy, false)
		for _, id := range ids {
			job, _ := jobq.GetJob(ctx, pool, id)
			equal(t, "a job is requeued when its pool is closed", job.State == jobq.StateReady ||
				job.State == jobq.StateDelayed, true)
			_, _ = jobq.Cancel(ctx, pool, id)
		}
	}
}

func TestPoolExhaustionIsReported(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("do", name)
	for slots, want := range map[int]string{1: "all 1 pool connections",
		3: "2 jobs have been waiting"} {
		small, err := pgxpool.New(ctx, "pool_max_conns=1")
		if err != nil {
			t.Fatal(err)
		}
		log := newTestLogger(t)
		w := worker(t, jobq.Queues{name: slots}, jobq.StuckAfter(time.Millisecond), jobq.Log(log))
		patience, giveUp := context.WithCancel(ctx)
		jobq.HandleTx(w, kind, small, func(context.Context, int, *jobq.Job, pgx.Tx) (any, error) {
			_, _ = small.Exec(patience, "SELECT")
			return nil, nil
		})
		_, _ = kind.EnqueueMany(ctx, pool, make([]int, slots))
		stop := start(t, w)
		until(t, want, func() bool {
			return strings.Contains(fmt.Sprint(w.Health().Problems), want) &&
				log.has("its queues, and have handlers")
		})
		equal(t, "an undersized pool is logged at startup",
			log.has("3 slots, but the handlers' pool has only 1 connections"), slots == 3)
		giveUp()
		until(t, "the pool warning to clear",
			func() bool { return len(w.Health().Problems) == 0 && log.has("are available again") })
		stop()
		small.Close()
	}
}
