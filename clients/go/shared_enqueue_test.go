// Concurrent enqueues on a pgx pool. The conformance suite covers lost responses.

package jobq_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"weak"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"jobq"
)

type callerKey struct{}

// enqueueSpy is a pool that records its enqueue statements, and can make them hang.
type enqueueSpy struct {
	*pgxpool.Pool
	kind jobq.Definition[string]

	hangNext atomic.Int32  // how many more statements will hang
	hanging  atomic.Int32  // how many are hanging
	resume   chan struct{} // a hanging statement waits for this, or for its context

	mu         sync.Mutex
	sizes      []int // jobs per statement
	withCaller int   // statements that ran in a caller's context
}

func newEnqueueSpy(t *testing.T, size int32, change func(*pgxpool.Config)) *enqueueSpy {
	s := &enqueueSpy{kind: jobq.Define[string]("send", queue(t, "")), resume: make(chan struct{})}
	config := must(pgxpool.ParseConfig(""))
	config.MaxConns, config.ConnConfig.Tracer = size, s
	if change != nil {
		change(config)
	}
	s.Pool = must(pgxpool.NewWithConfig(ctx, config))
	t.Cleanup(s.Close)
	return s
}

func (s *enqueueSpy) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (s *enqueueSpy) TraceQueryStart(
	ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData,
) context.Context {
	if !strings.Contains(query.SQL, "_enqueue") {
		return ctx
	}
	payloads, _ := query.Args[1].([]string)
	s.mu.Lock()
	s.sizes = append(s.sizes, max(len(payloads), 1))
	if ctx.Value(callerKey{}) != nil {
		s.withCaller++
	}
	s.mu.Unlock()
	if s.hangNext.Add(-1) >= 0 {
		s.hanging.Add(1)
		defer s.hanging.Add(-1)
		select {
		case <-s.resume:
		case <-ctx.Done():
		}
	}
	return ctx
}

type enqueueResult struct {
	id  int64
	err error
}

// begin starts one enqueue per payload, and returns a function that waits for their results.
func (s *enqueueSpy) begin(ctx context.Context, payloads ...string) func() []enqueueResult {
	results := make([]enqueueResult, len(payloads))
	var calls sync.WaitGroup
	for i, payload := range payloads {
		calls.Go(func() {
			results[i].id, results[i].err = s.kind.Enqueue(
				context.WithValue(ctx, callerKey{}, i), s.Pool, payload, jobq.Priority(i))
		})
	}
	return func() []enqueueResult { calls.Wait(); return results }
}

// hang starts two enqueues that hang, so that later calls have to wait for a sender.
func (s *enqueueSpy) hang(t *testing.T) func() []enqueueResult {
	s.hangNext.Store(2)
	results := s.begin(ctx, "first", "second")
	until(t, "two statements to hang", func() bool { return s.hanging.Load() == 2 })
	return results
}

// pend is like begin, but returns once the calls are pending. The pool must be full.
func (s *enqueueSpy) pend(
	t *testing.T, ctx context.Context, payloads ...string,
) func() []enqueueResult {
	want := jobq.PendingEnqueues(s.Pool, t.Name()) + len(payloads)
	results := s.begin(ctx, payloads...)
	until(t, "pending calls", func() bool { return jobq.PendingEnqueues(s.Pool, t.Name()) == want })
	return results
}

func countErrors(results []enqueueResult, target error) (n int) {
	for _, result := range results {
		if errors.Is(result.err, target) {
			n++
		}
	}
	return n
}

