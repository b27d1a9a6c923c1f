package jobq_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"jobq"
)

func TestPerformRunsRounds(t *testing.T) {
	plain, inTx := jobq.Define[[]string]("plain", "q"), jobq.Define[[]string]("tx", "q")
	collect := func(ctx context.Context, seen []string, job *jobq.Job) (any, error) {
		_, hasCheckpoint, _ := jobq.Checkpoint[int](ctx, job)
		equal(t, "has a checkpoint", hasCheckpoint, job.Round == 1)
		if len(seen) == 2 {
			return seen, nil
		}
		word := "-"
		if job.Name == "plain" {
			must(job.Suspend(ctx, "word", jobq.Forever, &word))
		}
		return nil, job.ContinueAsNew(ctx, append(seen, job.IdempotencyKey()+" "+word))
	}
	w := worker(t, jobq.Queues{"q": 1})
	jobq.Handle(w, plain, collect)
	jobq.HandleTx(w, inTx, pool,
		func(ctx context.Context, seen []string, job *jobq.Job, _ pgx.Tx) (any, error) {
			return collect(ctx, seen, job)
		})
	for want, kind := range map[string]jobq.Definition[[]string]{
		`["0 a","0r2 b"]`: plain, `["0 -","0r2 -"]`: inTx,
	} {
		result, err := jobq.Perform(ctx, w, kind, nil,
			jobq.InitialCheckpoint(1), jobq.Signals{"word": "a"}, jobq.Signals{"word": "b"})
		equal(t, "Perform() error", err, nil)
		equal(t, "result", string(result), want)
	}
}

func TestPerformStopsAnEndlessWorkflow(t *testing.T) {
	endless, rounds := jobq.Define[*int]("endless", "q"), 0
	w := worker(t, jobq.Queues{"q": 1})
	jobq.Handle(w, endless, func(ctx context.Context, _ *int, job *jobq.Job) (any, error) {
		rounds++
		return nil, job.ContinueAsNew(ctx, nil)
	})
	_, err := jobq.Perform(ctx, w, endless, nil)
	equal(t, fmt.Sprint(err), strings.Contains(fmt.Sprint(err), "after 1000 rounds"), true)
	equal(t, "rounds", rounds, 1000)
}

func TestIgnoredMistakesFailTheAttempt(t *testing.T) {
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	mistakes := map[string]func(*jobq.Job) error{
		`payload of type int, but job "mistake" is defined with type string`: func(job *jobq.Job) error {
			return job.ContinueAsNew(ctx, 1)
		},
		"payload of type <nil>": func(job *jobq.Job) error { return job.ContinueAsNew(ctx, nil) },
		"not JSON-serializable": func(job *jobq.Job) error { return job.ContinueAsNew(ctx, "\xff") },
		"return the error from": func(job *jobq.Job) error { return job.ContinueAsNew(cancelled, "") },
		"MaxAttempts must be a positive integer, not 0": func(job *jobq.Job) error {
			_, err := jobq.Step(ctx, job, "post",
				func(context.Context) (any, error) { return nil, nil }, jobq.MaxAttempts(0))
			return err
		},
	}
	name := queue(t, "")
	kind := jobq.Define[string]("mistake", name, jobq.MaxAttempts(1))
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(_ context.Context, message string, job *jobq.Job) (any, error) {
		_ = mistakes[message](job)
		return nil, nil
	})
	defer start(t, w)()
	for message := range mistakes {
		untilValue(t, "dead true", `SELECT state || ' ' || (coalesce(last_error, '') ~ $2)
			FROM jobq.job($1)`, must(kind.Enqueue(ctx, pool, message)), message)
	}
}

func TestNextRoundKeepsLargeIntegersInHeaders(t *testing.T) {
	name := queue(t, "")
	kind := jobq.Define[json.RawMessage]("again", name).WithAroundEnqueue(
		func(ctx context.Context, _ []*jobq.NewJob, next jobq.Next) error { return next(ctx) })
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind, func(ctx context.Context, p json.RawMessage, job *jobq.Job) (any, error) {
		if job.Round == 1 {
			return nil, job.ContinueAsNew(ctx, p)
		}
		return job.Headers(), nil
	})
	id := value(t, `SELECT jobq.enqueue($1, '1', 'again', headers => '{"n": 9007199254740993}')::text`,
		name)
	defer start(t, w)()
	untilValue(t, "9007199254740993",
		"SELECT coalesce(result ->> 'n', '') FROM jobq.job($1::text::bigint)", id)
}

func TestPerformDoesNotRepeatAStepAfterItsLastAttempt(t *testing.T) {
	kind := jobq.Define[int]("post", "q")
	w := worker(t, jobq.Queues{"q": 1})
	jobq.Handle(w, kind, func(ctx context.Context, limit int, job *jobq.Job) (any, error) {
		starts := 0
		for range 5 {
			_, _ = jobq.Step(ctx, job, "post", func(context.Context) (any, error) {
				starts++
				return nil, errors.New("down")
			}, jobq.MaxAttempts(limit))
		}
		return starts, nil
	})
	equal(t, "starts", string(must(jobq.Perform(ctx, w, kind, 2))), "2")
}
