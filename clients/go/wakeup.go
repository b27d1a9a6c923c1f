package jobq

import "time"

// claimWakeup lets the other components wake the claim loop without depending on it. Except for
// sleep, its methods require the worker's mutex.
type claimWakeup struct {
	asleep bool          // the loop is waiting for capacity
	signal chan struct{} // buffers one wake-up
	closed <-chan struct{}
}

func newWakeup(closed <-chan struct{}) *claimWakeup {
	return &claimWakeup{signal: make(chan struct{}, 1), closed: closed}
}

// sleep blocks until wake is called, the timeout expires or the worker exits.
func (u *claimWakeup) sleep(timeout time.Duration) { waitFor(u.signal, timeout, u.closed) }

func (u *claimWakeup) wake() {
	u.asleep = false
	select {
	case u.signal <- struct{}{}:
	default:
	}
}

// capacityFreed wakes the loop if it is waiting for capacity and this queue has some.
func (u *claimWakeup) capacityFreed(q *queueSlots) {
	if u.asleep && q.capacity() > 0 {
		u.wake()
	}
}