func TestSharedEnqueuesGetTheirOwnJobsOrErrors(t *testing.T) {
	for _, mode := range []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe,
		pgx.QueryExecModeDescribeExec, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	} {
		t.Run(mode.String(), func(t *testing.T) {
			s := newEnqueueSpy(t, 2,
				func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode })
			run(t, "SELECT jobq.alter_queue('"+t.Name()+"', max_payload_bytes => 50)")
			payloads := []string{strings.Repeat("x", 99), "", "NULL", "\\n\"\n'{,}", "é", "$1"}
			first, results := s.hang(t), s.pend(t, ctx, payloads...)
			close(s.resume)
			first()
			for i, result := range results() {
				equal(t, "the call failed", result.err != nil, i == 0)
				if i > 0 {
					equal(t, "stored job", value(t, `SELECT concat(name, priority, payload #>> '{}')
						FROM jobq.job($1)`, result.id), fmt.Sprint("send", i, payloads[i]))
				}
			}
			equal(t, "jobs", value(t, "SELECT count(*) FROM jobq.jobs WHERE queue = $1", t.Name()), 7)
			equal(t, "largest statement", slices.Max(s.sizes), len(payloads))
			equal(t, "statements in a caller's context", s.withCaller, 2)
		})
	}
}

func TestSharedEnqueuesAreLimitedAndOutlastClose(t *testing.T) {
	for name, c := range map[string]struct {
		payloads []string
		sizes    string
	}{
		"jobs":  {make([]string, 1100), "[1 1 100 500 500]"},
		"bytes": {slices.Repeat([]string{strings.Repeat("x", 240000)}, 10), "[1 1 2 4 4]"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newEnqueueSpy(t, 2, nil)
			first, results := s.hang(t), s.pend(t, ctx, c.payloads...)
			go close(s.resume)
			s.Close()
			equal(t, "successes", countErrors(append(first(), results()...), nil), len(c.payloads)+2)
			equal(t, "statement sizes", slices.Sorted(slices.Values(s.sizes)), c.sizes)
		})
	}
}

func TestSharedEnqueuesFollowTheirContexts(t *testing.T) {
	s := newEnqueueSpy(t, 2, nil)
	first := s.hang(t)
	var cancels [3]context.CancelFunc
	var results [3]func() []enqueueResult
	for i := range results {
		var limited context.Context
		limited, cancels[i] = context.WithCancel(ctx)
		results[i] = s.pend(t, limited, "cancelled")
	}
	giveUp := func(i int) {
		cancels[i]()
		equal(t, "error", results[i]()[0].err, context.Canceled)
	}
	giveUp(0)
	s.hangNext.Store(1)
	s.resume <- struct{}{}
	until(t, "the shared statement", func() bool { return s.hangNext.Load() == 0 })
	giveUp(1)
	until(t, "two statements to hang", func() bool { return s.hanging.Load() == 2 })
	giveUp(2)
	until(t, "the statement to be cancelled", func() bool { return s.hanging.Load() == 1 })
	close(s.resume)
	equal(t, "successes", countErrors(first(), nil), 2)
	equal(t, "statement sizes", s.sizes, "[1 1 2]")
}

func TestEnqueueDoesNotWaitBehindHangingStatements(t *testing.T) {
	s := newEnqueueSpy(t, 3, nil)
	first := s.hang(t)
	for range 2 { // the second round finds an idle connection, and has to wait for the timer
		equal(t, "successes", countErrors(s.begin(ctx, "a", "b", "c")(), nil), 3)
	}
	close(s.resume)
	first()
}

func TestGroupedEnqueuesDoNotShareWithOthers(t *testing.T) {
	s := newEnqueueSpy(t, 2, nil)
	first := s.hang(t)
	others := s.pend(t, ctx, "a", "b")
	var grouped sync.WaitGroup
	grouped.Go(func() { must(s.kind.Enqueue(ctx, s.Pool, "c", jobq.GroupKey("g"))) })
	until(t, "a second lane", func() bool { return jobq.EnqueueLanes(s.Pool) == 2 })
	close(s.resume)
	grouped.Wait()
	equal(t, "successes", countErrors(append(first(), others()...), nil), 4)
	equal(t, "largest statement", slices.Max(s.sizes), 2)
}

