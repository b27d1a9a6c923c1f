package jobq

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// prefetchWindow is how far ahead we prefetch. We claim as many extra jobs as we expect to start
// within this time.
const prefetchWindow = 20 * time.Millisecond

const (
	defaultPrefetch  = 1000    // default for the Prefetch option
	maxPrefetchBytes = 4000000 // per queue
)

const minClaimWait = 20 * time.Millisecond // lower bound for timeUntilFreeSlot

// How long to skip a queue after a failed claim.
const (
	minPause = time.Second
	maxPause = 10 * time.Second
)

const (
	poolErrorTTL = 30 * time.Second // exceeds the server's delay for a job without a transaction
	// How long different jobs must have gone without a transaction before their slots rest, and
	// before Health reports it.
	restAfter      = time.Second
	poolErrorAfter = 5 * time.Second
	poolErrorJobs  = 10 // fewer failing jobs are no reason to report the worker unhealthy
)

// slotManager tracks a worker's queues, and how many more jobs each of them can accept.
type slotManager struct {
	mu       *sync.Mutex
	prefetch int

	queues  []*queueSlots
	byName  map[string]*queueSlots // indexes queues; replaced rather than modified
	removed []*queueSlots          // removed by SetQueues while their jobs were running
}

// replace sets the queues and their concurrency, and returns the queues that are no longer served.
// The caller must hold mu.
func (s *slotManager) replace(queues Queues) (dropped []*queueSlots, changed bool) {
	differs := func(q *queueSlots) bool { return queues[q.name] != q.limit }
	if len(queues) == len(s.queues) && !slices.ContainsFunc(s.queues, differs) {
		return nil, false
	}
	// Reuse existing queueSlots, so that running jobs count against the new limit.
	known := map[string]*queueSlots{}
	for _, q := range slices.Concat(s.queues, s.removed) {
		known[q.name] = q
	}
	s.queues, s.byName, s.removed = nil, map[string]*queueSlots{}, nil
	for name, concurrency := range queues {
		q := known[name]
		if q == nil {
			q = &queueSlots{name: name, prefetch: s.prefetch}
		}
		delete(known, name)
		q.limit = concurrency
		s.queues, s.byName[name] = append(s.queues, q), q
	}
	for _, q := range known {
		q.limit = 0
		dropped = append(dropped, q)
		if q.running > 0 {
			s.removed = append(s.removed, q)
		}
	}
	return dropped, true
}

// list returns the names of the worker's queues, and the concurrency of each.
func (s *slotManager) list() (names []string, slots []int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	names = []string{}
	for _, q := range s.queues {
		names, slots = append(names, q.name), append(slots, q.limit)
	}
	return names, slots
}

// concurrency returns each queue's concurrency limit.
func (s *slotManager) concurrency() Queues {
	names, slots := s.list()
	queues := Queues{}
	for i, name := range names {
		queues[name] = slots[i]
	}
	return queues
}

// hasQueue reports whether the worker claims jobs from this queue, or from any queue that matches
// this pattern.
func (s *slotManager) hasQueue(queue string) bool {
	names, _ := s.list()
	return slices.ContainsFunc(names,
		func(pattern string) bool { return queuesOverlap(pattern, queue) })
}

// queueSlots tracks the slots for one queue or pattern, and the claimed jobs waiting for them.
type queueSlots struct {
	name        string
	limit       int           // concurrency limit; 0 once SetQueues has removed the queue
	prefetch    int           // maximum number of claimed jobs waiting for a slot
	running     int           // slots in use
	ready       []*jobRun     // claimed jobs waiting for a slot
	meanRunTime time.Duration // moving average of the jobs' run time
	meanJobSize int           // estimated job size in bytes; rises immediately, decays slowly
	claimedAt   time.Time     // when the latest jobs arrived
	wasFull     bool          // the latest claim or wait left the queue out for lack of capacity
	lastError   string        // why the server is rejecting claims for this queue
	retryAt     time.Time     // when to retry after a rejected claim
	lastPause   time.Duration // 0 unless the last claim was rejected

	crashUsesAttempt bool // true of the latest job, so probably of the next ones too

	poolError         string // why jobs are failing to get their transactions
	poolErrorAt       time.Time
	lastTransactionAt time.Time
	failedJobs        []int64 // since the last transaction, up to poolErrorJobs

	chunkSize        int                // jobs per slot, or 0 if the queue has no bulk handler
	openChunks       map[*jobChunk]bool // chunks that hold a slot and are still filling
	pendingCoolDowns int                // cool-downs that have not reached the server yet
	// claimIsStale is set if a cool-down began while a claim was in flight. The jobs returned by
	// that claim must be released.
	claimIsStale bool
}

