package jobq

import (
	"time"

	"jobq/internal/chans"
)

// claimWakeup lets the other components wake the claim loop without depending on it. Except for
// sleep, its methods require the worker's mutex.
type claimWakeup struct {
	asleep bool          // the loop is waiting for capacity
	signal chan struct{} // buffers one wake-up
	closed <-chan struct{}
	onWake func() // interrupts the loop's wait on the server, if that wait is stale
}

func newWakeup(closed <-chan struct{}) *claimWakeup {
	return &claimWakeup{signal: make(chan struct{}, 1), closed: closed}
}

// sleep blocks until wake is called, the timeout expires or the worker exits.
func (u *claimWakeup) sleep(timeout time.Duration) { chans.Wait(u.signal, timeout, u.closed) }

func (u *claimWakeup) wake() {
	u.asleep = false
	u.onWake()
	select {
	case u.signal <- struct{}{}:
	default:
	}
}

// capacityFreed wakes the loop if this queue has capacity that the loop doesn't know about.
func (u *claimWakeup) capacityFreed(q *queueSlots) {
	if (u.asleep || q.wasFull) && q.capacity() > 0 {
		u.wake()
	}
}
