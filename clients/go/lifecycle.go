package jobq

import (
	"errors"
	"sync"
	"time"
)

// lifecycle tracks whether a worker is running, paused, stopping or has exited.
type lifecycle struct {
	*settings
	mu *sync.Mutex

	stopRequested chan struct{} // closed when the shutdown begins
	closed        chan struct{} // closed when the connections must close

	started    bool   // Run was called
	paused     string // why the worker is paused, or ""
	stopping   bool   // stopRequested is closed
	stopReason string
	grace      grace
	err        error  // the error that stopped the worker, if any
	exited     string // the health problem to report once Run has returned
}

// grace is the shutdown grace period.
type grace struct {
	end     time.Time
	given   bool          // passed to Stop, as opposed to the default
	changed chan struct{} // wakes withinGrace
}

func newLifecycle(s *settings, mu *sync.Mutex) *lifecycle {
	return &lifecycle{
		settings: s, mu: mu, stopRequested: make(chan struct{}), closed: make(chan struct{}),
		grace: grace{changed: make(chan struct{}, 1)},
	}
}

// start returns an error if the worker has run before.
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

// pause sets or updates the reason for a pause. The caller holds mu.
func (l *lifecycle) pause(reason string) {
	wasPaused := l.paused != ""
	l.paused = "the worker is paused: " + reason
	if !wasPaused {
		l.log.Warn(l.paused)
	}
}

// resume undoes pause, and reports whether the worker was paused. The caller holds mu.
func (l *lifecycle) resume() bool {
	if l.paused == "" {
		return false
	}
	l.paused = ""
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
// reason is kept. The caller holds mu.
func (l *lifecycle) stop(reason string, grace ...time.Duration) {
	now := time.Now()
	if !l.stopping {
		l.stopping, l.stopReason, l.grace.end = true, reason, now.Add(l.stopAfter)
		close(l.stopRequested)
	}
	for _, d := range grace {
		if end := now.Add(d); !l.grace.given || end.Before(l.grace.end) {
			l.grace.given, l.grace.end = true, end
			select {
			case l.grace.changed <- struct{}{}:
			default:
			}
		}
	}
}

// fail begins a shutdown after which Run returns err. The caller holds mu.
func (l *lifecycle) fail(err error) {
	l.err = err
	l.stop(err.Error())
}

// withinGrace returns true if done is closed before the grace time is over.
func (l *lifecycle) withinGrace(done <-chan struct{}) bool {
	for {
		l.mu.Lock()
		left := time.Until(l.grace.end)
		l.mu.Unlock()
		if left <= 0 {
			return false
		}
		if within(done, left, l.grace.changed) {
			return true
		}
	}
}

// recordExit logs why Run returns, and makes the worker unhealthy. Without that, a worker inside a
// web server could exit unnoticed.
func (l *lifecycle) recordExit(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	log := l.log.Info
	if err != nil {
		l.stopReason, log = err.Error(), l.log.Error
	}
	l.exited = "the worker has stopped: " + l.stopReason
	log(l.exited, "worker", l.name)
}
