package jobq

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"jobq/internal/errtext"
)

const (
	maxUnhandledNames = 100                   // maximum number of unknown job names to track and log
	slotRest          = 10 * time.Millisecond // how long a slot stays unused after a pool error
	poolLogInterval   = time.Second           // explain_job shows the errors that we don't log
)

const cutShort = "the worker's shutdown grace period ended while the job was running, and it has " +
	"no attempts left. Check whether it took effect before you retry. To prevent this, raise " +
	"StopAfter (--stop-after in jobq-run), or allow more attempts"

// jobRunner runs the handlers for claimed jobs, within each queue's concurrency limit, and passes
// their outcomes to the resultWriter.
type jobRunner struct {
	*workerConfig
	mu      *sync.Mutex
	state   *workerState
	wakeup  *claimWakeup
	slots   *slotManager
	leases  *leaseTracker
	limits  *workerLimits
	results *resultWriter

	baseCtx context.Context // the parent of all job contexts; set by Run, and never cancelled

	stopsWithoutTransaction bool // stop the worker if a job cannot get its transaction

	handlers        handlerRegistry
	bulkHandlers    map[*handler]*bulkHandler
	unhandledNames  map[string]bool // job names that have no handler
	unreadableNames map[string]bool // names of jobs that we have logged as unreadable
	stuckQueues     []*queueSlots   // queues whose slots are all stuck
	nextPoolLogAt   time.Time
	heldLog         []func()         // see slotLog
	busySlots       sync.WaitGroup   // slots in use
	idleGoroutines  chan *queueSlots // idle goroutines wait here for a slot
}

// accept starts tracking newly claimed jobs, and queues them to run. The caller must hold mu.
func (r *jobRunner) accept(jobs []*jobRun) {
	if len(jobs) > 0 {
		r.leases.deferBehindTimedOut(jobs, time.Now())
	}
	for i, job := range jobs {
		r.leases.add(job)
		if r.endsBySQL { // the handler may reach its wait in SQL, without our knowing
			job.unreachedWait.Store(nil)
		}
		size := len(job.payload) + len(job.headers) + len(job.steps)
		job.slots.meanJobSize = max(size, job.slots.meanJobSize+(size-job.slots.meanJobSize)/16)
		job.slots.crashUsesAttempt = job.crashUsesAttempt
		if job.findHandler(r.handlers) {
			r.limits.countJob(job)
		}
		if i > 0 && job.GroupKey != "" && job.Token == jobs[i-1].Token {
			jobs[i-1].nextInGroup, job.hasPredecessor = job, true
			continue
		}
		q := job.slots
		if q.claimIsStale || r.state.pauseReason != "" {
			job.abort(AbortStop)
		}
		q.claimedAt = job.claimedAt
		q.ready = append(q.ready, job)
		r.startSlot(q)
	}
	for _, job := range jobs {
		if job.slots.limit == 0 || r.state.stopping { // either can change during the claim
			r.releaseWaiting(job.slots)
		}
	}
	for i := 0; i < len(r.slots.queues) && len(r.bulkHandlers) > 0; i++ {
		r.slots.queues[i].fillChunks()
	}
}

