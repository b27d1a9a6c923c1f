package jobq

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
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
	source     configFunc
	badSource  error // what is wrong with the first argument of NewWorker
	badQueues  error // and with the second
	name       string
	version    string
	stopAfter  time.Duration
	stuckAfter time.Duration
	prefetch   int
	poll       bool
	groups     arg  // NULL: all jobs
	liveness   bool // the session of the claims has jobq.session_liveness
	endsBySQL  bool // handlers may end their jobs by their tokens
	around     []JobMiddleware
	pools      []*txPool
	router     bool // the server is a router, whose shards commit each call by themselves
	log        Logger
	limits     limits
	handlers   handlers
	many       map[*handler]*many // of the handlers that get chunks
	noting     []*Job             // jobs whose notes are due
	claims     connection         // takes jobs, waits for them and extends leases
	results    connection         // tells the server how jobs have ended
	soft       chan struct{}      // closed when the stop begins: no new jobs
	over       chan struct{}      // closed when the connections shall end
	slots      sync.WaitGroup     // the goroutines that run handlers

	heartbeatInterval time.Duration

	// Only sendResults uses these three.
	postponed map[leaseKey]*tries
	patientAt time.Time // no try of a postponed op waits for a lock before then
	lockedAt  time.Time // when a call has last met a lock

	mu            sync.Mutex
	queues        []*queue
	removed       []*queue   // by SetQueues; their jobs may still be running
	queuesChanged bool       // claimJobs has not noticed the last SetQueues yet
	stopReason    string     // why stopping was set
	exited        string     // the problem to report once Run has returned
	turn          int        // the queue that the next claim begins with
	claimed       Job        // the head of the ring of all claimed jobs
	out           []*op      // what is to be sent to the server
	queuedAt      time.Time  // when the oldest operation in out was added, or zero
	roundQueuedAt time.Time  // the same for the round in progress
	due           []leaseKey // postponed leases whose pause is over
	unsent        int        // how many results wait, are being sent, or are postponed
	news          *sync.Cond // out or due has changed, or last was set
	last          bool       // no handler runs any more, so nothing comes after what is in out
	ran           bool       // Run was called
	stopping      bool       // soft is closed
	paused        string     // why the worker takes no jobs for now, or ""
	grace         grace      // the time that handlers have after that
	asleep        bool       // the goroutine of claims waits for wake
	claiming      bool       // it has asked for jobs, and has no answer yet
	wake          chan struct{}
	spare         chan *queue // goroutines without a slot wait here for one
	nextHeartbeat time.Time   // when the leases are to be extended; zero: no job is claimed
	alarm         *time.Timer
	alarmAt       time.Time       // when a lease or the time of a job ends; zero: no job is claimed
	unknown       map[string]bool // names of jobs for which the worker has no handler
	unknownDue    time.Time       // when the last of these jobs comes back; only sendResults uses it
	checked       bool            // the server has answered that it has jobq
	err           error           // why the worker has stopped by itself
	lastClaim     time.Time       // when the server has last answered a claim
	connectedAt   time.Time       // when the connection for claims was last made
	health        Health
}

// WorkerOption configures a worker. Pass it to [NewWorker].
type WorkerOption func(*Worker)

// Name sets the worker's name in the jobq.workers view. The default is the host name, process ID
// and a random suffix.
func Name(name string) WorkerOption { return func(w *Worker) { w.name = name } }

// StopAfter sets the shutdown grace period. Handlers still running after it are aborted. The
// default is 25 seconds.
func StopAfter(d time.Duration) WorkerOption { return func(w *Worker) { w.stopAfter = d } }

// HeartbeatInterval sets the time between heartbeats. Heartbeats renew leases and deliver
// cancellations. The default is 10 seconds, and is capped at a third of the lease.
func HeartbeatInterval(d time.Duration) WorkerOption {
	return func(w *Worker) { w.heartbeatInterval = d }
}

// Poll checks for jobs once a second instead of waiting on the server. Use it behind a pooler with
// few server connections, because each waiting worker occupies one. Off by default.
func Poll() WorkerOption { return func(w *Worker) { w.poll = true } }

// StuckAfter sets how long a handler may keep running after being aborted before it counts as
// stuck. If stuck handlers fill all of a queue's slots, the worker stops with [ErrStuck]. The
// default is 10 seconds. The log and [Worker.Health] also report jobs that wait this long for a
// pool connection.
func StuckAfter(d time.Duration) WorkerOption { return func(w *Worker) { w.stuckAfter = d } }

// Prefetch sets the maximum number of jobs per queue to claim before a slot is free. The worker
// only prefetches when jobs are quick. The default is 1000, and 0 disables prefetching.
func Prefetch(jobs int) WorkerOption { return func(w *Worker) { w.prefetch = jobs } }

// Groups restricts the worker to [GroupsBig] or [GroupsSmall]. By default, it runs both.
func Groups(which GroupSize) WorkerOption {
	return func(w *Worker) { w.groups = text(string(which)) }
}

// SessionLiveness lets other workers take over this worker's groups as soon as its connection
// closes, without waiting for leases to expire. Behind a pooler or router, running the worker fails
// with an error. Off by default.
func SessionLiveness() WorkerOption { return func(w *Worker) { w.liveness = true } }

