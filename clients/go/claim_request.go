package jobq

import (
	"fmt"
	"strings"
	"time"
)

const (
	maxClaimQueues = 64    // per claim
	maxClaimJobs   = 10000 // per claim
	maxGroupBatch  = 64    // jobs per group lease

	noWaitLimit = time.Minute // value of maxWait when every queue has capacity
)

// claimRequest holds the parameters for one claim.
type claimRequest struct {
	id             claimID // set when the claim is sent
	queues         []*queueSlots
	names          queryParam // text[] of queue names and patterns
	queueLimits    string     // int[] with the job limit for each queue
	maxJobs        int
	groupBatchSize string // int[] with each queue's job limit per group lease
	// maxWait limits how long the claim may block. Queues with no free slots are left out of the
	// claim, so it must return in time for us to check them again.
	maxWait time.Duration
}

// findQueue returns the requested queue with this name, falling back to a matching pattern.
func (r *claimRequest) findQueue(name string) (pattern *queueSlots) {
	for _, q := range r.queues {
		if q.name == name {
			return q
		}
		if pattern == nil && matchesQueue(q.name, name) {
			pattern = q
		}
	}
	return pattern
}

// nextRequest builds the next claim request, or returns nil if the worker cannot accept jobs now.
// For fairness, the order of the queues rotates between calls. The caller must hold mu.
func (c *claimer) nextRequest(now time.Time) *claimRequest {
	if c.lifecycle.stopping || c.lifecycle.pauseReason != "" || c.limits.reached ||
		c.results.isBehind(now) || c.lostClaims.isFull() {
		return nil
	}
	maxJobs := c.prefetch
	for _, q := range c.slots.queues {
		maxJobs += q.freeCapacity()
	}
	r, limits, batches := &claimRequest{maxWait: noWaitLimit}, []string{}, []string{}
	for i := 0; i < len(c.slots.queues) && len(r.queues) < maxClaimQueues; i++ {
		c.queueOffset = (c.queueOffset + 1) % len(c.slots.queues)
		q := c.slots.queues[c.queueOffset]
		capacity := q.capacity()
		if capacity == 0 {
			r.maxWait = min(r.maxWait, q.timeUntilFreeSlot(now))
		}
		if capacity == 0 || now.Before(q.retryAt) {
			continue
		}
		groupBatch := 1
		if q.meanRunTime > 0 && q.meanRunTime < prefetchWindow {
			groupBatch = int(prefetchWindow / q.meanRunTime)
		}
		groupBatch = min(maxGroupBatch, max(min(groupBatch, q.maxWaiting()+1), q.chunkSize))
		batches = append(batches, fmt.Sprint(groupBatch))
		r.maxJobs = min(r.maxJobs+capacity, maxJobs)
		r.queues, q.claimIsStale = append(r.queues, q), false
		limits = append(limits, fmt.Sprint(capacity))
	}
	if len(c.slots.queues) <= maxClaimQueues {
		c.queueOffset++
	}
	r.maxJobs = min(r.maxJobs, maxClaimJobs, c.limits.remaining())
	if r.maxJobs < 1 {
		return nil
	}
	r.names = textArrayParam(len(r.queues), func(i int) []byte { return []byte(r.queues[i].name) })
	r.queueLimits = "{" + strings.Join(limits, ",") + "}"
	r.groupBatchSize = "{" + strings.Join(batches, ",") + "}"
	return r
}
