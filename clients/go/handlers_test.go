package jobq_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"jobq"
)

func TestWithQueueServesAQueuePerTenant(t *testing.T) {
	queues(t, "tenant_1", "tenant_2")
	log := newTestLogger(t)
	sync := jobq.Define[int]("sync", "tenant_*", jobq.Priority(7))
	w := worker(t, jobq.Queues{"tenant_1": 1, "tenant_2": 1}, jobq.Log(log))
	var chunks []string
	jobq.HandleMany(w, sync, 3, time.Minute,
		func(_ context.Context, payloads []int, jobs []*jobq.Job) ([]any, error) {
			chunks = append(chunks, fmt.Sprint(jobs[0].Queue, payloads, jobs[0].Priority))
			return nil, nil
		})
	must(sync.WithQueue("tenant_2").EnqueueMany(ctx, pool, []int{1, 2, 3}))
	equal(t, "Enqueued()", must(sync.Enqueued(ctx, pool)), "[1 2 3]")
	stop := start(t, w)
	untilValue(t, "3", "SELECT completed_total FROM jobq.queues WHERE queue = 'tenant_2'")
	stop()
	equal(t, "chunks", chunks, "[tenant_2[1 2 3] 7]")
	equal(t, "warned about the pattern", log.has("does not process"), false)
}

func TestPerformFollowsTheWorkersRules(t *testing.T) {
	parent, child := jobq.Define[string]("parent", "q"), jobq.Define[int]("child", "t_*")
	w := worker(t, jobq.Queues{"*": 1})
	jobq.Handle(w, child, func(context.Context, int, *jobq.Job) (any, error) { return 1, nil })
	keyed := child.WithQueue("t_1").WithUniqueKey(func(int) string { return "k" })
	children := map[string]jobq.Definition[int]{
		"<nil>":                  child.WithQueue("t_1"),
		`only serves "t_*"`:      child.WithQueue("other"),
		"to the pattern":         child,
		"derives its unique key": keyed,
	}
	run := func(ctx context.Context, which string, job *jobq.Job) (any, error) {
		return jobq.Run[int](ctx, job, "child", children[which], 0)
	}
	jobq.Handle(w, parent, run)
	jobq.HandleTx(w, parent.WithQueue("tx"), pool,
		func(ctx context.Context, _ string, job *jobq.Job, _ pgx.Tx) (any, error) {
			_, _ = run(ctx, "<nil>", job)
			return nil, nil
		})
	expect := func(kind jobq.Definition[string], want string) {
		if _, err := jobq.Perform(ctx, w, kind, want); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("Perform() error = %v, want %q", err, want)
		}
	}
	for want := range children {
		expect(parent, want)
	}
	expect(parent.WithQueue("tx"), "a transactional handler cannot wait")
}

func TestHandlerLimitsApplyInTheTestHelpers(t *testing.T) {
	name := queue(t, "")
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, jobq.Define[int]("charge", name, jobq.MaxAttempts(1)),
		func(context.Context, int, *jobq.Job) (any, error) { return nil, errors.New("declined") })
	const enqueue = "SELECT jobq.enqueue($1, '1', 'charge')"
	tx := must(pool.Begin(ctx))
	must(tx.Exec(ctx, enqueue, name))
	_ = w.RunAllIn(ctx, tx, 0)
	var outcome string
	check(tx.QueryRow(ctx, state, name).Scan(&outcome))
	check(tx.Rollback(ctx))
	equal(t, "job after RunAllIn", outcome, "dead 1 declined")
	value(t, enqueue, name)
	_ = w.RunAll(ctx, 0)
	equal(t, "job after RunAll", value(t, state, name), "dead 1 declined")
}

// The handler returns one job's handover as the whole chunk's error.
func TestHandoverInAChunkCostsNoJobAnAttempt(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("post", name)
	w := worker(t, jobq.Queues{name: 1})
	jobq.HandleMany(w, kind, 3, time.Minute,
		func(ctx context.Context, _ []int, jobs []*jobq.Job) ([]any, error) {
			w.Stop()
			_, err := jobq.Step(ctx, jobs[0], "post",
				func(context.Context) (any, error) { return nil, nil }, jobq.MaxAttempts(1))
			return nil, err
		})
	must(kind.EnqueueMany(ctx, pool, []int{1, 2, 3}))
	check(w.Run(ctx))
	equal(t, "released jobs", value(t, `SELECT count(*) FROM jobq.jobs
		WHERE queue = $1 AND state = 'ready' AND attempt = 0`, name), 3)
}

func TestHandoverInAChunkWaitsForTheOtherJobsSteps(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("post", name)
	w := worker(t, jobq.Queues{name: 1})
	jobq.HandleMany(w, kind, 2, time.Minute,
		func(ctx context.Context, _ []int, jobs []*jobq.Job) ([]any, error) {
			handedOver := make(chan error, 1)
			_, err := jobq.Step(ctx, jobs[1], "slow", func(context.Context) (any, error) {
				w.Stop()
				go func() {
					_, err := jobq.Step(ctx, jobs[0], "post",
						func(context.Context) (any, error) { return nil, nil }, jobq.MaxAttempts(1))
					handedOver <- err
				}()
				select {
				case err := <-handedOver:
					t.Errorf("the handover did not wait for this step: %v", err)
					handedOver <- err
				case <-time.After(100 * time.Millisecond):
				}
				return nil, nil
			}, jobq.MaxAttempts(1))
			check(err)
			return nil, <-handedOver
		})
	must(kind.EnqueueMany(ctx, pool, []int{1, 2}))
	check(w.Run(ctx))
	equal(t, "released jobs", value(t, `SELECT count(*) FROM jobq.jobs
		WHERE queue = $1 AND state = 'ready' AND attempt = 0`, name), 2)
}
