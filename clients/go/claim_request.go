package jobq

import (
	"time"

	"jobq/internal/dbconn"
)

const (
	maxClaimJobs  = 1000 // per claim
	maxGroupBatch = 64   // jobs per group lease
)

// claimRequest holds the parameters for one claim.
type claimRequest struct {
	id              claimID
	queues          []*queueSlots
	byName          map[string]*queueSlots // all of the worker's queues when the claim was planned
	queueLimits     []int                  // each queue's job limit
	groupBatchSizes []int                  // each queue's job limit per group lease
	maxJobs         int
	maxWait         time.Duration // how long the claim may block
}

// names returns the requested queue names and patterns as a text[].
func (r *claimRequest) names() dbconn.Param {
	return dbconn.TextArray(len(r.queues), func(i int) []byte { return []byte(r.queues[i].name) })
}

// findQueue returns the requested queue with this name, falling back to a matching pattern.
func (r *claimRequest) findQueue(name string) *queueSlots {
	q := r.byName[name]
	for i := len(name); q == nil && i >= 0; i-- {
		q = r.byName[name[:i]+"*"]
	}
	return q
}

// nextRequest builds a claim request for these queues, or returns nil if they cannot accept jobs
// now. For fairness, their order rotates between calls. The caller must hold mu.
func (c *claimer) nextRequest(now time.Time, queues []*queueSlots) *claimRequest {
	if c.state.stopping || c.state.pauseReason != "" || c.limits.reached ||
		c.results.isBehind(now) || c.lostClaims.isFull() {
		return nil
	}
	maxJobs := c.prefetch
	for _, q := range c.slots.queues {
		maxJobs += q.freeCapacity()
	}
	r := &claimRequest{id: newClaimID(), byName: c.slots.byName, maxWait: c.maxClaimWait()}
	count := len(queues)
	c.queueOffset = (c.queueOffset + 1) % max(count, 1)
	for i := range count {
		q := queues[(c.queueOffset+i)%count]
		capacity := q.capacity()
		q.wasFull = capacity == 0
		// A pooler may have no server connection to spare for the interrupt.
		if q.wasFull && c.conn.BehindPooler {
			r.maxWait = min(r.maxWait, q.timeUntilFreeSlot(now))
		}
		if q.wasFull || now.Before(q.retryAt) {
			continue
		}
		groupBatch := 1
		if q.meanRunTime > 0 && q.meanRunTime < prefetchWindow {
			groupBatch = int(prefetchWindow / q.meanRunTime)
		}
		groupBatch = min(maxGroupBatch, max(min(groupBatch, q.maxWaiting()+1), q.chunkSize))
		r.groupBatchSizes = append(r.groupBatchSizes, groupBatch)
		r.maxJobs = min(r.maxJobs+capacity, maxJobs)
		r.queues, q.claimIsStale = append(r.queues, q), false
		r.queueLimits = append(r.queueLimits, capacity)
	}
	r.maxJobs = min(r.maxJobs, maxClaimJobs, c.limits.remaining())
	if r.maxJobs < 1 {
		return nil
	}
	return r
}
