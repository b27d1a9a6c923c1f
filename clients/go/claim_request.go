package jobq

import (
	"fmt"
	"strings"
	"time"
)

const (
	maxQueues     = 64    // per claim
	maxClaimJobs  = 10000 // per claim
	maxGroupBatch = 64    // jobs per group lease

	noFullQueue = time.Minute // request.wait if every queue has capacity
)

// request is what one claim asks for.
type request struct {
	queues     []*queue
	names      arg    // text[]
	each       string // int[]: how many jobs of each queue
	total      int
	groupBatch string        // int[]: how many jobs of one group, in each queue
	wait       time.Duration // until a queue that it leaves out may have capacity
}

// queueOf returns the queue of the request that has this name, or else the pattern for it.
func (r *request) queueOf(name string) (pattern *queue) {
	for _, q := range r.queues {
		if q.name == name {
			return q
		}
		if pattern == nil && matches(q.name, name) {
			pattern = q
		}
	}
	return pattern
}

// nextRequest returns the next claim's request, or nil if there is no capacity. The queues take
// turns being first. The caller holds mu.
func (c *claims) nextRequest(now time.Time) *request {
	if c.lifecycle.stopping || c.lifecycle.paused != "" || c.limits.reached ||
		c.results.isBehind(now) {
		return nil
	}
	most := c.prefetch
	for _, q := range c.slots.queues {
		most += q.vacancies()
	}
	r, each, batches := &request{wait: noFullQueue}, []string{}, []string{}
	for i := 0; i < len(c.slots.queues) && len(r.queues) < maxQueues; i++ {
		c.turn = (c.turn + 1) % len(c.slots.queues)
		q := c.slots.queues[c.turn]
		capacity := q.capacity()
		if capacity == 0 {
			r.wait = min(r.wait, q.nextFree(now))
		}
		if capacity == 0 || now.Before(q.retryAt) {
			continue
		}
		groupBatch := 1
		if q.meanTime > 0 && q.meanTime < prefetchTime {
			groupBatch = int(prefetchTime / q.meanTime)
		}
		groupBatch = min(maxGroupBatch, max(min(groupBatch, c.prefetch+1), q.chunkSize))
		batches = append(batches, fmt.Sprint(groupBatch))
		r.total = min(r.total+capacity, most)
		r.queues, q.stale = append(r.queues, q), false
		each = append(each, fmt.Sprint(capacity))
	}
	if len(c.slots.queues) <= maxQueues {
		c.turn++
	}
	r.total = min(r.total, maxClaimJobs, c.limits.remaining())
	if r.total < 1 {
		return nil
	}
	r.names = texts(len(r.queues), func(i int) []byte { return []byte(r.queues[i].name) })
	r.each = "{" + strings.Join(each, ",") + "}"
	r.groupBatch = "{" + strings.Join(batches, ",") + "}"
	return r
}
