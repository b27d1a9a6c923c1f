package jobq

// Each job of a chunk goes through the middleware and the parsing of its payload in a goroutine of
// its own. Then it waits in join. When all jobs have come so far or have ended, the function is
// called, and each job ends with its part of the answer.

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

var (
	errChunkWaits = errors.New("a job of a chunk cannot wait")
	errLeftOut    = fmt.Errorf("an earlier job of the group has failed: %w", ErrLost)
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
//     all jobs are aborted.
//   - Middleware runs around each job.
//   - Transactions and suspending are not supported.
func HandleMany[T any](w *Worker, definition Definition[T], size int, wait time.Duration,
	fn func(ctx context.Context, payloads []T, jobs []*Job) ([]any, error)) {
	if size < 1 {
		panic("jobq: the size of a chunk must be 1 or more")
	}
	m := &many{queue: definition.queue, size: size, wait: wait}
	m.call = func(ctx context.Context, members []*member) {
		payloads, jobs := make([]T, len(members)), make([]*Job, len(members))
		for i, one := range members {
			payloads[i], jobs[i] = *one.payload.(*T), one.job
		}
		outcomes, err := fn(ctx, payloads, jobs)
		if err == nil && outcomes != nil && len(outcomes) != len(members) {
			err = fmt.Errorf("the handler of a chunk must return nil or %d outcomes", len(members))
		}
		for i, one := range members {
			if err != nil {
				one.outcome = err
			} else if outcomes != nil {
				one.outcome = outcomes[i]
			}
		}
	}
	Handle(w, definition, func(ctx context.Context, payload T, job *Job) (any, error) {
		one := job.member
		if one == nil { // in the helpers for tests, the job is a chunk by itself
			one = &member{job: job, payload: &payload}
			m.call(ctx, []*member{one})
		} else {
			one.join(&payload)
		}
		if err, failed := one.outcome.(error); failed {
			return nil, err
		}
		return one.outcome, nil
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.many[w.handlers.byQueue[definition.queue][definition.name]] = m
	w.setChunkSizes()
}

// setChunkSizes gives each queue the size of its largest chunks. The caller has locked the worker.
func (w *Worker) setChunkSizes() {
	for _, m := range w.many {
		for _, q := range w.queues {
			if matches(q.name, m.queue) {
				q.chunkSize = max(q.chunkSize, m.size)
			}
		}
	}
}

// many says how the jobs of a definition are handled in chunks.
type many struct {
	queue string
	size  int
	wait  time.Duration
	call  func(context.Context, []*member) // sets their outcomes
}

// manyOf returns how this job is handled in chunks, or nil.
func (w *Worker) manyOf(job *Job) *many {
	if len(w.many) == 0 {
		return nil
	}
	return w.many[w.handlers.of(job)]
}

// chunk is the jobs that share one slot.
type chunk struct {
	*many
	leases   [][]*Job // the jobs of one group lease, or a single one
	room     int
	full     chan struct{}
	arrived  sync.WaitGroup // the jobs have joined, or have ended before that
	answered chan struct{}
}

// member is a job of a chunk that runs.
type member struct {
	job     *Job
	chunk   *chunk
	arrival sync.Once
	payload any // a pointer, or nil if the job has not joined
	outcome any // what the function says about the job
	result  []byte
	err     error
}

func (m *member) join(payload any) {
	m.arrival.Do(func() {
		m.payload = payload
		m.chunk.arrived.Done()
	})
	<-m.chunk.answered
}

// runsAlone is true of a third attempt, and of a last one after a failure. A bad payload fails its
// whole chunk, and must neither delay the others for long nor make dead letters of them.
func (j *Job) runsAlone() bool {
	return j.Attempt == 3 || j.Attempt > 1 && j.Attempt >= j.MaxAttempts
}

func (c *chunk) takes(job *Job) bool {
	return job != nil && c.room > 0 && !job.runsAlone() && job.w.manyOf(job) == c.many
}

// add adds a job, and those that follow it in the lease of its group.
func (c *chunk) add(first *Job) {
	lease := []*Job{first}
	c.room--
	for job := first.follower; c.takes(job); job = job.follower {
		lease = append(lease, job)
		c.room--
	}
	if c.leases = append(c.leases, lease); c.room == 0 {
		close(c.full)
	}
}

// feedChunks gives waiting jobs to the chunks that gather. The caller has locked the worker.
func (q *queue) feedChunks() {
	for c := range q.gathering {
		var others []*Job
		for _, job := range q.ready {
			if c.takes(job) {
				c.add(job)
			} else {
				others = append(others, job)
			}
		}
		q.ready = others
	}
}

// gather makes a chunk that begins with this job. It waits for at most half of the time that the
// job has left. The caller has locked the worker.
func (w *Worker) gather(first *Job, m *many) *chunk {
	c := &chunk{many: m, room: m.size, full: make(chan struct{}), answered: make(chan struct{})}
	if first.runsAlone() {
		c.room = 1
	}
	c.add(first)
	q, wait := first.q, m.wait
	if !first.deadline.IsZero() {
		wait = min(wait, time.Until(first.deadline)/2)
	}
	if q.gathering == nil {
		q.gathering = map[*chunk]bool{}
	}
	q.gathering[c] = true
	q.feedChunks()
	w.capacityFreed(q)
	w.mu.Unlock()
	within(c.full, wait, w.soft)
	w.mu.Lock()
	delete(q.gathering, c)
	return c
}

// runChunk gathers a chunk and runs it. The caller has locked the worker.
func (w *Worker) runChunk(first *Job, m *many) {
	c, q := w.gather(first, m), first.q
	var members []*member
	start := time.Now()
	for _, lease := range c.leases {
		if w.stopping || q.cooling > 0 || q.slots == 0 {
			w.abort(lease[0], AbortStop)
		}
		w.abortIfExpired(lease[0], start)
		for i := 0; i < len(lease) && lease[i].reason == ""; i++ {
			lease[i].begun, lease[i].member = true, &member{job: lease[i], chunk: c}
			members = append(members, lease[i].member)
		}
	}
	w.mu.Unlock()
	c.run(w, members)
	w.mu.Lock()
	q.measure(time.Since(start))
	for _, lease := range c.leases {
		job := lease[0]
		for job != nil && job.member != nil {
			job = w.end(job, job.member.result, job.member.err)
		}
		if job != nil && job.reason != "" {
			w.end(job, nil, errNotBegun)
		} else if job != nil {
			q.ready = append(q.ready, job)
		}
	}
	for _, one := range members {
		one.job.ended = true // also those that have gone back after a failed job of their group
		one.job.cancel()
	}
}

// run returns when all members have their result or error.
func (c *chunk) run(w *Worker, members []*member) {
	var ended sync.WaitGroup
	ended.Add(len(members))
	c.arrived.Add(len(members))
	for _, one := range members {
		go func() {
			defer ended.Done()
			defer one.arrival.Do(c.arrived.Done)
			w.call(one.job, &one.result, &one.err)
		}()
	}
	c.arrived.Wait()
	var joined []*member
	for _, lease := range c.leases {
		inOrder := true // a job does not run before an earlier one of its group
		for i := 0; i < len(lease) && lease[i].member != nil; i++ {
			one := lease[i].member
			if inOrder = inOrder && one.payload != nil; inOrder {
				joined = append(joined, one)
			} else {
				one.outcome = errLeftOut
			}
		}
	}
	if len(joined) > 0 {
		go c.callFunction(joined) // runtime.Goexit must not end the slot
	} else {
		close(c.answered)
	}
	ended.Wait()
}

func (c *chunk) callFunction(joined []*member) {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		for _, one := range joined {
			<-one.job.ctx.Done()
		}
		cancel()
	}()
	returned := false
	defer func() {
		if !returned {
			err := panicked(recover())
			for _, one := range joined {
				one.outcome = err
			}
		}
		close(c.answered)
	}()
	c.call(ctx, joined)
	returned = true
}

// isStuck says whether the handler has ignored its abort for too long. That of a chunk is aborted
// when all its jobs are, and only the first of them counts as having a slot. The caller
// has locked the worker.
func (j *Job) isStuck(chunks map[*chunk]bool) (stuck, hasSlot bool) {
	late := func(job *Job) bool {
		return job.reason != "" && job.reason != AbortStop && !job.presumedLost &&
			time.Since(job.aborted) >= j.w.stuckAfter
	}
	if j.member == nil {
		return late(j), true
	}
	c := j.member.chunk
	if stuck, known := chunks[c]; known {
		return stuck, false
	}
	stuck = true
	for _, lease := range c.leases {
		for _, job := range lease {
			stuck = stuck && (job.member == nil || late(job))
		}
	}
	chunks[c] = stuck
	return stuck, true
}
