package jobq

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const maxLoggedSteps = 3

// ErrStuck is wrapped in the error from [Worker.Run] when handlers that ignored their context's
// cancellation filled all of the worker's slots, or all of one queue's slots beyond their timeout.
// They are still running, so exit the process and let your supervisor restart it.
var ErrStuck = errors.New("stuck")

// checkStuck logs handlers that keep running after being aborted, and stops the worker if they fill
// all of its slots, or all of one queue's slots beyond their timeout. Shutdown does not wait for
// stuck handlers.
func (r *jobRunner) checkStuck() {
	r.mu.Lock()
	defer r.mu.Unlock()
	stuck, overdue := map[*queueSlots]int{}, map[*queueSlots]int{}
	healthy, chunks := 0, map[*jobChunk]bool{}
	r.stuckQueues = nil
	for job := range r.leases.all() {
		if !job.running {
			continue
		}
		r.logAwaitedSteps(job)
		isStuck, hasSlot := job.isStuck(r.stuckAfter, chunks)
		if !isStuck {
			healthy++
			continue
		}
		if !job.stuck {
			job.stuck = true
			job.log(r.log.Error,
				"is stuck: its handler did not stop when aborted ("+string(job.abortReason)+")")
		}
		if !hasSlot {
			continue
		}
		if job.isOverdue(time.Now()) {
			overdue[job.slots]++
		}
		if stuck[job.slots]++; stuck[job.slots] == job.slots.limit {
			r.stuckQueues = append(r.stuckQueues, job.slots)
		}
	}
	canWork := func(q *queueSlots) bool { return stuck[q] < q.limit }
	allStuck := !slices.ContainsFunc(r.slots.queues, canWork)
	for _, q := range r.stuckQueues {
		if (allStuck || overdue[q] >= q.limit) && !r.state.stopping {
			err := fmt.Errorf("all slots for queue %q are %w in handlers that did not stop when "+
				"aborted: restart the process", q.name, ErrStuck)
			r.log.Error("the worker is shutting down: "+err.Error(), "worker", r.name)
			r.state.fail(err)
		}
	}
	if r.state.stopping && len(stuck) > 0 && healthy == 0 {
		r.state.stop("only stuck handlers remain", 0)
	}
}

// logAwaitedSteps logs a run that has been waiting for its steps for stuckAfter. The caller must
// hold mu.
func (r *jobRunner) logAwaitedSteps(job *jobRun) {
	if steps := job.awaitedSteps; steps != nil && !steps.logged &&
		time.Since(steps.since) >= r.stuckAfter {
		steps.logged = true
		names := strings.Join(steps.names[:min(len(steps.names), maxLoggedSteps)], `", "`)
		job.log(r.log.Warn, `cannot fail or suspend until its running steps finish: "`+names+`"`)
	}
}

// isStuck reports whether the job's handler is still running stuckAfter after being aborted. A
// chunk is stuck only if all of its jobs are. They share one slot, so hasSlot is true only for the
// first job checked, and the result is cached in chunks. The caller must hold mu.
func (j *jobRun) isStuck(
	stuckAfter time.Duration, chunks map[*jobChunk]bool,
) (stuck, hasSlot bool) {
	ignoresAbort := func(job *jobRun) bool {
		return job.abortReason != "" && job.abortReason != AbortStop && !job.presumedLost &&
			time.Since(job.abortedAt) >= stuckAfter
	}
	if j.member == nil {
		return ignoresAbort(j), true
	}
	c := j.member.chunk
	if stuck, known := chunks[c]; known {
		return stuck, false
	}
	stuck = true
	for _, lease := range c.leases {
		for _, job := range lease {
			stuck = stuck && (job.member == nil || ignoresAbort(job))
		}
	}
	chunks[c] = stuck
	return stuck, true
}
