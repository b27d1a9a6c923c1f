package jobq

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

// Queues says from which queues a worker takes jobs, and how many of each queue it runs at a time.
// A name that ends with * stands for all queues that begin like it, also for those created later.
type Queues map[string]int

// Worker takes jobs and runs them with its handlers. It holds two connections, whatever the number
// of its queues and jobs. It is also an http.Handler that tells its health.
type Worker struct {
	url        func(context.Context) (string, error)
	badURL     error // what is wrong with the argument of NewWorker
	name       string
	version    string
	stopAfter  time.Duration
	stuckAfter time.Duration
	prefetch   int
	poll       bool
	router     bool // the server is a router, whose shards commit each call by themselves
	log        Logger
	limits     limits
	handlers   handlers
	many       map[*handler]*many // of the handlers that get chunks
	noting     []*Job             // jobs whose notes are due
	base       context.Context    // what the contexts of handlers inherit
	claims     connection         // takes jobs, waits for them and extends leases
	results    connection         // tells the server how jobs have ended
	soft       chan struct{}      // closed by the first Stop: no new jobs
	hard       chan struct{}      // closed by the second Stop: handlers have no time any more
	over       chan struct{}      // closed when the connections shall end
	slots      sync.WaitGroup     // the goroutines that run handlers

	// Only sendResults uses these three.
	postponed map[leaseKey]*tries
	patientAt time.Time // no try of a postponed op waits for a lock before then
	lockedAt  time.Time // when a call has last met a lock

	mu            sync.Mutex
	queues        []*queue
	turn          int        // the queue that the next claim begins with
	claimed       Job        // the head of the ring of all claimed jobs
	out           []*op      // what is to be sent to the server
	due           []leaseKey // postponed leases whose pause is over
	sending       int        // the length of what is being sent, or is postponed
	news          *sync.Cond // out or due has changed, or last was set
	last          bool       // no handler runs any more, so nothing comes after what is in out
	stops         int        // how often Stop was called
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
	health        Health
}

// WorkerOption is an optional argument of NewWorker.
type WorkerOption func(*Worker)

// Name is the name of the worker in the views of jobq. The default is the host and the process id.
func Name(name string) WorkerOption { return func(w *Worker) { w.name = name } }

// StopAfter is the time that running handlers have after a stop, before their context ends.
// The default is 25 s.
func StopAfter(d time.Duration) WorkerOption { return func(w *Worker) { w.stopAfter = d } }

// Poll asks for jobs once a second instead of waiting for them. It is for a pooler that has fewer
// server connections than there are workers.
func Poll() WorkerOption { return func(w *Worker) { w.poll = true } }

// StuckAfter is the time after which a handler that ignores the end of its context is stuck. The
// default is 10 s. If all slots of a queue are stuck, the worker stops, and Run returns ErrStuck.
func StuckAfter(d time.Duration) WorkerOption { return func(w *Worker) { w.stuckAfter = d } }

// Prefetch is how many jobs of each queue are claimed at most before a slot is free, if jobs are
// quick. The default is 1000.
func Prefetch(jobs int) WorkerOption { return func(w *Worker) { w.prefetch = jobs } }

// URLFrom replaces the url of NewWorker by a function, which is called before each attempt to
// connect. It is for credentials that change.
func URLFrom(url func(context.Context) (string, error)) WorkerOption {
	return func(w *Worker) { w.url, w.badURL = url, nil }
}

// NewWorker makes a worker. The url is a connection URL, or a list such as "host=db user=app".
// Environment variables such as PGHOST apply as usual.
func NewWorker(url string, queues Queues, options ...WorkerOption) *Worker {
	host, _ := os.Hostname()
	w := &Worker{
		url:  func(context.Context) (string, error) { return url, nil },
		name: fmt.Sprintf("%s-%d", host, os.Getpid()), log: defaultLogger(),
		stopAfter: 25 * time.Second, stuckAfter: 10 * time.Second, prefetch: maxPrefetch,
		many: map[*handler]*many{}, postponed: map[leaseKey]*tries{},
		handlers: newHandlers(), unknown: map[string]bool{}, wake: make(chan struct{}, 1),
		soft: make(chan struct{}), hard: make(chan struct{}), over: make(chan struct{}),
		spare: make(chan *queue), limits: limits{maxJobs: math.MaxInt},
		version: os.Getenv("JOBQ_APP_VERSION"),
	}
	w.news = sync.NewCond(&w.mu)
	w.claims.w, w.results.w = w, w
	w.claims.role, w.results.role = "claims", "results"
	_, w.badURL = parseConfig(url)
	w.claimed.next, w.claimed.previous = &w.claimed, &w.claimed
	for _, option := range options {
		option(w)
	}
	for name, slots := range queues {
		w.queues = append(w.queues, &queue{name: name, slots: slots, prefetch: w.prefetch})
	}
	return w
}

