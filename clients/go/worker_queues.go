package jobq

import (
	"fmt"
	"strings"
)

// Queues maps each queue name to the number of jobs that a worker runs concurrently. A trailing *,
// as in "email*", matches all queues with that prefix, including ones created later.
type Queues map[string]int

func (queues Queues) validate() error {
	for name, slots := range queues {
		if slots < 1 {
			return fmt.Errorf(
				"jobq: the concurrency of queue %q must be a positive integer, not %d",
				name, slots)
		}
		for other := range queues {
			if other != name && matchesQueue(name, other) {
				return fmt.Errorf("jobq: queues %q and %q overlap: remove one of them", name, other)
			}
		}
	}
	return nil
}

// matchesQueue reports whether a queue name matches pattern, which may end in a * wildcard.
func matchesQueue(pattern, name string) bool {
	prefix, isPattern := strings.CutSuffix(pattern, "*")
	return name == pattern || isPattern && strings.HasPrefix(name, prefix)
}

// SetQueues replaces the worker's queues and their concurrency, even while it is running.
//
// Running jobs finish, and count against the new concurrency. With no queues, the worker idles. You
// can call it from any goroutine, but must register all handlers before [Worker.Run].
//
// It returns an error if a concurrency is below 1 or patterns overlap. Nothing changes in that
// case.
func (w *Worker) SetQueues(queues Queues) error {
	if err := queues.validate(); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	dropped, changed := w.slots.replace(queues)
	if !changed {
		return nil
	}
	w.runner.onQueuesReplaced(dropped)
	if w.lifecycle.started {
		w.claimer.onQueuesReplaced()
		go w.pools.checkSizes()
	}
	return nil
}
