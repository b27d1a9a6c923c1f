package jobq

import (
	"fmt"
	"strings"
)

const maxQueueNames = 1000 // the server's limit for one claim

// Queues maps each queue name to the number of jobs that a worker runs concurrently. A trailing *,
// as in "email*", matches all queues with that prefix, including ones created later. A worker
// can have up to 1,000 names and patterns.
type Queues map[string]int

func (queues Queues) validate() error {
	if len(queues) > maxQueueNames {
		return fmt.Errorf("jobq: a worker can name at most %d queues, not %d: use a pattern such "+
			`as "mail*" to match more`, maxQueueNames, len(queues))
	}
	for name, slots := range queues {
		if slots < 1 {
			return fmt.Errorf(
				"jobq: the concurrency of queue %q must be a positive integer, not %d",
				name, slots)
		}
		if !strings.HasSuffix(name, "*") {
			continue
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

// queuesOverlap reports whether some queue matches both of these names or patterns.
func queuesOverlap(a, b string) bool { return matchesQueue(a, b) || matchesQueue(b, a) }

// SetQueues replaces the worker's queues and their concurrency, even while it is running.
//
// Running jobs finish, and count against the new concurrency. With no queues, the worker idles. You
// can call it from any goroutine, but must register all handlers before [Worker.Run].
//
// It returns an error if a concurrency is below 1, patterns overlap or there are more than 1,000
// names. Nothing changes in that case.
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
	if w.state.started {
		w.claimer.onQueuesReplaced()
		go w.pools.checkSizes()
	}
	return nil
}
