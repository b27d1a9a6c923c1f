package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"sync/atomic"
)

// NewJob is a job that is about to be enqueued. A middleware can change Payload and Headers.
type NewJob struct {
	Name, Queue string
	Payload     json.RawMessage
	Headers     map[string]any
}

// Next runs what a middleware is around, with the context that it gets.
type Next func(context.Context) error

// AroundJob runs the middleware around each handler in this process, until remove is called. The
// one that was added first is the outermost.
//
// The middleware calls next once, which returns the error or panic of the handler if the attempt
// has failed. It can call Job.SetPayload before that, and can return an error of its own. It cannot
// turn a failure into a success.
func AroundJob(middleware func(ctx context.Context, job *Job, next Next) error) (remove func()) {
	return ofJobs.add(middleware)
}

// AroundEnqueue runs the middleware around each call in this process that enqueues or schedules,
// until remove is called. There is a job for each payload, and next runs the statement.
func AroundEnqueue(middleware func(ctx context.Context, jobs []*NewJob, next Next) error) (remove func()) {
	return ofEnqueues.add(middleware)
}

var (
	ofJobs     chain[*Job]
	ofEnqueues chain[[]*NewJob]

	errNoNext    = errors.New("a middleware has returned without calling next")
	errNextTwice = errors.New("a middleware has called next twice")
)

// chain is a list of middleware. It is replaced as a whole, so its readers take no lock.
type chain[T any] struct {
	mu   sync.Mutex
	list atomic.Pointer[[]*func(context.Context, T, Next) error] // nil if there is none
}

func (c *chain[T]) add(middleware func(context.Context, T, Next) error) (remove func()) {
	c.change(&middleware, true)
	return func() { c.change(&middleware, false) }
}

func (c *chain[T]) change(middleware *func(context.Context, T, Next) error, add bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var list []*func(context.Context, T, Next) error
	if old := c.list.Load(); old != nil {
		for _, other := range *old {
			if other != middleware {
				list = append(list, other)
			}
		}
	}
	if add {
		list = append(list, middleware)
	}
	if list == nil {
		c.list.Store(nil)
	} else {
		c.list.Store(&list)
	}
}

func (c *chain[T]) used() bool { return c.list.Load() != nil }

// run runs work inside the middleware, and returns its error unless a middleware returns another
// one. The middleware sees only the errors for which fails is true.
func (c *chain[T]) run(ctx context.Context, argument T, work Next, fails func(error) bool) error {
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
	if list := c.list.Load(); list != nil {
		for i := len(*list) - 1; i >= 0; i-- {
			middleware, inner := *(*list)[i], next
			next = func(ctx context.Context) error { return middleware(ctx, argument, inner) }
		}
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

// Payload returns the payload as JSON.
func (j *Job) Payload() json.RawMessage { return j.payload }

// SetPayload replaces the payload that the handler gets. A middleware calls it before next.
func (j *Job) SetPayload(payload json.RawMessage) { j.payload = payload }
