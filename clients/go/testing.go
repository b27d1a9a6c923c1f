package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
)

// Signals has the payloads that Job.Suspend gets in Perform, by the names of the signals. With nil,
// the time of the wait is over.
type Signals map[string]any

// Perform runs the handler of this kind with a payload and returns its result as JSON. It is for
// tests, and needs no database, unless the handler uses one. Each call is a first attempt, and all
// steps run. Job.Suspend returns ErrSuspended if the signals do not have its name.
func Perform[T any](ctx context.Context, w *Worker, kind Kind[T], payload T, signals ...Signals) (json.RawMessage, error) {
	value, err := json.Marshal(payload)
	if err != nil {
		return nil, err
	}
	if w.handlers[kind.name] == nil {
		return nil, errors.New("jobq: the worker has no handler for " + kind.name)
	}
	job := &Job{Queue: kind.queue, Name: kind.name, Attempt: 1, MaxAttempts: 1, payload: value, ctx: ctx, signals: Signals{}}
	for _, some := range signals {
		for name, sent := range some {
			job.signals[name] = sent
		}
	}
	var result []byte
	w.call(job, &result, &err)
	return result, err
}

// wait is Job.Suspend in Perform.
func (s Signals) wait(name string, value any) (bool, error) {
	sent, known := s[name]
	switch {
	case !known:
		return false, ErrSuspended
	case sent == nil:
		return false, nil
	}
	text, err := json.Marshal(sent)
	if err == nil && value != nil {
		err = json.Unmarshal(text, value)
	}
	return true, err
}

// RunAll runs the jobs of the worker's queues until none is left, with those that these jobs
// enqueue. It is for tests. With ahead, it also moves the clock of jobq forward by this time, and
// runs the delayed jobs, retries and schedules that become due, each at its time. This needs a
// database that is marked as a test.
func (w *Worker) RunAll(ctx context.Context, ahead time.Duration) error {
	queues, names := Queues{}, []string{}
	for _, q := range w.queues {
		queues[q.name] = q.slots
		names = append(names, q.name)
	}
	url, err := w.url(ctx)
	if err != nil {
		return err
	}
	config, err := pgx.ParseConfig(url)
	if err != nil {
		return err
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.Background()) }()

	// A worker runs only once, so another one with the same handlers does it.
	runner := NewWorker(url, queues, Name(w.name), Log(w.log))
	runner.handlers = w.handlers
	ended := make(chan error, 1)
	go func() { ended <- runner.Run(ctx) }()
	defer func() { runner.Stop(); <-ended }()

	var end time.Time
	if err := conn.QueryRow(ctx, "SELECT jobq.clock() + $1::text::interval", interval(ahead)).Scan(&end); err != nil {
		return err
	}
	for {
		idle := false
		for !idle {
			if err := conn.QueryRow(ctx, "CALL jobq.wait_idle($1, '10 s')", names).Scan(&idle); err != nil {
				return err
			}
		}
		var next *time.Time
		if ahead == 0 {
			return nil
		}
		err := conn.QueryRow(ctx, `SELECT min(at) FROM (
			SELECT run_at FROM jobq.jobs WHERE queue = ANY($1) AND state IN ('delayed', 'suspended')
			UNION ALL SELECT next_run FROM jobq.schedules WHERE queue = ANY($1)) t(at)`, names).Scan(&next)
		if err != nil {
			return err
		}
		last := next == nil || next.After(end)
		if last {
			next = &end
		}
		_, err = conn.Exec(ctx, "SELECT jobq.test_clock(greatest($1, jobq.clock()) - clock_timestamp())", *next)
		if err != nil || last {
			return err
		}
	}
}
