package jobq

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"jobq/internal/chans"
)

// A second SIGINT within sigintDebounce is treated as the same Ctrl-C, forwarded by a parent
// process.
const sigintDebounce = 100 * time.Millisecond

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
			w.state.requestStop("signal: " + s.String())
			switch {
			case s != os.Interrupt:
			case interrupted.IsZero():
				interrupted = time.Now()
			case time.Since(interrupted) > sigintDebounce:
				w.Stop(0)
			}
		}
	}()
	return w.Run(context.Background())
}

// Stop starts a graceful shutdown and returns immediately.
//
// The worker stops claiming jobs and gives running handlers a grace period. It then aborts them,
// and their jobs return to the queue without using an attempt. A job that reaches a [Step] with
// [MaxAttempts] returns to the queue before that step. You can call Stop from any goroutine, even
// before [Worker.Run]. Wait for Run to return before you exit.
//
// An aborted job that a crash would mark dead, such as one with a single attempt, is marked dead
// instead of starting over. It still returns to the queue if it has saved a step or checkpoint,
// snoozes, or has a transactional or bulk handler.
//
// The optional grace argument overrides [StopAfter] and counts from this call, so Stop(0) aborts
// handlers immediately. If you pass grace in several calls, the earliest deadline wins. A repeated
// call without it has no effect.
func (w *Worker) Stop(grace ...time.Duration) {
	w.state.requestStop("a shutdown was requested", grace...)
}

// shutDown carries out a requested shutdown, and returns the error for Run. The channels are closed
// when the claim loop and the results loop have returned.
func (w *Worker) shutDown(claimerDone, writerDone <-chan struct{}) error {
	w.mu.Lock()
	w.runner.releaseAllWaiting()
	w.claimer.interruptStaleWait()
	w.mu.Unlock()
	if idle := runInBackground(w.runner.busySlots.Wait); !w.state.waitWithinGrace(idle) {
		w.mu.Lock()
		w.runner.endGracePeriod()
		w.mu.Unlock()
		chans.Wait(idle, 3*time.Second, nil)
		w.mu.Lock()
		w.runner.failRunning()
		w.mu.Unlock()
	}
	// The jobs of an unresolved claim would count a crash if we exited now.
	resolved := runInBackground(w.claimer.waitUntilResolved)
	if !chans.Wait(resolved, time.Second, nil) {
		w.state.waitWithinGrace(resolved)
	}
	// Jobs run again if their outcomes aren't recorded, so use any remaining grace period to send
	// them. An interrupt alone is not worth waiting for.
	if hasWork := w.results.drain(); hasWork && !chans.Wait(writerDone, 5*time.Second, nil) {
		w.state.waitWithinGrace(writerDone)
	}
	w.claimer.abandonIdleWait()
	close(w.state.closed)
	chans.Wait(claimerDone, time.Second, nil)
	w.mu.Lock()
	defer w.mu.Unlock()
	for job := range w.leases.all() {
		if job.started && !job.running {
			job.log(w.config.log.Error,
				"finished, but the worker shut down before the server confirmed its outcome")
		}
	}
	return w.state.err
}
