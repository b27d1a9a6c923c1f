package jobq

import (
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"time"
)

// unknown is a name of jobs for which the worker has no handler.
type unknown struct {
	delay time.Duration // how long it returns them for
	until time.Time     // after that, the delay doubles
}

var (
	errNotBegun  = errors.New("no handler has begun the job")
	errCommitted = errors.New("the job has ended in the transaction of its handler")
)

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
	for len(q.ready) > 0 && w.stops == 0 {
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
	if job.reason != "" || w.handlers[job.Name] == nil {
		return w.end(job, nil, errNotBegun)
	}
	job.begun = true
	w.mu.Unlock()
	start := time.Now()
	result, err := w.call(job)
	took := time.Since(start)
	w.mu.Lock()
	if job.q.mean == 0 {
		job.q.mean = took
	}
	job.q.mean += (took-job.q.mean)/16 + 1
	return w.end(job, result, err)
}

// call calls the handler, and makes an error of a panic.
func (w *Worker) call(job *Job) (result []byte, err error) {
	ctx := job.ctx
	if t := tracer.Load(); t != nil {
		var end func(error)
		ctx, end = (*t).Start(ctx, job)
		defer func() {
			if err == errCommitted || errors.Is(err, ErrSuspended) {
				end(nil)
			} else {
				end(err)
			}
		}()
	}
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	return w.handlers[job.Name](ctx, job)
}

// end sends what has become of a job. It returns the next job of the same group lease, if that may
// begin. The caller has locked the worker.
func (w *Worker) end(job *Job, result []byte, err error) *Job {
	job.ended = true
	job.cancel()
	job.sendProgress()
	next, last := job.follower, &job.last
	last.job, last.action = job, fail
	var wish outcome
	switch {
	case job.lost || err == errCommitted:
		last.action = nothing
	case err == nil:
		last.action, last.value = complete, result
	case errors.As(err, &wish):
		last.action, last.text = wish.action, message(wish.error)
		last.delay, last.final = wish.delay, wish.final
	case job.reason == "cancelled":
		last.text = "cancelled"
	case job.reason == "timeout":
		last.text = "timed out"
	case job.reason != "":
		last.action = release
	case err == errNotBegun:
		last.action, last.text = release, "no handler for this name: "+job.Name
		last.delay = interval(w.unknownDelay(job.Name))
	default:
		last.text = message(err)
	}
	if last.action == nothing {
		w.forget(job)
	} else {
		w.send(last)
	}
	if next != nil && !job.lost && (err == nil || err == errCommitted) {
		if w.stops == 0 && !job.drain {
			return next
		}
		if !job.drain {
			next.reason = "stop"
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
	}
}

// releaseWaiting releases the jobs of a queue that no handler has begun. The caller has locked the
// worker.
func (w *Worker) releaseWaiting(q *queue) {
	ready := q.ready
	q.ready = nil
	for _, job := range ready {
		w.abort(job, "stop")
		w.end(job, nil, errNotBegun)
	}
}

// message is what is stored of an error. It includes the stack if the error has one.
func message(err error) string {
	return strings.ReplaceAll(strings.ToValidUTF8(fmt.Sprintf("%+v", err), "?"), "\x00", "?")
}

// unknownDelay returns for how long to return jobs of a name that has no handler. In a rolling
// deploy, a newer worker takes them.
func (w *Worker) unknownDelay(name string) time.Duration {
	u, now := w.unknown[name], time.Now()
	if u == nil {
		u = &unknown{}
		w.unknown[name] = u
	}
	if now.After(u.until) {
		u.delay = min(max(2*u.delay, 5*time.Second), 5*time.Minute)
		u.until = now.Add(u.delay)
		w.log("jobq: no handler for jobs of the name %q: they are returned for %v", name, u.delay)
	}
	return u.delay
}

func min[N int | time.Duration](a, b N) N {
	if a < b {
		return a
	}
	return b
}

func max[N int | time.Duration](a, b N) N {
	if a > b {
		return a
	}
	return b
}
