package jobq

import (
	"errors"
	"sync"
	"time"

	"jobq/internal/chans"
)

// workerState tracks whether a worker is running, paused, stopping or has exited.
type workerState struct {
	*workerConfig
	mu *sync.Mutex

	stopRequested chan struct{} // closed when the shutdown begins
	closed        chan struct{} // closed to tell the worker's connections to shut down

	started     bool   // Run was called
	pauseReason string // why the worker is paused, or ""
	stopping    bool   // stopRequested is closed
	stopReason  string
	grace       gracePeriod
	err         error  // the error that stopped the worker, if any
	exitMessage string // the health problem to report once Run has returned
}

// gracePeriod is the shutdown grace period.
type gracePeriod struct {
	deadline time.Time
	explicit bool          // the deadline comes from an argument to Stop, not the default
	changed  chan struct{} // wakes waitWithinGrace
}

func newWorkerState(s *workerConfig, mu *sync.Mutex) *workerState {
	return &workerState{
		workerConfig: s, mu: mu, stopRequested: make(chan struct{}), closed: make(chan struct{}),
		grace: gracePeriod{changed: make(chan struct{}, 1)},
	}
}

// start marks the worker as started. It returns an error if Run was already called.
func (s *workerState) start() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.started {
		return errors.New("jobq: the worker is already running or has stopped: call Run only " +
			"once, or create a new worker")
	}
	s.started = true
	return nil
}

// pause sets or updates the reason for a pause. The caller must hold mu.
func (s *workerState) pause(reason string) {
	wasPaused := s.pauseReason != ""
	s.pauseReason = "the worker is paused: " + reason
	if !wasPaused {
		s.log.Warn(s.pauseReason)
	}
}

// resume undoes pause, and reports whether the worker was paused. The caller must hold mu.
func (s *workerState) resume() bool {
	if s.pauseReason == "" {
		return false
	}
	s.pauseReason = ""
	s.log.Info("the worker has resumed")
	return true
}

// requestStop is like stop, but acquires mu.
func (s *workerState) requestStop(reason string, grace ...time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stop(reason, grace...)
}

// stop begins the shutdown, or changes its grace period as described for Worker.Stop. The first
// reason is kept. The caller must hold mu.
func (s *workerState) stop(reason string, grace ...time.Duration) {
	now := time.Now()
	if !s.stopping {
		s.stopping, s.stopReason, s.grace.deadline = true, reason, now.Add(s.stopAfter)
		close(s.stopRequested)
	}
	for _, d := range grace {
		if deadline := now.Add(d); !s.grace.explicit || deadline.Before(s.grace.deadline) {
			s.grace.explicit, s.grace.deadline = true, deadline
			select {
			case s.grace.changed <- struct{}{}:
			default:
			}
		}
	}
}

// fail begins a shutdown after which Run returns err. The caller must hold mu.
func (s *workerState) fail(err error) {
	s.err = err
	s.stop(err.Error())
}

// waitWithinGrace waits for done to be closed, and returns false if the grace period expires first.
func (s *workerState) waitWithinGrace(done <-chan struct{}) bool {
	for {
		s.mu.Lock()
		remaining := time.Until(s.grace.deadline)
		s.mu.Unlock()
		if remaining <= 0 {
			return false
		}
		if chans.Wait(done, remaining, s.grace.changed) {
			return true
		}
	}
}

// recordExit logs why Run is returning and marks the worker unhealthy. Otherwise, a worker embedded
// in a web server could exit unnoticed.
func (s *workerState) recordExit(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	log := s.log.Info
	if err != nil {
		s.stopReason, log = err.Error(), s.log.Error
	}
	s.exitMessage = "the worker has stopped: " + s.stopReason
	log(s.exitMessage, "worker", s.name)
}
