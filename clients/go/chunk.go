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
	errChunkWaits = errors.New("a bulk handler cannot wait for signals or child jobs: use a " +
		"regular handler")
	errLeftOut = fmt.Errorf("an earlier job in the same group failed: %w", ErrLost)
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
	checkArgument(definition.name, "handler", fn)
	if size < 1 {
		panic("jobq: the chunk size must be a positive integer")
	}
	m := &bulkHandler{queue: definition.queue, size: size, wait: wait}
	m.call = func(ctx context.Context, members []*member) {
		payloads, jobs := make([]T, len(members)), make([]*Job, len(members))
		for i, one := range members {
			payloads[i], jobs[i] = *one.payload.(*T), one.job
		}
		outcomes, err := fn(ctx, payloads, jobs)
		if err == nil && outcomes != nil && len(outcomes) != len(members) {
			err = fmt.Errorf(
				"a bulk handler must return nil or a slice of %d outcomes, one per job",
				len(members))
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
	w.runner.addBulk(definition.name, m)
}

// addBulk makes a registered handler receive its jobs in chunks.
func (r *runner) addBulk(name string, m *bulkHandler) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bulk[r.handlers.byQueue[m.queue][name]] = m
	r.setChunkSizes()
}

// setChunkSizes gives each queue the size of its largest chunks. The caller holds mu.
func (r *runner) setChunkSizes() {
	for _, m := range r.bulk {
		for _, q := range r.slots.queues {
			if matches(q.name, m.queue) {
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
	call  func(context.Context, []*member) // sets their outcomes
}

// bulkOf returns the job's bulk handler, or nil.
func (r *runner) bulkOf(job *Job) *bulkHandler {
	if len(r.bulk) == 0 {
		return nil
	}
	return r.bulk[r.handlers.of(job)]
}

// chunk is the jobs that share one slot.
type chunk struct {
	*bulkHandler
	leases    [][]*Job // the jobs of one group lease, or a single one
	vacancies int
	full      chan struct{}
	arrived   sync.WaitGroup // the jobs have joined, or have ended before that
	answered  chan struct{}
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
	return job != nil && c.vacancies > 0 && !job.runsAlone() &&
		job.runner.bulkOf(job) == c.bulkHandler
}

// add adds a job, and those that follow it in the lease of its group.
func (c *chunk) add(first *Job) {
	lease := []*Job{first}
	c.vacancies--
	for job := first.follower; c.takes(job); job = job.follower {
		lease = append(lease, job)
		c.vacancies--
	}
	if c.leases = append(c.leases, lease); c.vacancies == 0 {
		close(c.full)
	}
}

// feedChunks gives waiting jobs to the chunks that gather. The caller holds mu.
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
// job has left. The caller holds mu.
func (r *runner) gather(first *Job, m *bulkHandler) *chunk {
	c := &chunk{bulkHandler: m, vacancies: m.size, full: make(chan struct{}),
		answered: make(chan struct{})}
	if first.runsAlone() {
		c.vacancies = 1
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
	r.wakeup.capacityFreed(q)
	r.mu.Unlock()
	within(c.full, wait, r.lifecycle.stopRequested)
	r.mu.Lock()
	delete(q.gathering, c)
	return c
}

// runChunk gathers a chunk and runs it. The caller holds mu.
func (r *runner) runChunk(first *Job, m *bulkHandler) {
	c, q := r.gather(first, m), first.q
	var members []*member
	start := time.Now()
	for _, lease := range c.leases {
		if r.lifecycle.stopping || q.cooling > 0 || q.slots == 0 {
			lease[0].abort(AbortStop)
		}
		r.leases.abortIfExpired(lease[0], start)
		for i := 0; i < len(lease) && lease[i].reason == ""; i++ {
			lease[i].started, lease[i].member = true, &member{job: lease[i], chunk: c}
			members = append(members, lease[i].member)
		}
	}
	r.mu.Unlock()
	c.run(r, members)
	r.mu.Lock()
	q.measure(time.Since(start))
	for _, lease := range c.leases {
		job := lease[0]
		for job != nil && job.member != nil {
			job = r.finish(job, job.member.result, job.member.err)
		}
		if job != nil && job.reason != "" {
			r.finish(job, nil, errNotStarted)
		} else if job != nil {
			q.ready = append(q.ready, job)
		}
	}
	for _, one := range members {
		one.job.finished = true // also those that have gone back after a failed job of their group
		one.job.cancel()
	}
}

// run returns when all members have their result or error.
func (c *chunk) run(r *runner, members []*member) {
	var ended sync.WaitGroup
	ended.Add(len(members))
	c.arrived.Add(len(members))
	for _, one := range members {
		go func() {
			defer ended.Done()
			defer one.arrival.Do(c.arrived.Done)
			r.callHandler(one.job, &one.result, &one.err)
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
		go c.callFunction(r.baseCtx, joined) // runtime.Goexit must not end the slot
	} else {
		close(c.answered)
	}
	ended.Wait()
}

func (c *chunk) callFunction(base context.Context, joined []*member) {
	ctx, cancel := context.WithCancel(base)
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
