package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
)

// NewJob is a job that is about to be enqueued. A middleware can change Payload and Headers.
type NewJob struct {
	Name, Queue string
	Payload     json.RawMessage
	Headers     map[string]any
	Scheduled   bool // it stands for all future jobs of a schedule
}

// Next runs what a middleware is around, with the context that it gets.
type Next func(context.Context) error

// JobMiddleware runs around a handler, and gives it its context.
//
// It calls next once, which returns the error or panic of the handler if the attempt has failed. It
// can call Job.SetPayload before that, and can return an error of its own. It cannot turn a failure
// into a success.
type JobMiddleware = func(ctx context.Context, job *Job, next Next) error

// EnqueueMiddleware runs around a call that enqueues or schedules. There is a job for each payload,
// and next runs the statement.
type EnqueueMiddleware = func(ctx context.Context, jobs []*NewJob, next Next) error

// AroundJob runs the middleware around each handler of the worker, and outside of the middleware of
// its definition. The first is the outermost.
func AroundJob(middleware ...JobMiddleware) WorkerOption {
	return func(w *Worker) { w.around = slices.Concat(w.around, middleware) }
}

// WithAroundJob returns the definition with more middleware around its handler. The first is the
// outermost.
func (d Definition[T]) WithAroundJob(middleware ...JobMiddleware) Definition[T] {
	d.aroundJob = slices.Concat(d.aroundJob, middleware)
	return d
}

// WithAroundEnqueue returns the definition with more middleware around each call that adds its
// jobs, also as children, batches or schedules. The first is the outermost.
func (d Definition[T]) WithAroundEnqueue(middleware ...EnqueueMiddleware) Definition[T] {
	d.aroundEnqueue = slices.Concat(d.aroundEnqueue, middleware)
	return d
}

var (
	errNoNext    = errors.New("a middleware has returned without calling next")
	errNextTwice = errors.New("a middleware has called next twice")
	errOtherJobs = errors.New("a middleware has changed the list of jobs: set job.Payload")
)

// insideEnqueue runs send inside the middleware. To ignore a job that a middleware has replaced
// would store in the clear what was to be encrypted.
func (d Definition[T]) insideEnqueue(ctx context.Context, jobs []*NewJob, send Next) error {
	shown := append([]*NewJob{}, jobs...)
	return runInside(ctx, d.aroundEnqueue, shown, func(ctx context.Context) error {
		for i, job := range jobs {
			if shown[i] != job {
				return errOtherJobs
			}
		}
		return send(ctx)
	}, func(error) bool { return true })
}

// runInside runs work inside the middleware, and returns its error unless a middleware returns
// another one. The middleware sees only the errors for which fails is true.
func runInside[T any](ctx context.Context, list []func(context.Context, T, Next) error, argument T,
	work Next, fails func(error) bool) error {
	outcome, called := errNoNext, false
	next := func(ctx context.Context) error {
		if called {
			return errNextTwice
		}
		called = true
		if outcome = work(ctx); outcome != nil && fails(outcome) {
			return outcome
		}
		return nil
	}
	for i := len(list) - 1; i >= 0; i-- {
		middleware, inner := list[i], next
		next = func(ctx context.Context) error { return middleware(ctx, argument, inner) }
	}
	if err := next(ctx); err != nil {
		return err
	}
	return outcome
}

// fails tells whether the attempt fails by this error of its handler. To snooze, to suspend, to be
// cancelled and to be stopped are no failures.
func (j *Job) fails(err error) bool {
	if err == errCommitted || errors.Is(err, ErrSuspended) || errors.Is(err, ErrLost) {
		return false
	}
	if wish, deliberate := outcomeOf(err); deliberate {
		return wish.action == fail
	}
	reason := j.Reason()
	return reason == "" || reason == "timeout"
}

// Payload returns the payload as JSON, as the server prints it.
func (j *Job) Payload() json.RawMessage { return j.payload }

// SetPayload replaces the payload that the handler gets. A middleware calls it before next.
func (j *Job) SetPayload(payload json.RawMessage) { j.payload = payload }
