package jobq_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"jobq"
)

const (
	unstorable = `step "charge" ran, but its result cannot be stored`
	notRetried = `SELECT count(*)::text FROM jobq.jobs
		WHERE queue = $1 AND state = 'dead' AND attempt = 1 AND starts_with(last_error, $2)`
)

type panicsInJSON struct{}

func (panicsInJSON) MarshalJSON() ([]byte, error) { panic("no JSON") }

// chargeBadly runs a step whose result cannot be encoded, and ignores the error.
func chargeBadly(ctx context.Context, kind string, job *jobq.Job) (any, error) {
	_, _ = jobq.Step(ctx, job, "charge", func(context.Context) (any, error) {
		return map[string]any{"nan": math.NaN(), "panic": panicsInJSON{}, "func": func() {}}[kind], nil
	})
	return nil, nil
}

func TestStepWithUnserializableResultIsNotRetried(t *testing.T) {
	name := queue(t, "")
	plain, inTx := jobq.Define[string]("plain", name), jobq.Define[string]("tx", name)
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, plain, chargeBadly)
	jobq.HandleTx(w, inTx, pool,
		func(ctx context.Context, kind string, job *jobq.Job, _ pgx.Tx) (any, error) {
			return chargeBadly(ctx, kind, job)
		})
	for _, pay := range []jobq.Definition[string]{plain, inTx} {
		_, err := pay.EnqueueMany(ctx, pool, []string{"nan", "panic", "func"})
		equal(t, "EnqueueMany() error", err, nil)
	}
	defer start(t, w)()
	untilValue(t, "6", notRetried, name, unstorable)
}

func TestRunAllInReportsAnUnserializableStepResult(t *testing.T) {
	name := queue(t, "")
	pay := jobq.Define[string]("pay", name)
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, pay, chargeBadly)
	tx, err := pool.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer tx.Rollback(ctx)
	_, _ = pay.Enqueue(ctx, tx, "nan")
	equal(t, "RunAllIn returns the step error",
		strings.Contains(fmt.Sprint(w.RunAllIn(ctx, tx, 0)), unstorable), true)
	var dead string
	err = tx.QueryRow(ctx, notRetried, name, unstorable).Scan(&dead)
	equal(t, "dead jobs", []any{dead, err}, []any{1, nil})
}

func TestStepResultRoundTripsThroughJSONOnFirstRun(t *testing.T) {
	count := jobq.Define[int]("count", "unused")
	w := worker(t, jobq.Queues{"unused": 1})
	var got any
	jobq.Handle(w, count, func(ctx context.Context, n int, job *jobq.Job) (_ any, err error) {
		got, err = jobq.Step(ctx, job, "s", func(context.Context) (any, error) { return n, nil })
		return nil, err
	})
	_, err := jobq.Perform(ctx, w, count, 7)
	equal(t, "type of the step's result", []any{fmt.Sprintf("%T", got), err}, []any{"float64", nil})
}

func TestFirstRunSeesWhatJSONBStores(t *testing.T) {
	echo := jobq.Define[json.RawMessage]("echo", "unused")
	w := worker(t, jobq.Queues{"unused": 1})
	const text = `{"bb": [1e16, 1.0, -0.0, -0, 1.50E-7, 12.5e+1, -0.25, 12345678901234567890],
		"é": {}, "c": 1, "c": [null, true], "ab": "<\u00e9\n\u001f\"\\\/\ud83d\ude00"}`
	want := value(t, "SELECT $1::text::jsonb::text", text)
	jobq.Handle(w, echo, func(ctx context.Context, p json.RawMessage, job *jobq.Job) (any, error) {
		result := must(jobq.Step(ctx, job, "s",
			func(context.Context) (json.RawMessage, error) { return []byte(text), nil }))
		check(job.SaveCheckpoint(ctx, json.RawMessage(text)))
		checkpoint, _, err := jobq.Checkpoint[json.RawMessage](ctx, job)
		equal(t, "payload", string(p), want)
		equal(t, "step result", string(result), want)
		equal(t, "checkpoint", string(checkpoint), want)
		return nil, err
	})
	must(jobq.Perform(ctx, w, echo, []byte(text)))
}

func TestMiddlewareCanWrapAFailingHandlerInAStep(t *testing.T) {
	name := queue(t, ", max_attempts => 1")
	kind := jobq.Define[int]("do", name).WithAroundJob(
		func(ctx context.Context, job *jobq.Job, next jobq.Next) error {
			_, err := jobq.Step(ctx, job, "all",
				func(ctx context.Context) (any, error) { return nil, next(ctx) })
			return err
		})
	w := worker(t, jobq.Queues{name: 1})
	jobq.Handle(w, kind,
		func(context.Context, int, *jobq.Job) (any, error) { return nil, errRollback })
	must(kind.Enqueue(ctx, pool, 0))
	start(t, w)
	untilValue(t, "dead 1 rollback", state, name)
}
