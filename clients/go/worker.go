package jobq

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"github.com/jackc/pgx/v5"

	"jobq/internal/dbconn"
)

// Worker claims jobs from queues and runs their handlers.
//
// A worker uses two database connections, however many queues and jobs it has, and works through
// PgBouncer in transaction mode. It renews leases automatically. If it crashes, its jobs run again
// when their leases expire, after 30 seconds by default.
//
// Create one with [NewWorker]. It is also an http.Handler that serves a health check.
type Worker struct {
	config    *workerConfig
	configErr error // set if NewWorker got invalid arguments; returned by Run

	// The components share one mutex, so that a job passes from one to the next atomically. Each
	// component only refers to those listed before it.
	mu      sync.Mutex
	state   *workerState
	wakeup  *claimWakeup
	slots   *slotManager
	leases  *leaseTracker
	pools   *poolMonitor
	results *resultWriter
	runner  *jobRunner
	claimer *claimer
}

// NewWorker creates a worker for the given queues. Register handlers with [Handle], and then call
// [Worker.Run] or [Worker.RunUntilSignal] to connect and process jobs. The database role needs the
// consume privilege on the queues.
func NewWorker[D Database](database D, queues Queues, options ...WorkerOption) *Worker {
	source, sourceErr := dbconn.NewConfigSource(database)
	if sourceErr != nil {
		sourceErr = fmt.Errorf("jobq: %w", sourceErr)
	}
	w := buildWorker(newWorkerConfig(source, options))
	w.configErr = cmp.Or(w.SetQueues(queues), w.config.validate(), sourceErr)
	return w
}

// buildWorker creates a worker's components and wires them together.
func buildWorker(s *workerConfig) *Worker {
	w := &Worker{config: s}
	mu, limits := &w.mu, &workerLimits{workerConfig: s}
	w.state = newWorkerState(s, mu)
	closed := w.state.closed
	w.wakeup = newWakeup(closed)
	w.slots = &slotManager{mu: mu, prefetch: s.prefetch}
	w.leases = newLeaseTracker(s, mu, w.wakeup)
	w.pools = &poolMonitor{workerConfig: s, mu: mu, state: w.state, slots: w.slots}
	newConnection := func(purpose string) *dbconn.Conn {
		return &dbconn.Conn{
			Source: s.configSource, Worker: s.name, Info: s.log.Info, Warn: s.log.Warn,
			Purpose: purpose, Closed: closed,
		}
	}
	work := sync.NewCond(mu)
	w.results = &resultWriter{
		workerConfig: s, mu: mu, wakeup: w.wakeup, slots: w.slots, leases: w.leases,
		conn:      newConnection("saving results"),
		postponed: newPostponedOperations(work, closed),
		workReady: work,
	}
	w.runner = &jobRunner{
		workerConfig: s, mu: mu, state: w.state, wakeup: w.wakeup, slots: w.slots,
		leases: w.leases, limits: limits, results: w.results,
		handlers:        handlerRegistry{},
		bulkHandlers:    map[*handler]*bulkHandler{},
		unhandledNames:  map[string]bool{},
		unreadableNames: map[string]bool{},
		idleGoroutines:  make(chan *queueSlots),
	}
	w.claimer = &claimer{
		workerConfig: s, mu: mu, state: w.state, wakeup: w.wakeup, slots: w.slots,
		leases: w.leases, limits: limits, results: w.results, runner: w.runner,
		conn: newConnection("fetching jobs"),
	}
	w.claimer.lostClaims = &lostClaims{workerConfig: s, mu: mu, conn: w.claimer.conn}
	w.claimer.conn.OnConnect = w.claimer.initSession
	w.claimer.conn.IsNeeded = w.leases.renewalBecameOverdue
	w.leases.releaseRest = w.runner.releaseRest
	w.wakeup.onWake = w.claimer.interruptStaleWait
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
// installed), if a transactional handler's pool is closed, or if stuck handlers keep it from
// working ([ErrStuck]).
func (w *Worker) Run(ctx context.Context) (err error) {
	if err := w.state.start(); err != nil {
		return err
	}
	flushLog := w.config.logBuffer.start()
	defer func() { w.state.recordExit(err); flushLog() }()
	if w.configErr != nil {
		return w.configErr
	}
	onCancel := func() { w.state.requestStop(context.Cause(ctx).Error()) }
	if ctx.Err() != nil {
		onCancel()
	}
	select {
	case <-w.state.stopRequested:
		return nil
	default:
	}
	defer context.AfterFunc(ctx, onCancel)()
	w.runner.baseCtx = context.WithoutCancel(ctx)
	w.claimer.handlerLimits = w.runner.handlers.encodeLimits()
	w.pools.checkSizes()
	connected := make(chan error, 1)
	go func() { connected <- w.claimer.connect() }()
	select {
	case err := <-connected:
		if err != nil {
			w.claimer.conn.Close()
			return err
		}
	case <-w.state.stopRequested:
		close(w.state.closed)
		//lint:ignore S1005 errcheck requires the assignment
		go func() { _ = <-connected; w.claimer.conn.Close() }()
		return nil
	}
	logStartup(w.config.log, w.config.name, w.slots.concurrency())
	claimerDone, writerDone := runInBackground(w.claimer.run), runInBackground(w.results.run)
	go w.monitor()
	<-w.state.stopRequested
	return w.shutDown(claimerDone, writerDone)
}

// runInBackground calls fn in a goroutine, and returns a channel that is closed when fn returns.
func runInBackground(fn func()) <-chan struct{} {
	done := make(chan struct{})
	go func() { defer close(done); fn() }()
	return done
}

// Database tells a worker where to connect. It is one of:
//
//   - A URL, or a string such as "host=db user=app". Environment variables such as PGHOST supply
//     missing values, so "" works too.
//   - A configuration from pgx.ParseConfig or pool.Config().ConnConfig, with its TLS settings,
//     dialer and pgconn hooks. The worker does not modify it, and calls neither its Tracer nor pool
//     hooks such as BeforeConnect. A pool from pgxpool.New2 has no such configuration.
//   - A function that returns a configuration before each connection attempt, for rotating
//     credentials. It must be safe for concurrent use.
type Database interface {
	string | *pgx.ConnConfig | func(context.Context) (*pgx.ConnConfig, error)
}
