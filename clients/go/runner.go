package jobq

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
)

const maxUnknown = 100 // names of jobs without a handler that are logged

var (
	errNotStarted = errors.New("the handler was never started")
	errCommitted  = errors.New("the job finished in the handler's transaction")
)

// runner runs the handlers of claimed jobs in their queues' slots, and passes the outcomes to
// results.
type runner struct {
	*settings
	mu        *sync.Mutex
	lifecycle *lifecycle
	wakeup    *wakeup
	slots     *slots
	leases    *leases
	limits    *limits
	results   *results

	baseCtx context.Context // the parent of all job contexts; set by Run, and never cancelled

	handlers handlers
	bulk     map[*handler]*bulkHandler
	unknown  map[string]bool // job names that have no handler
	busy     sync.WaitGroup  // slots in use
	spare    chan *queue     // idle goroutines wait here for a slot
}

// accept gives claimed jobs to the slots of their queues. The caller holds mu.
func (r *runner) accept(jobs []*Job) {
	if len(jobs) > 0 {
		r.leases.holdBack(jobs, time.Now())
	}
	for i, job := range jobs {
		r.leases.add(job)
		size := len(job.payload) + len(job.headers) + len(job.steps)
		job.q.meanSize = max(size, job.q.meanSize+(size-job.q.meanSize)/16)
		r.count(job, 1)
		if i > 0 && job.GroupKey != "" && job.Token == jobs[i-1].Token {
			jobs[i-1].follower, job.follows = job, true
			continue
		}
		q := job.q
		if q.stale || r.lifecycle.paused != "" {
			job.abort(AbortStop)
		}
		q.claimedAt = job.claimed
		q.ready = append(q.ready, job)
		r.startSlot(q)
	}
	for _, job := range jobs {
		if job.q.slots == 0 { // the queue was removed during the claim
			r.releaseWaiting(job.q)
		}
	}
	for i := 0; i < len(r.slots.queues) && len(r.bulk) > 0; i++ {
		r.slots.queues[i].feedChunks()
	}
}

// count adds n to the jobs that count against MaxJobs, if the job has a handler. The caller holds
// mu.
func (r *runner) count(job *Job, n int) {
	if r.handlers.of(job) != nil {
		r.limits.addJobs(n)
	}
}

// queuesReplaced fills any new slots, and releases the jobs that wait in dropped queues. The caller
// holds mu.
func (r *runner) queuesReplaced(dropped []*queue) {
	for _, q := range r.slots.queues {
		for range q.ready {
			r.startSlot(q)
		}
	}
	for _, q := range dropped {
		r.releaseWaiting(q)
	}
	r.setChunkSizes()
}

// startSlot starts one more slot for the queue's claimed jobs, if its concurrency allows that. The
// caller holds mu.
func (r *runner) startSlot(q *queue) {
	if r.lifecycle.stopping || q.running >= q.slots {
		return
	}
	q.running++
	r.busy.Add(1)
	select {
	case r.spare <- q:
	default:
		go r.serveSlots(q)
	}
}

// keepsSlot reports whether a slot may start another job. The caller holds mu.
func (r *runner) keepsSlot(q *queue) bool { return !r.lifecycle.stopping && q.running <= q.slots }

// serveSlots is a goroutine that runs one slot after the other, beginning with one of q. A new
// goroutine would have to grow its stack before the handler begins. There are hardly more of them
// than the worker has slots.
func (r *runner) serveSlots(q *queue) {
	for {
		r.runJobs(q)
		select {
		case q = <-r.spare:
		case <-r.lifecycle.closed:
			return
		}
	}
}

// runJobs is a slot of a queue: it runs jobs until no more are claimed.
func (r *runner) runJobs(q *queue) {
	defer r.busy.Done()
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(q.ready) > 0 && r.keepsSlot(q) {
		job := q.ready[0]
		q.ready[0], q.ready = nil, q.ready[1:]
		r.wakeup.capacityFreed(q)
		for job != nil {
			job = r.runJob(job)
		}
	}
	q.running--
	r.wakeup.capacityFreed(q)
}

