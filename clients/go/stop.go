package jobq

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// A SIGINT within this time of the first is the same Ctrl-C, which a parent process has passed on.
const sameInterrupt = 100 * time.Millisecond

// grace is the time that handlers have during a stop, before their contexts end.
type grace struct {
	end     time.Time
	given   bool          // by a call of Stop, so it is not the default
	changed chan struct{} // wakes withinGrace
}

// RunUntilSignal runs the worker, and shuts it down gracefully on SIGTERM or SIGINT (Ctrl+C).
//
// A second SIGINT aborts running jobs immediately. It stops handling these signals when it returns.
// Otherwise it behaves like [Worker.Run].
func (w *Worker) RunUntilSignal() error {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGTERM, os.Interrupt)
	defer func() { signal.Stop(signals); close(signals) }()
	go func() {
		var interrupted time.Time
		for s := range signals {
			w.stopBecause("signal: " + s.String())
			switch {
			case s != os.Interrupt:
			case interrupted.IsZero():
				interrupted = time.Now()
			case time.Since(interrupted) > sameInterrupt:
				w.Stop(0)
			}
		}
	}()
	return w.Run(context.Background())
}

// Stop starts a graceful shutdown and returns immediately.
//
// The worker stops claiming jobs and gives running handlers a grace period. It then aborts them,
// and their jobs return to the queue without using an attempt. You can call Stop from any
// goroutine, even before [Worker.Run]. Wait for Run to return before you exit.
//
// The optional grace argument overrides [StopAfter] and counts from this call, so Stop(0) aborts
// handlers immediately. If you pass grace in several calls, the earliest deadline wins. A repeated
// call without it has no effect.
func (w *Worker) Stop(grace ...time.Duration) { w.stopBecause("Stop was called", grace...) }

func (w *Worker) stopBecause(reason string, grace ...time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.stopping {
		w.stopReason = reason
	}
	w.stop(grace...)
}

// noteExit logs why Run returns, and makes the worker unhealthy. Without that, a worker inside a
// web server could exit unnoticed.
func (w *Worker) noteExit(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	log := w.log.Info
	if err != nil {
		w.stopReason, log = err.Error(), w.log.Error
	}
	w.exited = "the worker has exited: " + w.stopReason
	log(w.exited, "worker", w.name)
}

// stop is Stop for a caller that has locked the worker.
func (w *Worker) stop(grace ...time.Duration) {
	now := time.Now()
	if !w.stopping {
		w.stopping, w.grace.end = true, now.Add(w.stopAfter)
		close(w.soft)
	}
	for _, d := range grace {
		if end := now.Add(d); !w.grace.given || end.Before(w.grace.end) {
			w.grace.given, w.grace.end = true, end
			select {
			case w.grace.changed <- struct{}{}:
			default:
			}
		}
	}
}

// withinGrace returns true if done is closed before the grace time is over.
func (w *Worker) withinGrace(done <-chan struct{}) bool {
	for {
		w.mu.Lock()
		left := time.Until(w.grace.end)
		w.mu.Unlock()
		if left <= 0 {
			return false
		}
		if within(done, left, w.grace.changed) {
			return true
		}
	}
}

// finish carries out a stop that has begun, and returns the error for Run. The channels are closed
// when claimJobs and sendResults have returned.
func (w *Worker) finish(claims, results <-chan struct{}) error {
	// The last claim can take longer than the grace time.
	released := spawn(func() {
		w.interruptWhile(func() bool { return w.claiming })
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, q := range w.queues {
			w.releaseWaiting(q)
		}
	})
	if idle := spawn(w.slots.Wait); !w.withinGrace(idle) {
		w.mu.Lock()
		for job := w.claimed.next; job != &w.claimed; job = job.next {
			w.abort(job, AbortStop)
		}
		w.mu.Unlock()
		within(idle, 3*time.Second, nil)
	}
	<-released
	w.mu.Lock()
	w.last = true
	w.news.Signal()
	w.mu.Unlock()
	// Results are worth waiting for: without them, the jobs run again.
	if !within(results, 5*time.Second, nil) {
		w.withinGrace(results)
	}
	close(w.over)
	within(claims, time.Second, nil)
	w.mu.Lock()
	defer w.mu.Unlock()
	for job := w.claimed.next; job != &w.claimed; job = job.next {
		if job.begun && job.ended {
			job.log(w.log.Error, "has ended, but the worker stops before the server has stored that")
		}
	}
	return w.err
}
