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

// RunUntilSignal is Run for a program that is only a worker. SIGTERM and SIGINT call Stop(), and a
// second SIGINT calls Stop(0). It takes these signals only until it returns.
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

// Stop begins the end of Run, and returns at once. The worker takes no more jobs, releases those
// that no handler has begun, and ends the contexts of the others after the time StopAfter.
//
// A grace time counts from this call and replaces that time, so Stop(0) ends the contexts now. Of
// several given times, the earliest end holds. A call without one never changes a stop that is under
// way. Any goroutine can call Stop at any time, also before Run, which then returns at once.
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
			w.abort(job, "stop")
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