// runJob runs a job. It returns the next job of the same group lease, if that may begin. The caller
// holds mu.
func (r *runner) runJob(job *Job) *Job {
	if job.q.cooling > 0 {
		job.abort(AbortStop)
	}
	start := time.Now()
	r.leases.abortIfExpired(job, start)
	if job.reason != "" || r.handlers.of(job) == nil {
		return r.finish(job, nil, errNotStarted)
	}
	if m := r.bulkOf(job); m != nil {
		r.runChunk(job, m)
		return nil
	}
	job.started = true
	r.mu.Unlock()
	var result []byte
	var err error
	returned := false
	defer func() {
		if !returned { // runtime.Goexit ends this goroutine, so another one gets its slot
			r.mu.Lock()
			r.finish(job, nil, err)
			r.busy.Add(1)
			go r.serveSlots(job.q)
		}
	}()
	r.callHandler(job, &result, &err)
	returned = true
	took := time.Since(start)
	r.mu.Lock()
	job.q.measure(took)
	return r.finish(job, result, err)
}

// finish queues a job's outcome. It returns the next job of the same group lease, if that job may
// start. The caller holds mu.
func (r *runner) finish(job *Job, result []byte, err error) *Job {
	job.finished, job.payload = true, nil // the outcome may have to wait for the server
	job.cancel()
	job.sendNotes(true)
	next, last := job.follower, &job.last
	last.job, last.action = job, fail
	requested, deliberate := outcomeOf(err)
	switch {
	case job.lost || err == errCommitted:
		last.action = nothing
	case err == nil:
		last.action, last.value = complete, result
	case err == job.stepError():
		last.text, last.final = errorText(err), true
		r.logFailure(job, "err", err)
	case deliberate:
		last.action, last.text = requested.action, errorText(err)
		last.delay, last.final = requested.delay, requested.final
		if requested.action == fail {
			r.logFailure(job)
		} else if o := requested.coolDownOf(job); o != nil {
			if r.results.add(o); o.text == "" {
				job.q.cooling++
				job.q.stale = true
				r.releaseWaiting(job.q)
			}
		}
	case job.reason == AbortCancelled:
		last.text = "cancelled"
	case job.reason == AbortTimeout:
		last.text = "timed out (exceeded the timeout set on the job or its queue)"
		r.logFailure(job, "err", context.DeadlineExceeded)
	case job.presumedLost:
		last.action, last.text = release, notRenewed
	case job.reason != "":
		last.action = release
	case err == errNotStarted:
		last.action = releaseUnknown
		if !r.unknown[job.Name] && len(r.unknown) < maxUnknown {
			r.unknown[job.Name] = true
			job.log(r.log.Warn,
				`was released for other workers: no handler for jobs named "`+job.Name+
					`". Check the job name, or register a handler with Handle`)
		}
	default:
		last.text, last.delay, last.final = errorText(err), job.retryIn, job.giveUp
		r.logFailure(job, "err", err)
	}
	if last.action == release && r.lifecycle.paused != "" {
		for j := job; j != nil; j = j.follower {
			r.count(j, -1)
		}
	}
	if last.action == nothing {
		r.leases.remove(job)
	} else {
		r.results.add(last)
	}
	if next != nil && !job.lost && (err == nil || err == errCommitted) {
		// In a chunk, the next job has run already.
		if r.keepsSlot(job.q) && !job.drain && next.mayFollow() || next.started {
			return next
		}
		if !job.drain {
			next.reason = AbortStop
			return r.finish(next, nil, errNotStarted)
		}
	}
	// The lease has ended, and the server has taken back the jobs that came after this one.
	for ; next != nil; next = next.follower {
		r.leases.remove(next)
	}
	return nil
}

// releaseWaiting releases the queue's claimed jobs that have not started. The caller holds mu.
func (r *runner) releaseWaiting(q *queue) {
	ready := q.ready
	q.ready = nil
	for _, job := range ready {
		job.abort(AbortStop)
		r.finish(job, nil, errNotStarted)
	}
}

// releaseAllWaiting is like releaseWaiting, but for every queue.
func (r *runner) releaseAllWaiting() {
	for _, q := range r.slots.queues {
		r.releaseWaiting(q)
	}
}

// logFailure logs the first line of the error with which a job is about to fail. If the job
// may have ended by SQL, that waits for the response of the server.
func (r *runner) logFailure(job *Job, fields ...any) {
	why, _, _ := strings.Cut(job.last.text, "\n")
	sentence := fmt.Sprintf("failed on attempt %d of %d: %s", job.Attempt, job.MaxAttempts, why)
	warn := func() { job.log(r.log.Warn, sentence, fields...) }
	if r.endsBySQL {
		job.last.warn = warn
	} else {
		warn()
	}
}
