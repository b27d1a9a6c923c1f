package jobq

// This file implements bulk handlers. Each job in a chunk runs its middleware and decodes its
// payload in its own goroutine, and then blocks in joinChunk. Once every job has joined or
// returned early, the bulk handler is called, and each goroutine resumes with its job's outcome.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"jobq/internal/chans"
	"jobq/internal/errtext"
)

var (
	errWaitInChunk = errors.New("a bulk handler cannot wait for signals or child jobs, or " +
		"continue as new: use a regular handler")
	// The %.0w verb wraps ErrLost but omits its message, which would be misleading here.
	errPredecessorFailed = fmt.Errorf("an earlier job in the same group failed%.0w", ErrLost)
)

// HandleMany registers a bulk handler, which processes a chunk of jobs in one call.
//
// The worker collects up to size jobs, for at most wait. Return nil to complete all jobs, or a
// slice with one result or error per job. If the handler returns an error, all jobs fail.
//
//   - A chunk occupies one worker slot, but queue limits count every job.
//   - A job that has failed before runs alone on its third attempt and on its final attempt. One
//     bad payload therefore cannot kill the other jobs, unless they have only one attempt.
//   - Jobs in a FIFO group arrive in order. Those after a failed job return to the group.
//   - A job's timeout includes the time spent filling the chunk. The context is only cancelled once
//     all jobs are aborted, and has the latest of their deadlines.
//   - Middleware runs around each job.
//   - Transactions, suspending and [Job.ContinueAsNew] are not supported.
func HandleMany[T any](w *Worker, definition Definition[T], size int, wait time.Duration,
	fn func(ctx context.Context, payloads []T, jobs []*Job) ([]any, error)) {
	panicIfNil(definition.name, "handler", fn)
	if size < 1 {
		panic("jobq: the chunk size must be a positive integer")
	}
	m := &bulkHandler{queue: definition.queue, size: size, wait: wait}
	m.call = func(ctx context.Context, members []*chunkMember) {
		payloads, jobs := make([]T, len(members)), make([]*Job, len(members))
		for i, member := range members {
			payloads[i], jobs[i] = *member.payload.(*T), member.job
		}
		outcomes, err := fn(ctx, payloads, jobs)
		if err == nil && outcomes != nil && len(outcomes) != len(members) {
			err = fmt.Errorf(
				"a bulk handler must return nil or a slice of %d outcomes, one per job",
				len(members))
		}
		for i, member := range members {
			if err != nil {
				member.outcome = err
			} else if outcomes != nil {
				member.outcome = outcomes[i]
			}
		}
	}
	register(w, definition, func(
		ctx context.Context, payload T, job *Job, host jobHost,
	) (any, error) {
		return job.callHandler(ctx, func() (any, error) {
			outcome, hasChunk := host.joinChunk(&payload)
			if !hasChunk { // the test helpers run each job as a chunk of one
				member := &chunkMember{job: job, payload: &payload}
				m.call(ctx, []*chunkMember{member})
				outcome = member.outcome
			}
			if err, failed := outcome.(error); failed {
				return nil, err
			}
			return outcome, nil
		})
	})
	w.runner.addBulkHandler(definition.name, m)
}

// addBulkHandler makes a registered handler receive its jobs in chunks.
func (r *jobRunner) addBulkHandler(name string, m *bulkHandler) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bulkHandlers[r.handlers[m.queue][name]] = m
	r.setChunkSizes()
}

// setChunkSizes sets each queue's chunkSize to the largest size among its bulk handlers. The caller
// must hold mu.
func (r *jobRunner) setChunkSizes() {
	for _, m := range r.bulkHandlers {
		for _, q := range r.slots.queues {
			if queuesOverlap(q.name, m.queue) {
				q.chunkSize = max(q.chunkSize, m.size)
			}
		}
	}
}

// bulkHandler describes a handler registered with HandleMany.
type bulkHandler struct {
	queue string
	size  int
	wait  time.Duration
	call  func(context.Context, []*chunkMember) // runs the handler and sets each outcome
}

// jobChunk is a set of jobs that share one slot and one call to a bulk handler.
type jobChunk struct {
	*bulkHandler
	handler      *handler
	leases       [][]*jobRun // jobs grouped by lease; only a group lease has more than one job
	freeCapacity int
	full         chan struct{}
	arrived      sync.WaitGroup // done once every job has joined or returned early
	handlerDone  chan struct{}
}

// chunkMember holds the state of one job in a running chunk.
type chunkMember struct {
	job        *Job
	chunk      *jobChunk
	arriveOnce sync.Once
	payload    any // pointer to the decoded payload, or nil if the job has not joined
	outcome    any // the bulk handler's result or error for this job
	result     []byte
	err        error
}

func (s serverStore) joinChunk(payload any) (outcome any, hasChunk bool) {
	m := s.run.member
	if m == nil {
		return nil, false
	}
	m.arriveOnce.Do(func() {
		m.payload = payload
		m.chunk.arrived.Done()
	})
	<-m.chunk.handlerDone
	return m.outcome, true
}

func (s serverStore) siblings() (jobs []*lifecycle) {
	if m := s.run.member; m != nil {
		for _, job := range slices.Concat(m.chunk.leases...) {
			jobs = append(jobs, &job.lifecycle)
		}
	}
	return jobs
}

// mustRunAlone reports whether the job needs a chunk to itself, which is the case on its third
// attempt and on its final retry. One bad payload fails a whole chunk, so without this it would
// keep delaying the other jobs and eventually use up their attempts.
func (j *jobRun) mustRunAlone() bool {
	return j.Attempt == 3 || j.Attempt > 1 && j.Attempt >= j.MaxAttempts
}

