package jobq

import (
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// jobRun is the worker's private state for a claimed job. Handlers and middleware see only its Job.
type jobRun struct {
	Job
	handler   *handler // nil if there is none, or the job is unreadable
	writer    jobWriter
	retryPlan retryPlan // set once the handler has failed

	steps            []byte                        // raw JSON, or nil if absent
	storedSteps      map[string]json.RawMessage    // step results from earlier runs
	parseOnce        sync.Once                     // initializes storedSteps
	hasFinishedWaits bool                          // an earlier run has finished a wait
	finishedWaits    atomic.Pointer[finishedWaits] // nil until it is needed

	// The remaining fields are protected by the lifecycle's mutex.
	slots          *queueSlots // nil in RunAllIn
	stuck          bool        // the handler is still running long after being aborted
	started        bool        // the handler was called
	draining       bool        // no more jobs may start under this lease
	hasPredecessor bool        // an earlier job shares this group lease
	hasTx          bool        // the handler has begun a transaction
	lockedByTx     bool        // that transaction has locked the job, so updates would block
	finishingInTx  bool        // it is finishing the job, so progress writes would block

	countsTowardLimit bool // the job is included in the MaxJobs count
	crashUsesAttempt  bool // a crash would count as a failed attempt
	startedInTx       bool // a transactional handler got its transaction, and was called
	missedByHeartbeat bool // a heartbeat found the lease gone while the job was leaving it

	unreadableReason string // why only a newer library can run the job, or ""

	timeoutSource uint8 // flagHandlerTimeout, flagQueueTimeout, or 0 for the job's own

	claimedAt      time.Time
	confirmedAt    time.Time // when the response to its claim or latest heartbeat arrived
	leaseDuration  time.Duration
	leaseExpiresAt time.Time     // when the lease expires, by the local clock
	timeout        time.Duration // time from the claim to the deadline
	previous, next *jobRun       // links in leaseTracker's circular list
	nextInGroup    *jobRun       // the next job in the same group lease
	blockedJobID   int64         // ID of a job in the same group that must wait for this handler
	outcomeOp      operation     // records the job's outcome
	updates        *updateBuffer // nil until the first buffered update
	member         *chunkMember  // nil unless the job is running in a chunk
}

// attach connects a claimed job to the worker, or to RunAllIn. mu is that of the writer.
func (j *jobRun) attach(writer jobWriter, mu *sync.Mutex, logger Logger) {
	j.store, j.writer, j.mu, j.logger = serverStore{j}, writer, mu, logger
}

// findHandler sets the job's handler, and reports whether this worker can run the job.
func (j *jobRun) findHandler(handlers handlerRegistry) bool {
	if j.unreadableReason == "" {
		j.handler = handlers.forJob(&j.Job)
	}
	return j.handler != nil
}

// holdsLease reports whether the job needs its lease, to run or to record its outcome. The caller
// must hold mu.
func (j *jobRun) holdsLease() bool { return !j.isOver() || j.outcomeOp.job != nil }

// canContinueGroup reports whether the job may still start after its predecessor in a group lease.
// All jobs in the lease share one deadline, so a late start would cut this job's timeout short.
func (j *jobRun) canContinueGroup() bool {
	return j.deadline.IsZero() ||
		time.Since(j.claimedAt) <= min(j.deadline.Sub(j.claimedAt)/10, time.Second)
}

// timeoutMessage returns the error text for an attempt that timed out. The duration is rounded,
// because part of the timeout elapses during the claim.
func (j *jobRun) timeoutMessage() string {
	duration := fmt.Sprintf("%d ms", j.timeout.Milliseconds())
	if rounded := j.timeout.Round(100 * time.Millisecond); rounded >= time.Second {
		duration = fmt.Sprintf("%.6g s", rounded.Seconds())
	}
	owner := "the job's"
	switch j.timeoutSource {
	case flagHandlerTimeout:
		owner = "its handler's"
	case flagQueueTimeout:
		owner = "its queue's"
	}
	return "timed out after " + duration +
		". If the job needs longer, increase " + owner + " timeout"
}

// coolDownOperation returns the cool-down to send before releasing the job, or nil if there is
// none.
func (j *jobRun) coolDownOperation(requested requestedOutcome) *operation {
	if requested.coolDown == scopeNone {
		return nil
	}
	o := &operation{job: j, action: actionCoolDown, queue: j.Queue, delay: requested.delay}
	if requested.coolDown == scopeGroup {
		o.text = j.GroupKey
	}
	return o
}