// Run runs jobs until ctx ends or Stop is called. Then it takes no more jobs, releases those that
// no handler has begun, and waits for the handlers. It continues when the server is away. It
// returns an error only if it cannot begin at all, or if it is stuck (ErrStuck).
func (w *Worker) Run(ctx context.Context) error {
	for _, q := range w.queues {
		if q.slots < 1 {
			return fmt.Errorf("jobq: queue %q has %d jobs at a time: give it at least 1", q.name, q.slots)
		}
		for _, other := range w.queues {
			if other != q && q.matches(other.name) {
				return fmt.Errorf("jobq: the queues %q and %q overlap", q.name, other.name)
			}
		}
	}
	if w.limits.maxJobs < 1 {
		return errors.New("jobq: MaxJobs must be 1 or more")
	}
	if w.prefetch < 0 {
		return fmt.Errorf("jobq: prefetch must be 0 or more, not %d", w.prefetch)
	}
	if w.badURL != nil {
		return fmt.Errorf("jobq: %w", w.badURL)
	}
	if w.base != nil {
		return errors.New("jobq: a worker runs only once: make a new one")
	}
	w.base = inherited{ctx}
	ended := make(chan struct{})
	defer close(ended)
	go func() {
		select {
		case <-ctx.Done():
			w.Stop()
		case <-ended:
		}
	}()
	began := make(chan error, 1)
	go func() { began <- w.begin() }()
	select {
	case err := <-began:
		if err != nil {
			return err
		}
	case <-w.soft:
		close(w.over)
		return nil
	}
	var claims, results sync.WaitGroup
	claims.Add(1)
	results.Add(1)
	go func() { defer claims.Done(); w.claimJobs() }()
	go func() { defer results.Done(); w.sendResults() }()
	go w.watchSlots()

	<-w.soft
	stopped := time.Now()
	w.endClaim()
	w.mu.Lock()
	for _, q := range w.queues {
		w.releaseWaiting(q)
	}
	w.mu.Unlock()
	idle := after(&w.slots)
	if !within(idle, w.stopAfter, w.hard) {
		w.mu.Lock()
		for job := w.claimed.next; job != &w.claimed; job = job.next {
			w.abort(job, "stop")
		}
		w.mu.Unlock()
		within(idle, 3*time.Second, nil)
	}
	w.mu.Lock()
	w.last = true
	w.news.Signal()
	w.mu.Unlock()
	// Results are worth waiting for: without them, the jobs run again.
	if sent := after(&results); !within(sent, 5*time.Second, nil) {
		within(sent, w.stopAfter-time.Since(stopped), w.hard)
	}
	close(w.over)
	within(after(&claims), time.Second, nil)
	w.mu.Lock()
	defer w.mu.Unlock()
	for job := w.claimed.next; job != &w.claimed; job = job.next {
		if job.begun && job.ended {
			job.log(w.log.Error, "has ended, but the worker stops before the server has stored that")
		}
	}
	return w.err
}

// RunUntilSignal runs jobs until the process gets SIGTERM or SIGINT. A second signal ends the
// contexts of the handlers at once.
func (w *Worker) RunUntilSignal() error {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, os.Interrupt)
	defer func() { signal.Stop(signals); close(signals) }()
	go func() {
		for range signals {
			w.Stop()
		}
	}()
	return w.Run(context.Background())
}

// Stop lets Run end. A second call ends the contexts of the handlers at once.
func (w *Worker) Stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stop()
}

// stop is Stop for a caller that has locked the worker.
func (w *Worker) stop() {
	w.stops++
	switch w.stops {
	case 1:
		close(w.soft)
	case 2:
		close(w.hard)
	}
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
			w.claims.close()
			return errors.New("jobq: this database has no jobq: run CREATE EXTENSION jobq in it")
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

// inherited is a context with the values of another one, but without its end.
type inherited struct{ context.Context }

func (inherited) Deadline() (end time.Time, ok bool) { return end, false }
func (inherited) Done() <-chan struct{}              { return nil }
func (inherited) Err() error                         { return nil }

// after returns a channel that is closed when the group is done.
func after(group *sync.WaitGroup) <-chan struct{} {
	done := make(chan struct{})
	go func() { group.Wait(); close(done) }()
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