// problem returns why the worker currently fails to claim or start this queue's jobs, or "".
func (q *queueSlots) problem() string {
	if q.lastError == "" && time.Since(q.poolErrorAt) < poolErrorTTL {
		return q.poolError
	}
	return q.lastError
}

// keepsFailing reports whether claims have been failing for so long that the pause has stopped
// growing.
func (q *queueSlots) keepsFailing() bool { return q.lastPause == maxPause }

func (q *queueSlots) recordClaim() { q.lastError, q.lastPause = "", 0 }

// pause skips the queue after a failed claim, for twice as long each time.
func (q *queueSlots) pause(now time.Time) {
	q.lastPause = min(max(2*q.lastPause, minPause), maxPause)
	q.retryAt = now.Add(q.lastPause)
}

func (q *queueSlots) recordTransaction() {
	q.failedJobs, q.poolError, q.lastTransactionAt = nil, "", time.Now()
}

// recordTransactionError records that a job could not get its transaction, and reports whether its
// slot should rest.
//
// One job may be at fault itself, but if different jobs fail in a row, we suspect the pool. The
// rest is short, because they could also be the jobs of one deleted tenant.
func (q *queueSlots) recordTransactionError(jobID int64, reason string) bool {
	if len(q.failedJobs) < poolErrorJobs && !slices.Contains(q.failedJobs, jobID) {
		q.failedJobs = append(q.failedJobs, jobID)
	}
	if len(q.failedJobs) == poolErrorJobs && time.Since(q.lastTransactionAt) > poolErrorAfter {
		q.poolError = fmt.Sprintf("cannot begin transactions for queue %q: %s", q.name, reason)
		q.poolErrorAt = time.Now()
	}
	return len(q.failedJobs) > 1 && time.Since(q.lastTransactionAt) > restAfter
}

// maxWaiting returns how many claimed jobs may wait for a slot.
func (q *queueSlots) maxWaiting() int {
	// If the worker were killed, prefetched jobs would use an attempt without having started.
	if q.crashUsesAttempt {
		return 0
	}
	return q.prefetch
}

// freeCapacity returns how many more jobs the slots can start, beyond those already waiting.
func (q *queueSlots) freeCapacity() int {
	free := max(q.limit-q.running, 0)*max(q.chunkSize, 1) - len(q.ready)
	for c := range q.openChunks {
		free += c.freeCapacity
	}
	return free
}

// capacity returns how many jobs to claim for the queue now. If prefetched jobs are still waiting
// and only a few more would fit, it returns 0, because one large claim is much cheaper than several
// small ones.
func (q *queueSlots) capacity() int {
	prefetch := 0
	if q.meanRunTime > 0 {
		prefetch = min(int(prefetchWindow*time.Duration(q.limit)/q.meanRunTime), q.maxWaiting())
		if prefetch*q.meanJobSize > maxPrefetchBytes {
			prefetch = maxPrefetchBytes / q.meanJobSize
		}
	}
	capacity := q.freeCapacity() + prefetch
	if capacity < 0 || q.pendingCoolDowns > 0 || len(q.ready) > 0 && capacity < prefetch/2 {
		return 0
	}
	return capacity
}

// timeUntilFreeSlot estimates when a full queue will have a free slot. If jobs are running longer
// than usual, we assume that they are halfway done.
func (q *queueSlots) timeUntilFreeSlot(now time.Time) time.Duration {
	return max(q.meanRunTime/time.Duration(q.limit), now.Sub(q.claimedAt), minClaimWait)
}

// recordRunTime adds the run time of a job or chunk to the moving average.
func (q *queueSlots) recordRunTime(elapsed time.Duration) {
	if q.meanRunTime == 0 {
		q.meanRunTime = elapsed
	}
	q.meanRunTime += (elapsed-q.meanRunTime)/16 + 1
}
