package jobq

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"slices"
	"time"

	"jobq/internal/dbconn"
)

// workerConfig holds a worker's configuration. It is read-only once NewWorker has returned.
type workerConfig struct {
	configSource dbconn.ConfigFunc
	name         string
	version      string
	log          Logger // doesn't block while the worker is running
	logBuffer    *logBuffer
	middleware   []JobMiddleware

	stopAfter         time.Duration
	stuckAfter        time.Duration
	heartbeatInterval time.Duration

	prefetch        int
	poll            bool
	groups          dbconn.Param // value of the Groups option; NULL selects all jobs
	sessionLiveness bool
	endsBySQL       bool

	untilEmpty bool
	maxJobs    int
	maxMemory  int64 // 0 means no limit
}

func newWorkerConfig(source dbconn.ConfigFunc, options []WorkerOption) *workerConfig {
	s := &workerConfig{
		configSource:      source,
		version:           os.Getenv("JOBQ_APP_VERSION"),
		log:               slog.Default(),
		stopAfter:         25 * time.Second,
		stuckAfter:        10 * time.Second,
		heartbeatInterval: 10 * time.Second,
		prefetch:          defaultPrefetch,
		maxJobs:           math.MaxInt,
	}
	for _, apply := range options {
		apply(s)
	}
	s.logBuffer = &logBuffer{log: escapingLogger{s.log}}
	s.log = relayLogger{s.logBuffer.log, s.logBuffer.add}
	if s.name == "" {
		s.name = defaultWorkerName()
	}
	return s
}

// WorkerOption configures a worker. Pass it to [NewWorker].
type WorkerOption func(*workerConfig)

// Name sets the worker's name in the jobq.workers view. The default is the host name, process ID
// and a random suffix. The worker's connections have the application_name "jobq NAME", unless your
// configuration or PGAPPNAME sets one.
func Name(name string) WorkerOption { return func(s *workerConfig) { s.name = name } }

// StopAfter sets the shutdown grace period. Handlers still running after it are aborted. The
// default is 25 seconds.
func StopAfter(d time.Duration) WorkerOption { return func(s *workerConfig) { s.stopAfter = d } }

// HeartbeatInterval sets the time between heartbeats. Heartbeats renew leases and deliver
// cancellations. The default is 10 seconds, and is capped at a third of the lease.
func HeartbeatInterval(d time.Duration) WorkerOption {
	return func(s *workerConfig) { s.heartbeatInterval = d }
}

// Poll checks for jobs once a second instead of waiting on the server. Use it behind a pooler with
// few server connections, because each waiting worker occupies one. Off by default.
func Poll() WorkerOption { return func(s *workerConfig) { s.poll = true } }

// StuckAfter sets how long a handler may keep running after being aborted before it counts as
// stuck. If stuck handlers fill all of a queue's slots, the worker is unhealthy, and may stop with
// [ErrStuck]. The default is 10 seconds. The log also reports jobs that wait this long for a pool
// connection or for their running steps.
func StuckAfter(d time.Duration) WorkerOption { return func(s *workerConfig) { s.stuckAfter = d } }

// Prefetch sets the maximum number of jobs per queue to claim before a slot is free. The worker
// only prefetches when jobs are quick. The default is 1000, and 0 disables prefetching.
func Prefetch(jobs int) WorkerOption { return func(s *workerConfig) { s.prefetch = jobs } }

// Groups restricts the worker to [GroupsBig] or [GroupsSmall]. By default, it runs both.
func Groups(which GroupSize) WorkerOption {
	return func(s *workerConfig) { s.groups = dbconn.Text(string(which)) }
}

// SessionLiveness lets other workers take over this worker's groups as soon as its connection
// closes, without waiting for leases to expire. Behind a pooler, running the worker fails with an
// error. Off by default.
func SessionLiveness() WorkerOption { return func(s *workerConfig) { s.sessionLiveness = true } }

// Log sets the worker's logger. The default is slog.Default().
func Log(logger Logger) WorkerOption { return func(s *workerConfig) { s.log = logger } }

// AroundJob adds middleware around every handler, outside the definition's own middleware. The
// first is the outermost.
func AroundJob(middleware ...JobMiddleware) WorkerOption {
	return func(s *workerConfig) { s.middleware = slices.Concat(s.middleware, middleware) }
}

// EndsBySQL is for handlers that pass the job's ID and token to other code, which completes or
// suspends the job in SQL. The worker does not treat that as a lost lease: it logs no warning, lets
// the handler run until it returns or times out, and ignores its result.
//
// It implies Prefetch(0), so that jobs in a group never share a token.
func EndsBySQL() WorkerOption { return func(s *workerConfig) { s.endsBySQL, s.prefetch = true, 0 } }

// UntilEmpty stops the worker once no job is ready and its running jobs have finished. Off by
// default.
func UntilEmpty() WorkerOption { return func(s *workerConfig) { s.untilEmpty = true } }

// MaxJobs stops the worker after it has claimed and finished this many jobs. The default is no
// limit. Jobs do not count if they are released without starting, or are released or snoozed during
// [Worker.Pause].
func MaxJobs(n int) WorkerOption { return func(s *workerConfig) { s.maxJobs = n } }

// MaxMemory stops the worker once the process uses more than this many bytes. Running jobs finish
// first. The default is no limit.
func MaxMemory(bytes int64) WorkerOption { return func(s *workerConfig) { s.maxMemory = bytes } }

// Version sets the application version shown in the jobq.workers view. The default is the
// JOBQ_APP_VERSION environment variable.
func Version(version string) WorkerOption { return func(s *workerConfig) { s.version = version } }

// defaultWorkerName returns a name of the form host-pid-random. The random suffix is needed because
// containers can have the same host name and process ID.
func defaultWorkerName() string {
	host, _ := os.Hostname()
	random := make([]byte, 2)
	_, _ = rand.Read(random)
	return fmt.Sprintf("%s-%d-%x", host, os.Getpid(), random)
}

// validate returns an error if an option is out of range.
func (s *workerConfig) validate() error {
	if s.heartbeatInterval < time.Millisecond {
		return errors.New("jobq: HeartbeatInterval must be at least a millisecond: pass a " +
			"duration such as 10*time.Second")
	}
	if s.maxJobs < 1 {
		return errors.New("jobq: MaxJobs must be at least 1")
	}
	if s.prefetch < 0 {
		return fmt.Errorf("jobq: prefetch must be a non-negative integer, not %d", s.prefetch)
	}
	size := GroupSize(s.groups.Value)
	if s.groups.Value != nil && size != GroupsBig && size != GroupsSmall {
		return fmt.Errorf(`jobq: Groups must be "big" or "small", not %q`, size)
	}
	return nil
}