// onQueuesReplaced fills any new slots, and releases jobs prefetched from the dropped queues. The
// caller must hold mu.
func (r *jobRunner) onQueuesReplaced(dropped []*queueSlots) {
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

// startSlot assigns another goroutine to run the queue's claimed jobs, unless the queue is at its
// concurrency limit. The caller must hold mu.
func (r *jobRunner) startSlot(q *queueSlots) {
	if r.state.stopping || q.running >= q.limit {
		return
	}
	q.running++
	r.busySlots.Add(1)
	select {
	case r.idleGoroutines <- q:
	default:
		go r.serveSlots(q)
	}
}

// canKeepSlot reports whether a slot may start another job. The caller must hold mu.
func (r *jobRunner) canKeepSlot(q *queueSlots) bool {
	return !r.state.stopping && q.running <= q.limit
}

// serveSlots runs a slot for q, and then waits to be reused for another slot. Reusing goroutines
// avoids growing a new stack for each handler. Their number stays close to the worker's total
// concurrency.
func (r *jobRunner) serveSlots(q *queueSlots) {
	for {
		r.runJobs(q)
		select {
		case q = <-r.idleGoroutines:
		case <-r.state.closed:
			return
		}
	}
}

// runJobs occupies one of the queue's slots, and runs claimed jobs until none are left.
func (r *jobRunner) runJobs(q *queueSlots) {
	defer r.busySlots.Done()
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(q.ready) > 0 && r.canKeepSlot(q) {
		job := q.ready[0]
		q.ready[0], q.ready = nil, q.ready[1:]
		r.wakeup.capacityFreed(q)
		for job != nil {
			job = r.runJob(job)
			r.writeHeldLog()
		}
	}
	q.running--
	r.wakeup.capacityFreed(q)
}

// runJob runs a job, and returns the next job in its group lease if that job may start. The caller
// must hold mu, which is released while the handler runs.
func (r *jobRunner) runJob(job *jobRun) *jobRun {
	if job.slots.pendingCoolDowns > 0 {
		job.abort(AbortStop)
	}
	start := time.Now()
	r.leases.abortIfExpired(job, start)
	if job.abortReason != "" || job.handler == nil {
		return r.finish(job, nil, errNotStarted)
	}
	if m := r.bulkHandlers[job.handler]; m != nil {
		r.runChunk(job, m)
		return nil
	}
	job.started, job.running = true, true
	r.mu.Unlock()
	var result []byte
	var err error
	returned := false
	defer func() {
		if !returned { // the handler called runtime.Goexit, so hand the slot to a new goroutine
			r.mu.Lock()
			r.finish(job, nil, err)
			r.writeHeldLog()
			r.busySlots.Add(1)
			go r.serveSlots(job.slots)
		}
	}()
	job.runHandler(&result, &err)
	returned = true
	elapsed := time.Since(start)
	r.mu.Lock()
	job.slots.recordRunTime(elapsed)
	return r.finish(job, result, err)
}

// finish queues a job's outcome. It returns the next job of the same group lease, if that job may
// start. The caller must hold mu.
func (r *jobRunner) finish(job *jobRun, result []byte, err error) *jobRun {
	job.payload = nil // free the payload while the outcome waits to be sent
	next, op := job.nextInGroup, &job.outcomeOp
	outcome := job.settle(err)
	if job.isOver() && outcome != RunTimeout { // the server already knows
		op.action = actionNone
		if err != nil && outcome == RunCompleted && job.hasTx && !r.endsBySQL {
			job.log(r.slotLog(job).Error, "has committed, but its middleware then failed", "err", err)
		}
	} else {
		op.job = job
		job.end(outcome)
		r.results.sendUpdates(job, true)
		r.prepareOutcome(job, result, err)
	}
	job.running = false
	job.cancel()
	if op.action == actionRelease && (!job.started || r.state.pauseReason != "") {
		r.limits.discountJob(job)
	}
	if op.action == actionNone {
		r.leases.remove(job)
	} else {
		r.results.add(op)
	}
	if next == nil {
		return nil
	}
	if outcome == RunCompleted {
		// The server may yet refuse a result in a way that fails the job.
		mayContinue := !job.draining && !job.mayDieOfResult(result)
		// In a chunk, the next job has already run, so its outcome must be recorded regardless.
		if mayContinue && r.canKeepSlot(job.slots) && next.canContinueGroup() || next.started {
			return next
		}
	}
	r.releaseRest(next)
	return nil
}

// prepareOutcome fills in the operation that reports how the job's run ended. The caller must hold
// mu.
func (r *jobRunner) prepareOutcome(job *jobRun, result []byte, err error) {
	op := &job.outcomeOp
	op.action = actionFail
	requested, isExplicit := asOutcome(err)
	switch {
	case job.fatalError() != nil:
		op.text, op.final = errtext.Format(job.fatalError()), true
		r.logFailure(job, "err", job.fatalError())
	case job.outcome == RunCompleted:
		op.action, op.value = actionComplete, result
	case job.outcome == RunSnoozed:
		op.action, op.text, op.delay = actionRelease, errtext.Format(err), requested.delay
		if o := job.coolDownOperation(requested); o != nil {
			if r.results.add(o); o.text == "" {
				job.slots.pendingCoolDowns++
				job.slots.claimIsStale = true
				r.releaseWaiting(job.slots)
			}
		}
	case job.outcome == RunCancelled:
		op.text = "cancelled"
	case job.outcome == RunTimeout:
		op.text = job.timeoutMessage()
		r.logFailure(job, "err", context.DeadlineExceeded)
	case job.stoppedAsUnreadable():
		r.prepareUnhandled(job)
	case job.outcome == RunReleased:
		if op.action = actionRelease; job.presumedLost {
			op.text = leaseNotRenewed
		}
	case err == errNotStarted:
		r.prepareUnhandled(job)
	case job.abortReason == AbortStop: // see failsIfStopped
		op.text = cutShort
		r.logFailure(job)
	default:
		op.text = job.failureText(err)
		op.delay, op.final = job.retryPlan.delay, job.retryPlan.noRetry
		if isExplicit {
			r.logFailure(job)
		} else {
			r.logFailure(job, "err", err)
		}
	}
}

// prepareUnhandled is prepareOutcome for a job that this worker has no handler for, or cannot read.
// Another worker, perhaps running newer code, may be able to run it.
func (r *jobRunner) prepareUnhandled(job *jobRun) {
	job.outcomeOp.action, job.outcomeOp.text = actionReleaseUnhandled, job.unreadableReason
	logged := r.unhandledNames
	if job.unreadableReason != "" {
		logged = r.unreadableNames
	}
	if !logged[job.Name] && len(logged) < maxUnhandledNames {
		logged[job.Name] = true
		reason := cmp.Or(job.unreadableReason, r.handlers.describeMissing(&job.Job))
		job.log(r.log.Warn, "was released for other workers: "+reason)
	}
}

// endGracePeriod aborts the handlers that are still running. The caller must hold mu.
func (r *jobRunner) endGracePeriod() {
	for job := range r.leases.all() {
		job.mustNotRestart = job.canAbort() &&
			job.crashUsesAttempt && job.IsLastAttempt() && job.steps == nil
		job.abort(AbortStop)
	}
}

// failRunning fails the jobs whose handlers have ignored the end of the grace period, and that must
// not be released. The caller must hold mu.
func (r *jobRunner) failRunning() {
	for job := range r.leases.all() {
		if job.running && !job.isOver() && job.failsIfStopped() {
			job.end(RunFailed)
			job.log(r.log.Error, "did not stop before shutdown: "+cutShort)
			r.results.sendUpdates(job, true)
			// Don't use outcomeOp, which finish resets if the handler returns after all.
			r.results.add(&operation{job: job, action: actionFail, text: cutShort})
		}
	}
}

// releaseRest releases a group lease, from the given job on. If the preceding job failed, the
// server has already done so, and this call is harmless. We can't count on that, because a
// transaction that reported an error may have committed. The caller must hold mu.
func (r *jobRunner) releaseRest(first *jobRun) {
	first.end(RunReleased)
	first.cancel()
	r.limits.discountJob(first)
	first.outcomeOp.job, first.outcomeOp.action = first, actionRelease
	r.results.add(&first.outcomeOp)
	for job := first.nextInGroup; job != nil; job = job.nextInGroup {
		job.cancel() // stop the context's timer
		r.limits.discountJob(job)
		r.leases.remove(job)
	}
}

// releaseWaiting releases the queue's claimed jobs that have not started. The caller must hold mu.
func (r *jobRunner) releaseWaiting(q *queueSlots) {
	ready := q.ready
	q.ready = nil
	for _, job := range ready {
		job.abort(AbortStop)
		r.finish(job, nil, errNotStarted)
	}
}

// releaseAllWaiting is like releaseWaiting, but for every queue.
func (r *jobRunner) releaseAllWaiting() {
	for _, q := range r.slots.queues {
		r.releaseWaiting(q)
	}
}

// logFailure logs the first line of a failed job's error. With EndsBySQL, logging is deferred until
// the server responds, because the job may turn out to have finished in SQL.
func (r *jobRunner) logFailure(job *jobRun, fields ...any) {
	reason, _, _ := strings.Cut(job.outcomeOp.text, "\n")
	maxAttempts := job.Attempt + int(job.attemptLimit-job.attemptsUsed.Load())
	message := fmt.Sprintf("failed on attempt %d of %d: %s", job.Attempt, maxAttempts, reason)
	if job.errorHint != "" && job.outcome == RunFailed {
		message += ". " + job.errorHint
	}
	if r.endsBySQL {
		job.outcomeOp.logFailure = func() { job.log(r.log.Warn, message, fields...) }
	} else {
		job.log(r.slotLog(job).Warn, message, fields...)
	}
}