func (c *jobChunk) accepts(job *jobRun) bool {
	return job != nil && c.freeCapacity > 0 && !job.mustRunAlone() && job.handler == c.handler
}

// add adds a job to the chunk, along with as many later jobs from its group lease as fit.
func (c *jobChunk) add(first *jobRun) {
	lease := []*jobRun{first}
	c.freeCapacity--
	for job := first.nextInGroup; c.accepts(job); job = job.nextInGroup {
		lease = append(lease, job)
		c.freeCapacity--
	}
	if c.leases = append(c.leases, lease); c.freeCapacity == 0 {
		close(c.full)
	}
}

// fillChunks moves waiting jobs into the queue's open chunks. The caller must hold mu.
func (q *queueSlots) fillChunks() {
	for c := range q.openChunks {
		var remaining []*jobRun
		for _, job := range q.ready {
			if c.accepts(job) {
				c.add(job)
			} else {
				remaining = append(remaining, job)
			}
		}
		q.ready = remaining
	}
}

// collectChunk opens a chunk with the given job and waits up to m.wait for it to fill. The wait is
// capped at half the time remaining until the job's deadline. The caller must hold mu, which is
// released while waiting.
func (r *jobRunner) collectChunk(first *jobRun, m *bulkHandler) *jobChunk {
	c := &jobChunk{bulkHandler: m, handler: first.handler, freeCapacity: m.size,
		full: make(chan struct{}), handlerDone: make(chan struct{})}
	if first.mustRunAlone() {
		c.freeCapacity = 1
	}
	c.add(first)
	q, wait := first.slots, m.wait
	if !first.deadline.IsZero() {
		wait = min(wait, time.Until(first.deadline)/2)
	}
	if q.openChunks == nil {
		q.openChunks = map[*jobChunk]bool{}
	}
	q.openChunks[c] = true
	q.fillChunks()
	r.wakeup.capacityFreed(q)
	r.mu.Unlock()
	chans.Wait(c.full, wait, r.state.stopRequested)
	r.mu.Lock()
	delete(q.openChunks, c)
	return c
}

// runChunk collects a chunk, runs it and queues the outcomes. The caller must hold mu, which is
// released while the handler runs.
func (r *jobRunner) runChunk(first *jobRun, m *bulkHandler) {
	c, q := r.collectChunk(first, m), first.slots
	var jobs []*jobRun
	start := time.Now()
	for _, lease := range c.leases {
		if r.state.stopping || q.pendingCoolDowns > 0 || q.limit == 0 {
			lease[0].abort(AbortStop)
		}
		r.leases.abortIfExpired(lease[0], start)
		for i := 0; i < len(lease) && lease[i].abortReason == ""; i++ {
			lease[i].started, lease[i].running = true, true
			lease[i].member = &chunkMember{job: &lease[i].Job, chunk: c}
			jobs = append(jobs, lease[i])
		}
	}
	r.mu.Unlock()
	c.run(r.baseCtx, jobs)
	r.mu.Lock()
	q.recordRunTime(time.Since(start))
	for _, lease := range c.leases {
		job := lease[0]
		for job != nil && job.member != nil {
			job = r.finish(job, job.member.result, job.member.err)
		}
		if job != nil && job.abortReason != "" {
			r.finish(job, nil, errNotStarted)
		} else if job != nil {
			q.ready = append(q.ready, job)
		}
	}
	for _, job := range jobs {
		// Mark every member finished, even those requeued because an earlier job in their group
		// failed.
		job.running = false
		job.end(RunReleased)
		job.cancel()
	}
}

// run runs the chunk's jobs, and blocks until every member has a result or an error.
func (c *jobChunk) run(base context.Context, jobs []*jobRun) {
	var finished sync.WaitGroup
	finished.Add(len(jobs))
	c.arrived.Add(len(jobs))
	for _, job := range jobs {
		go func() {
			defer finished.Done()
			defer job.member.arriveOnce.Do(c.arrived.Done)
			job.runHandler(&job.member.result, &job.member.err)
		}()
	}
	c.arrived.Wait()
	var joined []*chunkMember
	for _, lease := range c.leases {
		predecessorsJoined := true // a job must not overtake an earlier job in its group
		for i := 0; i < len(lease) && lease[i].member != nil; i++ {
			member := lease[i].member
			if predecessorsJoined = predecessorsJoined && member.payload != nil; predecessorsJoined {
				joined = append(joined, member)
			} else {
				member.outcome = errPredecessorFailed
			}
		}
	}
	if len(joined) > 0 {
		// Use a separate goroutine so that runtime.Goexit in the handler cannot kill the slot.
		go c.callHandler(base, joined)
	} else {
		close(c.handlerDone)
	}
	finished.Wait()
}

func (c *jobChunk) callHandler(base context.Context, joined []*chunkMember) {
	deadline := joined[0].job.deadline
	for _, member := range joined {
		if d := member.job.deadline; d.IsZero() || !deadline.IsZero() && d.After(deadline) {
			deadline = d
		}
	}
	ctx, cancel := withOptionalDeadline(base, deadline)
	go func() {
		for _, member := range joined {
			<-member.job.ctx.Done()
		}
		if deadline.IsZero() || time.Now().Before(deadline) { // otherwise, let it expire
			cancel()
		}
	}()
	returned := false
	defer func() {
		if !returned {
			err := errtext.FromPanic(recover())
			for _, member := range joined {
				member.outcome = err
			}
		}
		close(c.handlerDone)
	}()
	c.call(ctx, joined)
	returned = true
}
