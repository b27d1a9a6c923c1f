package jobq

import (
	"fmt"
	"time"

	"jobq/internal/dbconn"
	"jobq/internal/errtext"
)

// pauseFailingQueues handles a claim that failed with err. It pauses the queues that are at fault,
// so that one bad queue, such as a dropped one, doesn't starve the others.
func (c *claimer) pauseFailingQueues(queues []*queueSlots, err error) {
	if !c.findFailingQueues(queues, err) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	// Start the pauses only now, because a long search would outlast them.
	now := time.Now()
	for _, q := range queues {
		if q.lastError != "" {
			q.pause(now)
		}
	}
}

// findFailingQueues bisects a claim that failed with err, and sets lastError for the queues that
// still fail on their own. It returns false if an error that is not about the queues ends the
// search.
func (c *claimer) findFailingQueues(queues []*queueSlots, err error) bool {
	state := errtext.SQLState(err)
	if state == "" || state == dbconn.QueryCanceled || c.conn.PG == nil {
		return false
	}
	if len(queues) == 1 {
		c.recordQueueError(queues[0], err)
		return true
	}
	half := len(queues) / 2
	for _, part := range [][]*queueSlots{queues[:half], queues[half:]} {
		c.mu.Lock()
		due := c.leases.heartbeatDue()
		c.mu.Unlock()
		if !due.IsZero() && !time.Now().Before(due) {
			c.leases.heartbeat(c.conn)
		}
		c.mu.Lock()
		r := c.nextRequest(time.Now(), part)
		c.claimInFlight = r != nil
		c.mu.Unlock()
		if r == nil {
			continue
		}
		if _, err := c.claimJobs(r, 0); err != nil && !c.findFailingQueues(r.queues, err) {
			return false
		}
	}
	return true
}

// recordQueueError sets the queue's lastError, and logs it if it is new.
func (c *claimer) recordQueueError(q *queueSlots, err error) {
	problem := fmt.Sprintf("cannot claim jobs from queue %q: %s", q.name, errtext.Describe(err))
	c.mu.Lock()
	logged := q.lastError == problem
	q.lastError = problem
	c.mu.Unlock()
	if !logged {
		c.log.Error(problem, "queue", q.name)
	}
}
