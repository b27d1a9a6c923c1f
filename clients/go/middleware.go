package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
)

// NewJob is a job that is about to be enqueued, as seen by enqueue middleware.
type NewJob struct {
	// The job name, which selects the handler.
	Name string
	// The queue name.
	Queue string
	// The payload to store. Middleware can replace it, for example to encrypt it.
	Payload json.RawMessage
	// The headers to store. Middleware can change them.
	Headers map[string]any
	// Whether this is a schedule's template. If so, all of its future jobs get this payload and
	// these headers.
	Scheduled bool
}

// Next continues a middleware chain with the given context.
type Next func(context.Context) error

// JobMiddleware wraps a handler, for example to report errors or set up a per-job context.
//
// Call next once. It returns an error if the attempt fails, including after a panic, but not when
// the job is snoozed, suspended, cancelled or interrupted by a shutdown. Afterwards, [Job.Outcome]
// tells these apart. Middleware can replace the payload or fail the attempt, but cannot turn a
// failure into a success.
type JobMiddleware = func(ctx context.Context, job *Job, next Next) error

// EnqueueMiddleware wraps an enqueue or schedule call, and can change payloads and headers.
//
// It receives one NewJob per payload, and calls next to store them. If you encrypt payloads here,
// note that keys, steps, signals and results are still stored unencrypted.
type EnqueueMiddleware = func(ctx context.Context, jobs []*NewJob, next Next) error

// WithAroundJob returns a copy of the definition with added middleware around its handler, inside
// the worker's middleware. The first is the outermost.
func (d Definition[T]) WithAroundJob(middleware ...JobMiddleware) Definition[T] {
	d.aroundJob = slices.Concat(d.aroundJob, middleware)
	return d
}

// WithAroundEnqueue returns a copy of the definition with added middleware around every enqueue,
// including batches, schedules, child jobs and [Job.ContinueAsNew]. The first is the outermost.
func (d Definition[T]) WithAroundEnqueue(middleware ...EnqueueMiddleware) Definition[T] {
	d.aroundEnqueue = slices.Concat(d.aroundEnqueue, middleware)
	return d
}

var (
	errNextNotCalled   = errors.New("middleware returned without calling next")
	errNextCalledTwice = errors.New("middleware called next twice")
	errJobListChanged  = errors.New("middleware must not add, remove or replace jobs: to change a " +
		"payload, set job.Payload")
)

// runEnqueueMiddleware runs send inside the enqueue middleware. It fails if middleware replaces an
// element of jobs. The replacement might hold an encrypted payload, so silently ignoring it could
// store the plaintext.
func (d Definition[T]) runEnqueueMiddleware(ctx context.Context, jobs []*NewJob, send Next) error {
	exposedJobs := append([]*NewJob{}, jobs...)
	return runMiddleware(ctx, d.aroundEnqueue, exposedJobs, func(ctx context.Context) error {
		for i, job := range jobs {
			if exposedJobs[i] != job {
				return errJobListChanged
			}
		}
		return send(ctx)
	}, func(error) bool { return true })
}

// runMiddleware runs work inside the middleware chain. It returns the middleware's error if there
// is one, and otherwise work's. isFailure sees each error before the next middleware does, and can
// hide an error of work's from the middleware by returning false.
func runMiddleware[T any](ctx context.Context, chain []func(context.Context, T, Next) error,
	argument T, work Next, isFailure func(error) bool) error {
	outcome, called := errNextNotCalled, false
	next := func(ctx context.Context) error {
		if called {
			return errNextCalledTwice
		}
		called = true
		if outcome = work(ctx); outcome != nil && isFailure(outcome) {
			return outcome
		}
		return nil
	}
	for i := len(chain) - 1; i >= 0; i-- {
		middleware, inner := chain[i], next
		next = func(ctx context.Context) error {
			err := middleware(ctx, argument, inner)
			if err != nil {
				isFailure(err)
			}
			return err
		}
	}
	if err := next(ctx); err != nil {
		return err
	}
	return outcome
}
