package jobq

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"
)

// Worker claims jobs from queues and runs their handlers.
//
// A worker uses two database connections, however many queues and jobs it has, and works through
// PgBouncer in transaction mode. It renews leases automatically. If it crashes, its jobs run again
// when their leases expire, after 30 seconds by default.
//
// Create one with [NewWorker]. It is also an http.Handler that serves a health check.
type Worker struct {
	settings *settings
	invalid  error // what is wrong with the arguments of NewWorker

	// The components share one mutex, so that a job passes from one to the next atomically. Each
	// component only refers to those listed before it.
	mu        sync.Mutex
	lifecycle *lifecycle
	wakeup    *wakeup
	slots     *slots
	leases    *leases
	pools     *pools
	results   *results
	runner    *runner
	claims    *claims
}

// NewWorker creates a worker for the given queues. Register handlers with [Handle], and then call
// [Worker.Run] or [Worker.RunUntilSignal] to connect and process jobs. The database role needs the
// consume privilege on the queues.
func NewWorker[D Database](database D, queues Queues, options ...WorkerOption) *Worker {
	source, sourceErr := sourceOf(database)
	if sourceErr != nil {
		sourceErr = fmt.Errorf("jobq: %w", sourceErr)
	}
	w := assemble(newSettings(source, options))
	w.invalid = cmp.Or(w.SetQueues(queues), w.settings.validate(), sourceErr)
	return w
}

// assemble creates a worker's components and connects them.
func assemble(s *settings) *Worker {
	w := &Worker{settings: s}
	mu, limits := &w.mu, &limits{settings: s}
	w.lifecycle = newLifecycle(s, mu)
	closed := w.lifecycle.closed
	w.wakeup = newWakeup(closed)
	w.slots = &slots{mu: mu, prefetch: s.prefetch}
	w.leases = newLeases(s, mu, w.wakeup)
	w.pools = &pools{settings: s, mu: mu, lifecycle: w.lifecycle, slots: w.slots}
	work := sync.NewCond(mu)
	w.results = &results{
		settings: s, mu: mu, wakeup: w.wakeup, slots: w.slots, leases: w.leases,
		conn:      newConnection(s, "results", closed),
		postponed: newPostponed(work, closed),
		work:      work,
	}
	w.runner = &runner{
		settings: s, mu: mu, lifecycle: w.lifecycle, wakeup: w.wakeup, slots: w.slots,
		leases: w.leases, limits: limits, results: w.results,
		handlers: newHandlers(),
		bulk:     map[*handler]*bulkHandler{},
		unknown:  map[string]bool{},
		spare:    make(chan *queue),
	}
	w.claims = &claims{
		settings: s, mu: mu, lifecycle: w.lifecycle, wakeup: w.wakeup, slots: w.slots,
		leases: w.leases, limits: limits, results: w.results, runner: w.runner,
		conn:  newConnection(s, "claims", closed),
		empty: map[*queue]bool{},
	}
	w.claims.conn.onConnect = w.claims.initSession
	return w
}

// Run processes jobs until ctx is cancelled, you call [Worker.Stop], or the worker reaches a limit
// such as [MaxJobs].
//
// It returns nil after the graceful shutdown, so close your pools only then. It reconnects after
// database outages, and installs no signal handlers.
//
// Handlers and middleware see the values of ctx, but not its deadline or cancellation. Cancelling
// ctx starts a graceful shutdown, so running jobs get their grace period.
//
// It returns an error if the worker cannot start (for example, the URL is invalid or jobq is not
// installed), if a transactional handler's pool is closed, or if stuck handlers fill all of a
// queue's slots ([ErrStuck]).
func (w *Worker) Run(ctx context.Context) (err error) {
	if err := w.lifecycle.start(); err != nil {
		return err
	}
	defer func() { w.lifecycle.recordExit(err) }()
	if w.invalid != nil {
		return w.invalid
	}
	onCancel := func() { w.lifecycle.requestStop(context.Cause(ctx).Error()) }
	if ctx.Err() != nil {
		onCancel()
	}
	select {
	case <-w.lifecycle.stopRequested:
		return nil
	default:
	}
	defer context.AfterFunc(ctx, onCancel)()
	w.runner.baseCtx = context.WithoutCancel(ctx)
	w.pools.checkSizes()
	connected := make(chan error, 1)
	go func() { connected <- w.claims.connect() }()
	select {
	case err := <-connected:
		if err != nil {
			w.claims.conn.close()
			return err
		}
	case <-w.lifecycle.stopRequested:
		close(w.lifecycle.closed)
		go func() { <-connected; w.claims.conn.close() }()
		return nil
	}
	logStartup(w.settings.log, w.settings.name, w.slots.concurrency())
	claims, results := spawn(w.claims.run), spawn(w.results.run)
	go w.monitor()
	<-w.lifecycle.stopRequested
	return w.shutDown(claims, results)
}

// spawn calls fn in a goroutine, and returns a channel that is closed when it has returned.
func spawn(fn func()) <-chan struct{} {
	done := make(chan struct{})
	go func() { defer close(done); fn() }()
	return done
}

// within returns true if done is closed before the time is over or sooner is closed.
func within(done <-chan struct{}, limit time.Duration, sooner <-chan struct{}) bool {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
	case <-sooner:
	}
	return false
}