func TestCancelledSharedStatementIsNotSentAgain(t *testing.T) {
	s := newEnqueueSpy(t, 2, func(config *pgxpool.Config) {
		config.ConnConfig.RuntimeParams["statement_timeout"] = "100"
	})
	tx := must(pool.Begin(ctx))
	must(tx.Exec(ctx, "LOCK jobq_internal.job IN SHARE MODE"))
	first := s.hang(t)
	others := s.pend(t, ctx, "a", "b", "c")
	close(s.resume)
	equal(t, "successes", countErrors(append(first(), others()...), nil), 0)
	check(tx.Rollback(ctx))
	equal(t, "statement sizes", s.sizes, "[1 1 3]")
}

func TestStreamOfEnqueuesYieldsToQueriesAndClose(t *testing.T) {
	for _, size := range []int32{2, 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			s := newEnqueueSpy(t, size, nil)
			var streams sync.WaitGroup
			var successes atomic.Int32
			for range 20 {
				streams.Go(func() {
					for s.begin(ctx, "")()[0].err == nil {
						successes.Add(1)
					}
				})
			}
			until(t, "the stream", func() bool { return successes.Load() > 100 })
			must(s.Exec(ctx, "SELECT"))
			s.Close()
			streams.Wait()
			equal(t, "jobs", value(t, "SELECT count(*) FROM jobq.jobs WHERE queue = $1", t.Name()),
				successes.Load())
		})
	}
}

func TestEnqueuesAreNotSharedIfCallersCouldDifferOrWait(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*pgxpool.Config)
		option jobq.EnqueueOption
	}{
		"one connection": {change: func(c *pgxpool.Config) { c.MaxConns = 1 }},
		"PrepareConn": {change: func(c *pgxpool.Config) {
			c.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
		}},
		"BeforeAcquire": {change: func(c *pgxpool.Config) {
			//lint:ignore SA1019 it is deprecated, but pgx still calls it
			c.BeforeAcquire = func(context.Context, *pgx.Conn) bool { return true }
		}},
		"unique key":   {option: jobq.UniqueKey("key")},
		"dependencies": {option: jobq.After()},
	} {
		t.Run(name, func(t *testing.T) {
			s := newEnqueueSpy(t, 2, c.change)
			if c.option != nil {
				s.kind = jobq.Define[string]("send", t.Name(), c.option)
			}
			equal(t, "successes", countErrors(s.begin(ctx, make([]string, 20)...)(), nil), 20)
			equal(t, "statements in a caller's context", s.withCaller, 20)
		})
	}
}

func TestFailedConnectionAttemptFailsOneEnqueue(t *testing.T) {
	var attempts atomic.Int32
	resume := make(chan struct{})
	s := newEnqueueSpy(t, 2, func(config *pgxpool.Config) {
		config.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
			if attempts.Add(1) > 4 {
				return nil
			}
			<-resume
			return errRollback
		}
	})
	first := s.begin(ctx, "first", "second")
	until(t, "two connection attempts", func() bool { return attempts.Load() == 2 })
	others := s.pend(t, ctx, make([]string, 9)...)
	close(resume)
	equal(t, "failures", countErrors(first(), errRollback), 2)
	equal(t, "at most two more failures", countErrors(others(), nil) >= 7, true)
}

func TestSharedEnqueuesCreateTheirQueueOrFailTogether(t *testing.T) {
	s := newEnqueueSpy(t, 2, nil)
	run(t, "SELECT jobq.drop_queue('"+t.Name()+"')")
	equal(t, "successes", countErrors(s.begin(ctx, make([]string, 9)...)(), nil), 9)

	config := must(pgxpool.ParseConfig(""))
	config.BeforeConnect = func(context.Context, *pgx.ConnConfig) error { return errRollback }
	broken := &enqueueSpy{Pool: must(pgxpool.NewWithConfig(ctx, config)), kind: s.kind}
	equal(t, "failures", countErrors(broken.begin(ctx, make([]string, 9)...)(), errRollback), 9)

	closed := weak.Make(broken.Pool)
	broken.Close()
	broken.Pool = nil
	until(t, "the pool to be collected", func() bool { runtime.GC(); return closed.Value() == nil })
}
