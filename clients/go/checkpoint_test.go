package jobq_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"jobq"
)

func TestTransactionRetryDiscardsCheckpoint(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 1})
	var found []bool
	jobq.HandleTx(w, kind, pool,
		func(ctx context.Context, _ int, job *jobq.Job, _ pgx.Tx) (any, error) {
			_, before, _ := jobq.Checkpoint[int](ctx, job)
			check(job.SaveCheckpoint(ctx, 1))
			_, after, _ := jobq.Checkpoint[int](ctx, job)
			if found = append(found, before, after); len(found) == 2 {
				return nil, &pgconn.PgError{Code: "40001"}
			}
			return found, nil
		})
	must(kind.Enqueue(ctx, pool, 0))
	check(w.RunAll(ctx, 0))
	equal(t, "job outcome", value(t, state, name), "completed 1 [false, true, false, true]")
}

func TestRejectedCheckpointKeepsPreviousValue(t *testing.T) {
	name := queue(t, ", max_payload_bytes => 100")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		check(job.SaveCheckpoint(ctx, 7))
		for _, bad := range []any{strings.Repeat("x", 5000), func() {}, struct{ page int }{1}} {
			equal(t, fmt.Sprintf("SaveCheckpoint rejects an unstorable %T", bad),
				job.SaveCheckpoint(ctx, bad) != nil, true)
		}
		_, _, err := jobq.Checkpoint[string](ctx, job)
		equal(t, "Checkpoint fails for a mismatched type", err != nil, true)
		saved, _, err := jobq.Checkpoint[int](ctx, job)
		return saved, err
	})
	must(kind.Enqueue(ctx, pool, 0))
	check(w.RunAll(ctx, 0))
	equal(t, "job outcome", value(t, state, name), "completed 1 7")
}

func TestAbortedHandlerCanSaveCheckpoint(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("do", name)
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		w.Stop(0)
		<-ctx.Done()
		equal(t, "SaveCheckpoint() error after abort",
			job.SaveCheckpoint(ctx, 7), nil)
		return nil, ctx.Err()
	})
	id := must(kind.Enqueue(ctx, pool, 0))
	check(w.Run(ctx))
	equal(t, "stored checkpoint",
		value(t, "SELECT result FROM jobq.steps WHERE job_id = $1", id), 7)
}

// The loop pays one part, saves its cursor, and waits for the next approval.
func TestOneApprovalReleasesOnePayment(t *testing.T) {
	for wait, want := range map[string]string{"approved": "dead", "approved {part}": "suspended"} {
		t.Run(want, func(t *testing.T) {
			queues(t, "payouts")
			kind, paid := jobq.Define[int]("pay", "payouts"), 0
			w := worker(t, jobq.Queues{"payouts": 1})
			name := func(part int) string {
				return strings.ReplaceAll(wait, "{part}", fmt.Sprint(part))
			}
			jobq.Handle(w, kind, func(ctx context.Context, parts int, job *jobq.Job) (any, error) {
				part, _, err := jobq.Checkpoint[int](ctx, job)
				for ; part < parts && err == nil; part++ {
					paid++
					check(job.SaveCheckpoint(ctx, part+1))
					_, err = job.Suspend(ctx, name(part), jobq.Forever, nil)
				}
				return nil, err
			})
			id := must(kind.Enqueue(ctx, pool, 3))
			check(w.RunAll(ctx, 0))
			must(jobq.Signal(ctx, pool, id, name(0), nil))
			_ = w.RunAll(ctx, 0)
			equal(t, "payments", paid, 2)
			equal(t, "state", value(t, "SELECT state FROM jobq.job($1)", id), want)
		})
	}
}

// A deploy moves the loop into a step while the job is suspended, so that step runs once more.
func TestLoopInAStepMayPrecedeAWait(t *testing.T) {
	name := queue(t, "")
	kind, isDeployed := jobq.Define[int]("import", name), false
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		loop := func(ctx context.Context) (any, error) {
			page, _, _ := jobq.Checkpoint[int](ctx, job)
			return nil, job.SaveCheckpoint(ctx, page+1)
		}
		if isDeployed {
			must(jobq.Step(ctx, job, "loop", loop))
		} else {
			must(loop(ctx))
		}
		return job.Suspend(ctx, "approved", jobq.Forever, nil)
	})
	id := must(kind.Enqueue(ctx, pool, 0))
	check(w.RunAll(ctx, 0))
	isDeployed = true
	must(jobq.Signal(ctx, pool, id, "approved", nil))
	check(w.RunAll(ctx, 0))
	equal(t, "job outcome", value(t, state, name), "completed 1 true")
}

// advance returns a step function that adds 1 to the checkpoint, and returns the old value.
func advance(job *jobq.Job) func(context.Context) (int, error) {
	return func(ctx context.Context) (int, error) {
		page, _, err := jobq.Checkpoint[int](ctx, job)
		return page, errors.Join(err, job.SaveCheckpoint(ctx, page+1))
	}
}

func TestPerformGivesItsCheckpointToTheFirstStep(t *testing.T) {
	kind := jobq.Define[int]("import", "unused")
	w := worker(t, jobq.Queues{"unused": 1})
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		users := must(jobq.Step(ctx, job, "users", advance(job)))
		return []int{users, must(jobq.Step(ctx, job, "orders", advance(job)))}, nil
	})
	var last int
	result := must(jobq.Perform(ctx, w, kind, 0,
		jobq.InitialCheckpoint(7), jobq.LastCheckpoint(&last)))
	equal(t, "checkpoints that the steps read", string(result), "[7,0]")
	equal(t, "last checkpoint", last, 1)
}

// With the handler's context, two steps would share a cursor.
func TestCheckpointInAStepRejectsAnOuterContext(t *testing.T) {
	kind := jobq.Define[int]("import", "unused")
	w := worker(t, jobq.Queues{"unused": 1})
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		return jobq.Step(ctx, job, "users", func(context.Context) (int, error) {
			return advance(job)(ctx)
		})
	})
	_, err := jobq.Perform(ctx, w, kind, 0)
	equal(t, "rejected calls", strings.Count(fmt.Sprint(err), "context from outside the step"), 2)
}

func TestMiddlewareCanReadTheCheckpointAroundStepsThatUseTheirs(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[int]("import", name).WithAroundJob(
		func(ctx context.Context, job *jobq.Job, next jobq.Next) error {
			_, _, before := jobq.Checkpoint[int](ctx, job)
			err := next(ctx)
			_, found, after := jobq.Checkpoint[int](ctx, job)
			equal(t, "middleware sees a step's checkpoint", found, false)
			return errors.Join(before, err, after)
		})
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		return jobq.Step(ctx, job, "users", advance(job))
	})
	must(kind.Enqueue(ctx, pool, 0))
	check(w.RunAll(ctx, 0))
	equal(t, "job outcome", value(t, state, name), "completed 1 0")
}