// NewWorker creates a worker for the given queues. Register handlers with [Handle], and then call
// [Worker.Run] or [Worker.RunUntilSignal] to connect and process jobs. The database role needs the
// consume privilege on the queues.
func NewWorker[D Database](database D, queues Queues, options ...WorkerOption) *Worker {
	w := &Worker{
		log:       slog.Default(),
		stopAfter: 25 * time.Second, stuckAfter: 10 * time.Second, prefetch: maxPrefetch,
		many: map[*handler]*many{}, postponed: map[leaseKey]*tries{},
		handlers: newHandlers(), unknown: map[string]bool{}, wake: make(chan struct{}, 1),
		soft: make(chan struct{}), over: make(chan struct{}), grace: grace{changed: make(chan struct{}, 1)},
		spare: make(chan *queue), limits: limits{maxJobs: math.MaxInt},
		version: os.Getenv("JOBQ_APP_VERSION"), heartbeatInterval: 10 * time.Second,
	}
	w.news = sync.NewCond(&w.mu)
	w.claims.w, w.results.w = w, w
	w.claims.role, w.results.role = "claims", "results"
	w.source, w.badSource = sourceOf(database)
	w.claimed.next, w.claimed.previous = &w.claimed, &w.claimed
	for _, option := range options {
		option(w)
	}
	if w.name == "" {
		w.name = defaultName()
	}
	w.badQueues = w.SetQueues(queues)
	return w
}

// defaultName has a random part, because containers can have the same host name and process id.
func defaultName() string {
	host, _ := os.Hostname()
	random := make([]byte, 2)
	_, _ = rand.Read(random)
	return fmt.Sprintf("%s-%d-%x", host, os.Getpid(), random)
}

// checkOptions returns an error if the worker cannot run with the arguments of NewWorker.
func (w *Worker) checkOptions() error {
	if w.badQueues != nil {
		return w.badQueues
	}
	if w.heartbeatInterval < time.Millisecond {
		return errors.New("jobq: HeartbeatInterval must be at least a millisecond")
	}
	if w.limits.maxJobs < 1 {
		return errors.New("jobq: MaxJobs must be 1 or more")
	}
	if w.prefetch < 0 {
		return fmt.Errorf("jobq: prefetch must be 0 or more, not %d", w.prefetch)
	}
	if which := string(w.groups.value); w.groups.value != nil && which != "big" && which != "small" {
		return fmt.Errorf(`jobq: Groups must be "big" or "small", not %q`, which)
	}
	if w.badSource != nil {
		return fmt.Errorf("jobq: %w", w.badSource)
	}
	return nil
}

// Run processes jobs until ctx is cancelled, you call [Worker.Stop], or the worker reaches a limit
// such as [MaxJobs].
//
// It returns nil after the graceful shutdown, so close your pools only then. It reconnects after
// database outages, and installs no signal handlers. Handlers do not inherit the values of ctx:
// provide them through [AroundJob].
//
// It returns an error if the worker cannot start (for example, the URL is invalid or jobq is not
// installed), if a transactional handler's pool is closed, or if stuck handlers fill all of a
// queue's slots ([ErrStuck]).
func (w *Worker) Run(ctx context.Context) (err error) {
	w.mu.Lock()
	again := w.ran
	w.ran = true
	w.mu.Unlock()
	if again {
		return errors.New("jobq: a worker runs only once: make a new one")
	}
	defer func() { w.noteExit(err) }()
	if err := w.checkOptions(); err != nil {
		return err
	}
	onCancel := func() { w.stopBecause(context.Cause(ctx).Error()) }
	if ctx.Err() != nil {
		onCancel()
	}
	select {
	case <-w.soft:
		return nil
	default:
	}
	defer context.AfterFunc(ctx, onCancel)()
	w.checkPoolSizes()
	began := make(chan error, 1)
	go func() { began <- w.begin() }()
	select {
	case err := <-began:
		if err != nil {
			w.claims.close()
			return err
		}
	case <-w.soft:
		close(w.over)
		go func() { <-began; w.claims.close() }()
		return nil
	}
	claims, results := spawn(w.claimJobs), spawn(w.sendResults)
	go w.watchSlots()
	<-w.soft
	return w.finish(claims, results)
}

// begin connects and looks whether the server has jobq. It waits for a server that is away.
func (w *Worker) begin() error {
	for {
		extension := ""
		err := w.claims.rows(5*time.Second, `SELECT extname FROM pg_extension
			WHERE extname = 'jobq'
				OR extname = 'jobq_router' AND extnamespace = to_regnamespace('jobq')`, nil,
			func(row [][]byte) { extension = string(row[0]) })
		w.router = extension == "jobq_router"
		switch {
		case err == nil && extension == "":
			return errors.New("jobq: this database has no jobq: run CREATE EXTENSION jobq in it")
		case err == errSharedSession || w.router && w.liveness:
			return fmt.Errorf("jobq: %w", errSharedSession)
		case err == nil || err == errStopped:
			w.mu.Lock()
			defer w.mu.Unlock()
			w.checked = err == nil
			return nil
		case sqlState(err) != "":
			w.claims.close()
			_ = w.claims.failed(err)
		}
	}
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
