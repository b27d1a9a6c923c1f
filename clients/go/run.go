package jobq

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"time"
)

const maxUnknown = 100 // names of jobs without a handler that are logged

var (
	errNotBegun  = errors.New("no handler has begun the job")
	errCommitted = errors.New("the job has ended in the transaction of its handler")
)

// startSlot starts one more slot for the queue's claimed jobs, if its concurrency allows that. The
// caller has locked the worker.
func (w *Worker) startSlot(q *queue) {
	if w.stopping || q.running >= q.slots {
		return
	}
	q.running++
	w.slots.Add(1)
	select {
	case w.spare <- q:
	default:
		go w.serveSlots(q)
	}
}

// keepsSlot reports whether a slot may start another job. The caller has locked the worker.
func (w *Worker) keepsSlot(q *queue) bool { return !w.stopping && q.running <= q.slots }

// serveSlots is a goroutine that runs one slot after the other, beginning with one of q. A new
// goroutine would have to grow its stack before the handler begins. There are hardly more of them
// than the worker has slots.
func (w *Worker) serveSlots(q *queue) {
	for {
		w.runJobs(q)
		select {
		case q = <-w.spare:
		case <-w.over:
			return
		}
	}
}

// runJobs is a slot of a queue: it runs jobs until no more are claimed.
func (w *Worker) runJobs(q *queue) {
	defer w.slots.Done()
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(q.ready) > 0 && w.keepsSlot(q) {
		job := q.ready[0]
		q.ready[0], q.ready = nil, q.ready[1:]
		w.capacityFreed(q)
		for job != nil {
			job = w.runJob(job)
		}
	}
	q.running--
	w.capacityFreed(q)
}

// runJob runs a job. It returns the next job of the same group lease, if that may begin. The caller
// has locked the worker.
func (w *Worker) runJob(job *Job) *Job {
	if job.q.cooling > 0 {
		w.abort(job, AbortStop)
	}
	start := time.Now()
	w.abortIfExpired(job, start)
	if job.reason != "" || w.handlers.of(job) == nil {
		return w.end(job, nil, errNotBegun)
	}
	if m := w.manyOf(job); m != nil {
		w.runChunk(job, m)
		return nil
	}
	job.begun = true
	w.mu.Unlock()
	var result []byte
	var err error
	returned := false
	defer func() {
		if !returned { // runtime.Goexit ends this goroutine, so another one gets its slot
			w.mu.Lock()
			w.end(job, nil, err)
			w.slots.Add(1)
			go w.serveSlots(job.q)
		}
	}()
	w.call(job, &result, &err)
	returned = true
	took := time.Since(start)
	w.mu.Lock()
	job.q.measure(took)
	return w.end(job, result, err)
}

// measure notes how long a slot has run a job or a chunk.
func (q *queue) measure(took time.Duration) {
	if q.mean == 0 {
		q.mean = took
	}
	q.mean += (took-q.mean)/16 + 1
}

// call calls the handler, and makes an error of a panic. It also sets the error if it does not
// return, because the handler has called runtime.Goexit. After a failure, it sets job.retryIn.
func (w *Worker) call(job *Job, result *[]byte, err *error) {
	returned := false
	defer func() {
		if p := recover(); p != nil {
			*err = panicked(p)
		} else if !returned {
			*err = errors.New(fit("runtime.Goexit or panic(nil) in the handler", string(debug.Stack())))
		} else if *err != nil && *err != errCommitted && job.w != nil {
			*err = checkedOutcome(job, *err)
		}
		if stepErr := job.stepError(); stepErr != nil && *err != errCommitted {
			*result, *err = nil, stepErr
		}
		if *err != nil && job.w != nil {
			job.retryIn = w.backoffDelay(job, *err)
		}
	}()
	if h := w.handlers.of(job); len(h.around) > 0 && job.w != nil {
		*result, *err = h.runInMiddleware(job)
	} else {
		*result, *err = h.run(job.ctx, job)
	}
	if *err != nil {
		*err = unwrappable(*err)
	}
	returned = true
}

// unwrappable returns an error that errors.Is and errors.As can examine. That is err itself, unless
// its method Unwrap panics, as it usually does for a nil pointer.
func unwrappable(err error) (safe error) {
	defer func() {
		if p := recover(); p != nil {
			safe = fmt.Errorf("the handler has returned a %T that cannot be unwrapped (%v): %s",
				err, p, errorText(err))
		}
	}()
	_ = errors.Is(err, errNotBegun) // no handler returns that one, so this visits the whole chain
	return err
}

