package jobq

import (
	"errors"
	"fmt"
	"time"
)

// ErrStuck is wrapped in the error from [Worker.Run] when handlers that ignored their context's
// cancellation filled all of a queue's slots. They are still running, so exit the process and let
// your supervisor restart it.
var ErrStuck = errors.New("stuck")

// checkStuck logs handlers that ignore their abort, and stops the worker if they fill all of a
// queue's slots. A shutdown does not wait for them.
func (r *runner) checkStuck() {
	r.mu.Lock()
	defer r.mu.Unlock()
	stuck, others, chunks := map[*queue]int{}, 0, map[*chunk]bool{}
	for job := range r.leases.all() {
		if !job.started || job.finished {
			continue
		}
		isStuck, hasSlot := job.isStuck(chunks)
		if !isStuck {
			others++
			continue
		}
		if !job.stuck {
			job.stuck = true
			job.log(r.log.Error,
				"is stuck: its handler did not stop when aborted ("+string(job.reason)+")")
		}
		if !hasSlot {
			continue
		}
		if stuck[job.q]++; stuck[job.q] == job.q.slots && !r.lifecycle.stopping {
			err := fmt.Errorf("all slots for queue %q are %w in handlers that did not stop when "+
				"aborted: restart the process", job.Queue, ErrStuck)
			r.log.Error("the worker is shutting down: "+err.Error(), "worker", r.name)
			r.lifecycle.fail(err)
		}
	}
	if r.lifecycle.stopping && len(stuck) > 0 && others == 0 {
		r.lifecycle.stop("only stuck handlers remain", 0)
	}
}

// isStuck says whether the handler has ignored its abort for too long. That of a chunk is aborted
// when all its jobs are, and only the first of them counts as having a slot. The caller holds mu.
func (j *Job) isStuck(chunks map[*chunk]bool) (stuck, hasSlot bool) {
	late := func(job *Job) bool {
		return job.reason != "" && job.reason != AbortStop && !job.presumedLost &&
			time.Since(job.aborted) >= j.runner.stuckAfter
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
