package jobq

import (
	"slices"
	"time"

	"jobq/internal/chans"
	"jobq/internal/dbconn"
)

// At shutdown, we close the claim connection if an idle wait outlasts its interrupt by this long.
const interruptTimeout = 250 * time.Millisecond

// claimerWait describes a statement in flight that may be waiting for a job.
type claimerWait struct {
	id            claimID
	isClaim       bool          // false for jobq._wait
	interruptedAt time.Time     // zero if the wait has not been interrupted; protected by mu
	done          chan struct{} // closed when the statement has returned
}

// interruptStaleWait interrupts the current wait if the worker is stopping, its queues have
// changed, or a full queue has capacity again. The caller must hold mu.
func (c *claimer) interruptStaleWait() {
	if c.wait == nil || !c.wait.interruptedAt.IsZero() {
		return
	}
	isFreed := func(q *queueSlots) bool { return q.wasFull && q.capacity() > 0 }
	if c.state.stopping || c.queuesChanged || slices.ContainsFunc(c.slots.queues, isFreed) {
		c.wait.interruptedAt = time.Now()
		c.results.interruptWait(c.wait.id)
	}
}

// finishWait is called by the claim loop when a claim or wait has returned. The caller must hold
// mu.
func (c *claimer) finishWait() {
	if c.wait == nil {
		return
	}
	if c.mode == modeIdle && !c.wait.interruptedAt.IsZero() {
		c.mode = modeClaiming
	}
	c.results.interruptWait(0)
	close(c.wait.done)
	c.wait = nil
}

// abandonIdleWait closes the claim connection if an idle wait does not respond to its interrupt.
// The other connection may be unusable, and an idle wait is too long to sit out.
//
// With SessionLiveness, this releases the groups of running jobs, so only call it just before the
// worker exits.
func (c *claimer) abandonIdleWait() {
	c.mu.Lock()
	if c.wait == nil || c.wait.isClaim {
		c.mu.Unlock()
		return
	}
	done, deadline := c.wait.done, c.wait.interruptedAt.Add(interruptTimeout)
	c.mu.Unlock()
	if chans.Wait(done, time.Until(deadline), nil) {
		return
	}
	c.conn.Interrupt()
	chans.Wait(done, time.Second, nil)
	// Give the loop a second to reconnect, so that it can report that the worker has stopped.
	for i := 0; i < 100 && !c.conn.Connected(); i++ {
		time.Sleep(10 * time.Millisecond)
	}
}

// interruptWait interrupts the claim connection's wait with this ID. Zero withdraws an unsent
// request. The caller must hold mu.
//
// A slot queues its job's outcome and becomes free without releasing mu in between. The interrupt
// is therefore sent in the same round as that outcome, and does not wait for its commit.
func (r *resultWriter) interruptWait(id claimID) {
	if r.waitToInterrupt = id; id != 0 {
		r.workReady.Signal()
	}
}

// takeInterrupt removes the unsent interrupt request and returns its ID, or zero if there is none.
func (r *resultWriter) takeInterrupt() (id claimID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	id, r.waitToInterrupt = r.waitToInterrupt, 0
	return id
}

// restoreInterrupt puts back a request whose statement has failed, unless there is a newer one.
func (r *resultWriter) restoreInterrupt(id claimID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waitToInterrupt == 0 {
		r.waitToInterrupt = id
	}
}

// sendInterrupt sends an interrupt request that can't go along with the round. If the server
// rejects it, the wait just runs until its timeout.
func (r *resultWriter) sendInterrupt() {
	if id := r.takeInterrupt(); id != 0 {
		_ = r.retryWhileUnavailable(func() error {
			return r.conn.Query(0, "SELECT jobq._interrupt_wait($1)",
				[]dbconn.Param{id.param()}, nil)
		})
	}
}