// runInMiddleware gives the middleware a panic of the handler as an error.
func (h *handler) runInMiddleware(job *Job) (result []byte, err error) {
	err = runInside(job.ctx, h.around, job, func(ctx context.Context) (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = panicked(p)
			}
		}()
		result, err = h.run(ctx, job)
		return err
	}, job.fails)
	return result, err
}

func panicked(p any) error {
	return errors.New(fit(fmt.Sprint("panic: ", p), string(debug.Stack())))
}

// end sends what has become of a job. It returns the next job of the same group lease, if that may
// begin. The caller has locked the worker.
func (w *Worker) end(job *Job, result []byte, err error) *Job {
	job.ended, job.payload = true, nil // the outcome may have to wait for the server
	job.cancel()
	job.sendNotes(true)
	next, last := job.follower, &job.last
	last.job, last.action = job, fail
	wish, deliberate := outcomeOf(err)
	switch {
	case job.lost || err == errCommitted:
		last.action = nothing
	case err == nil:
		last.action, last.value = complete, result
	case err == job.stepError():
		last.text, last.final = errorText(err), true
		w.logFailure(job, "err", err)
	case deliberate:
		last.action, last.text = wish.action, errorText(err)
		last.delay, last.final = wish.delay, wish.final
		if wish.action == fail {
			w.logFailure(job)
		} else if o := wish.coolDownOf(job); o != nil {
			if w.send(o); o.text == "" {
				job.q.cooling++
				job.q.stale = true
				w.releaseWaiting(job.q)
			}
		}
	case job.reason == AbortCancelled:
		last.text = "cancelled"
	case job.reason == AbortTimeout:
		last.text = "timed out (timeout of the job or its queue)"
		w.logFailure(job, "err", context.DeadlineExceeded)
	case job.presumedLost:
		last.action, last.text = release, notRenewed
	case job.reason != "":
		last.action = release
	case err == errNotBegun:
		last.action = releaseUnknown
		if !w.unknown[job.Name] && len(w.unknown) < maxUnknown {
			w.unknown[job.Name] = true
			job.log(w.log.Warn, `is left to other workers: no handler for jobs named "`+job.Name+`"`)
		}
	default:
		last.text, last.delay = errorText(err), job.retryIn
		w.logFailure(job, "err", err)
	}
	if last.action == release && w.paused != "" {
		for j := job; j != nil; j = j.follower {
			w.count(j, -1)
		}
	}
	if last.action == nothing {
		w.forget(job)
	} else {
		w.send(last)
	}
	if next != nil && !job.lost && (err == nil || err == errCommitted) {
		// In a chunk, the next job has run already.
		if w.keepsSlot(job.q) && !job.drain && next.mayFollow() || next.begun {
			return next
		}
		if !job.drain {
			next.reason = AbortStop
			return w.end(next, nil, errNotBegun)
		}
	}
	// The lease has ended, and the server has taken back the jobs that came after this one.
	for ; next != nil; next = next.follower {
		w.forget(next)
	}
	return nil
}

// forget removes a job from the claimed jobs. The caller has locked the worker.
func (w *Worker) forget(job *Job) {
	if job.next != nil {
		job.previous.next, job.next.previous = job.next, job.previous
		job.previous, job.next = nil, nil
		if w.asleep && w.claimed.next == &w.claimed {
			w.wakeClaims() // the worker may be at a limit
		}
	}
}

// releaseWaiting releases the jobs of a queue that no handler has begun. The caller has locked the
// worker.
func (w *Worker) releaseWaiting(q *queue) {
	ready := q.ready
	q.ready = nil
	for _, job := range ready {
		w.abort(job, AbortStop)
		w.end(job, nil, errNotBegun)
	}
}

// logFailure logs the first line of the error with which a job is about to fail. If the job
// may have ended by SQL, that waits for the answer of the server.
func (w *Worker) logFailure(job *Job, fields ...any) {
	why, _, _ := strings.Cut(job.last.text, "\n")
	sentence := fmt.Sprintf("has failed in attempt %d of %d: %s", job.Attempt, job.MaxAttempts, why)
	warn := func() { job.log(w.log.Warn, sentence, fields...) }
	if w.endsBySQL {
		job.last.warn = warn
	} else {
		warn()
	}
}
