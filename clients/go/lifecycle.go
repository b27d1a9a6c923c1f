package jobq

import (
	"errors"
	"sync"
	"time"
)

// lifecycle tracks whether a worker is running, paused, stopping or has exited.
type lifecycle struct {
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

func newLifecycle(s *workerConfig, mu *sync.Mutex) *lifecycle {
	return &lifecycle{
		workerConfig: s, mu: mu, stopRequested: make(chan struct{}), closed: make(chan struct{}),
		grace: gracePeriod{changed: make(chan struct{}, 1)},
	}
}

// start marks the worker as started. It returns an error if Run was already called.
func (l *lifecycle) start() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.started {
		return errors.New("jobq: the worker is already running or has stopped: call Run only " +
			"once, or create a new worker")
	}
	l.started = true
	return nil
}

// pause sets or updates the reason for a pause. The caller must hold mu.
func (l *lifecycle) pause(reason string) {
	wasPaused := l.pauseReason != ""
	l.pauseReason = "the worker is paused: " + reason
	if !wasPaused {
		l.log.Warn(l.pauseReason)
	}
}

// resume undoes pause, and reports whether the worker was paused. The caller must hold mu.
func (l *lifecycle) resume() bool {
	if l.pauseReason == "" {
		return false
	}
	l.pauseReason = ""
	l.log.Info("the worker has resumed")
	return true
}

// requestStop is like stop, but acquires mu.
func (l *lifecycle) requestStop(reason string, grace ...time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stop(reason, grace...)
}

// stop begins the shutdown, or changes its grace period as described for Worker.Stop. The first
// reason is kept. The caller must hold mu.
func (l *lifecycle) stop(reason string, grace ...time.Duration) {
	now := time.Now()
	if !l.stopping {
		l.stopping, l.stopReason, l.grace.deadline = true, reason, now.Add(l.stopAfter)
		close(l.stopRequested)
	}
	for _, d := range grace {
		if deadline := now.Add(d); !l.grace.explicit || deadline.Before(l.grace.deadline) {
			l.grace.explicit, l.grace.deadline = true, deadline
			select {
			case l.grace.changed <- struct{}{}:
			default:
			}
		}
	}
}

// fail begins a shutdown after which Run returns err. The caller must hold mu.
func (l *lifecycle) fail(err error) {
	l.err = err
	l.stop(err.Error())
}

// waitWithinGrace waits for done to be closed, and returns false if the grace period expires first.
func (l *lifecycle) waitWithinGrace(done <-chan struct{}) bool {
	for {
		l.mu.Lock()
		remaining := time.Until(l.grace.deadline)
		l.mu.Unlock()
		if remaining <= 0 {
			return false
		}
		if waitFor(done, remaining, l.grace.changed) {
			return true
		}
	}
}

// recordExit logs why Run is returning and marks the worker unhealthy. Otherwise, a worker embedded
// in a web server could exit unnoticed.
func (l *lifecycle) recordExit(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	log := l.log.Info
	if err != nil {
		l.stopReason, log = err.Error(), l.log.Error
	}
	l.exitMessage = "the worker has stopped: " + l.stopReason
	log(l.exitMessage, "worker", l.name)
}
