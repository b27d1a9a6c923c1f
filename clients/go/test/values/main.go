// This program sends Go's awkward values through every place where jobq stores one, and prints what
// comes back. See clients/conformance/values.py.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"regexp"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgxpool"

	"jobq"
)

const queue = "values"

var (
	ctx     = context.Background()
	refusal = regexp.MustCompile(
		`not JSON-serializable|result cannot be stored|result was dropped|would lose precision`)
)

type suite struct {
	db     *pgxpool.Pool
	worker *jobq.Worker
	tests  []func()
}

func main() {
	url := os.Getenv("JOBQ_URL")
	s := &suite{
		db:     must(pgxpool.New(ctx, url)),
		worker: jobq.NewWorker(url, jobq.Queues{queue: 4}, jobq.Log(slog.New(slog.DiscardHandler))),
	}
	must(jobq.CreateQueue(ctx, s.db, queue, jobq.MaxAttempts(1)))
	addValues(s)
	var running, tests sync.WaitGroup
	running.Go(func() { must(0, s.worker.Run(ctx)) })
	for _, test := range s.tests {
		tests.Go(test)
	}
	tests.Wait()
	s.worker.Stop()
	running.Wait()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// trial is one value's trip through one place.
type trial[T any] struct {
	*suite
	name, place string
	value       T

	mu       sync.Mutex
	received []T
}

// add registers the handlers for a value, and the tests that will send it.
func add[T any](s *suite, name string, value T) {
	for place, prepare := range map[string]func(*trial[T]) func() error{
		"payload": (*trial[T]).payload, "step": (*trial[T]).step, "child": (*trial[T]).child,
		"result": (*trial[T]).result, "checkpoint": (*trial[T]).checkpoint,
		"signal": (*trial[T]).signal, "header": (*trial[T]).header,
	} {
		t := &trial[T]{suite: s, name: name, place: place, value: value}
		send := prepare(t)
		s.tests = append(s.tests, func() {
			line := object{"value": name, "place": place, "outcome": t.outcome(send())}
			fmt.Println(string(must(json.Marshal(line))))
		})
	}
}

func (t *trial[T]) outcome(err error) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case err != nil && refusal.MatchString(err.Error()):
		return "!"
	case err != nil:
		return compact(err.Error())
	case !reflect.DeepEqual(t.received[0], t.received[len(t.received)-1]):
		return "replay:" + compact(t.received)
	case reflect.DeepEqual(t.received[0], t.value):
		return "="
	}
	return compact(t.received[0])
}

func compact(value any) string {
	return strings.ReplaceAll(string(must(json.Marshal(value))), " ", "_")
}

// receive records a value that has come back, and returns how many have.
func (t *trial[T]) receive(value T) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.received = append(t.received, value)
	return len(t.received)
}

// receiveTwice is like receive, but returns an error that replays the job after the first time.
func (t *trial[T]) receiveTwice(value T, err error) (any, error) {
	if err == nil && t.receive(value) == 1 {
		err = jobq.Snooze(0)
	}
	return nil, err
}

func (t *trial[T]) define(
	role string, handler func(context.Context, *jobq.Job) (any, error),
) jobq.Definition[int] {
	definition := jobq.Define[int](t.name+" "+role, queue)
	jobq.Handle(t.worker, definition,
		func(ctx context.Context, _ int, job *jobq.Job) (any, error) { return handler(ctx, job) })
	return definition
}

// finish waits for a job that has just been enqueued, and returns its error.
func (t *trial[T]) finish(id int64, err error) error {
	if err != nil {
		return err
	}
	if job := must(jobq.WaitJob(ctx, t.db, id)); job.State != jobq.StateCompleted {
		return fmt.Errorf("%s: %s", job.State, job.LastError)
	}
	return nil
}

func (t *trial[T]) run(handler func(context.Context, *jobq.Job) (any, error)) func() error {
	definition := t.define(t.place, handler)
	return func() error { return t.finish(definition.Enqueue(ctx, t.db, 0)) }
}

func (t *trial[T]) returnValue(context.Context, *jobq.Job) (any, error) { return t.value, nil }

func (t *trial[T]) payload() func() error {
	definition := jobq.Define[T](t.name, queue)
	jobq.Handle(t.worker, definition,
		func(_ context.Context, value T, _ *jobq.Job) (any, error) { return t.receive(value), nil })
	return func() error { return t.finish(definition.Enqueue(ctx, t.db, t.value)) }
}

func (t *trial[T]) step() func() error {
	return t.run(func(ctx context.Context, job *jobq.Job) (any, error) {
		return t.receiveTwice(
			jobq.Step(ctx, job, "s", func(context.Context) (T, error) { return t.value, nil }))
	})
}

func (t *trial[T]) child() func() error {
	child := t.define("part", t.returnValue)
	return t.run(func(ctx context.Context, job *jobq.Job) (any, error) {
		return t.receiveTwice(jobq.Run[T](ctx, job, "c", child, 0))
	})
}

// result decodes the raw result as an application must if it has numbers in fields of type any.
func (t *trial[T]) result() func() error {
	definition := t.define(t.place, t.returnValue)
	return func() error {
		job := must(jobq.WaitJob(ctx, t.db, must(definition.Enqueue(ctx, t.db, 0))))
		if job.ResultDropped != nil {
			return job.ResultDropped
		}
		var value T
		decoder := json.NewDecoder(strings.NewReader(string(job.Result)))
		decoder.UseNumber()
		err := decoder.Decode(&value)
		t.receive(value)
		return err
	}
}

func (t *trial[T]) checkpoint() func() error {
	return t.run(func(ctx context.Context, job *jobq.Job) (any, error) {
		if _, found, _ := jobq.Checkpoint[T](ctx, job); !found {
			if err := job.SaveCheckpoint(ctx, t.value); err != nil {
				return nil, err
			}
		}
		value, _, err := jobq.Checkpoint[T](ctx, job)
		return t.receiveTwice(value, err)
	})
}

func (t *trial[T]) signal() func() error {
	definition := t.define(t.place, func(ctx context.Context, job *jobq.Job) (any, error) {
		var value T
		_, err := job.Suspend(ctx, "s", jobq.Forever, &value)
		return t.receiveTwice(value, err)
	})
	return func() error {
		id := must(definition.Enqueue(ctx, t.db, 0))
		_, err := jobq.Signal(ctx, t.db, id, "s", t.value)
		return t.finish(id, err)
	}
}

func (t *trial[T]) header() func() error {
	definition := t.define(t.place, func(_ context.Context, job *jobq.Job) (any, error) {
		var value T
		if !job.Header("h", &value) {
			return nil, jobq.Discard("the header is missing")
		}
		return t.receive(value), nil
	})
	return func() error {
		return t.finish(definition.Enqueue(ctx, t.db, 0, jobq.Headers(object{"h": t.value})))
	}
}
