package jobq

import "time"

// wakeup lets the other components wake the claim loop without depending on it. Except for sleep,
// its methods require the worker's mutex.
type wakeup struct {
	asleep bool          // the loop is waiting for capacity
	signal chan struct{} // buffers one wake-up
	closed <-chan struct{}
}

func newWakeup(closed <-chan struct{}) *wakeup {
	return &wakeup{signal: make(chan struct{}, 1), closed: closed}
}

// sleep waits until wake is called, the limit passes or the worker exits.
func (u *wakeup) sleep(limit time.Duration) { within(u.signal, limit, u.closed) }

func (u *wakeup) wake() {
	u.asleep = false
	select {
	case u.signal <- struct{}{}:
	default:
	}
}

// capacityFreed wakes the loop if it is waiting for capacity and this queue has some.
func (u *wakeup) capacityFreed(q *queue) {
	if u.asleep && q.capacity() > 0 {
		u.wake()
	}
}
