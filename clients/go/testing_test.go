package jobq_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"jobq"
)

// RunAll must advance the clock in steps: the follow-up job only becomes due within 48 hours if the
// first job runs on time. The follow-up's queue does not exist until then.
func TestRunAllWithAQueuePattern(t *testing.T) {
	play := func(t *testing.T, db jobq.DB, runAll func(*jobq.Worker, time.Duration) error) {
		first := jobq.Define[string]("first", t.Name()+".a")
		second := jobq.Define[string]("second", t.Name()+".b")
		ran := make(chan string, 10)
		w := worker(t, jobq.Queues{t.Name() + ".*": 1})
		jobq.Handle(w, first, func(ctx context.Context, text string, _ *jobq.Job) (any, error) {
			ran <- text
			return second.Enqueue(ctx, db, "follow-up", jobq.Delay(24*time.Hour))
		})
		jobq.Handle(w, second, func(_ context.Context, text string, _ *jobq.Job) (any, error) {
			ran <- text
			return nil, nil
		})
		equal(t, "error when no queue matches the pattern", runAll(w, time.Hour), nil)
		// The pattern doesn't cover a dead-letter queue, so RunAll must not wait for this job.
		must(jobq.Define[string]("first", t.Name()+".z").Enqueue(ctx, db, "dead letter"))
		must(jobq.CreateQueue(ctx, db, t.Name()+".a", jobq.DeadLetterQueue(t.Name()+".z")))
		must(first.Enqueue(ctx, db, "due", jobq.Delay(12*time.Hour)))
		must(first.Enqueue(ctx, db, "too late", jobq.Delay(72*time.Hour)))
		equal(t, "error", runAll(w, 48*time.Hour), nil)
		var texts []string
		for len(ran) > 0 {
			texts = append(texts, <-ran)
		}
		equal(t, "jobs that ran", texts, "[due follow-up]")
	}
	t.Run("worker", func(t *testing.T) {
		defer run(t, "SELECT jobq.test_clock('0')", `SELECT jobq.drop_queue(queue, force => true)
			FROM jobq.queues WHERE starts_with(queue, '`+t.Name()+"') ORDER BY queue")
		play(t, pool, func(w *jobq.Worker, d time.Duration) error { return w.RunAll(ctx, d) })
	})
	t.Run("transaction", func(t *testing.T) {
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			play(t, tx, func(w *jobq.Worker, d time.Duration) error {
				return w.RunAllIn(ctx, tx, d)
			})
			return errRollback
		})
		equal(t, "error", err, errRollback)
	})
}

func TestPerformSuspendsWithoutASignal(t *testing.T) {
	ship := jobq.Define[int]("ship", "orders")
	w := worker(t, nil)
	jobq.Handle(w, ship, func(ctx context.Context, _ int, job *jobq.Job) (any, error) {
		return job.Suspend(ctx, "paid", time.Hour, nil)
	})
	_, err := jobq.Perform(ctx, w, ship, 7)
	equal(t, "Perform returns ErrSuspended", errors.Is(err, jobq.ErrSuspended), true)
}

func TestPerformRunsABulkHandler(t *testing.T) {
	index := jobq.Define[string]("index", "search")
	w := worker(t, nil)
	jobq.HandleMany(w, index, 500, time.Hour,
		func(_ context.Context, texts []string, _ []*jobq.Job) ([]any, error) {
			return []any{len(texts[0])}, nil
		})
	equal(t, "result", string(must(jobq.Perform(ctx, w, index, "milk"))), "4")
}
