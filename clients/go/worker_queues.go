package jobq

import (
	"fmt"
	"slices"
	"strings"
)

// Queues maps each queue name to the number of jobs that a worker runs concurrently. A trailing *,
// as in "email*", matches all queues with that prefix, including ones created later.
type Queues map[string]int

func (queues Queues) check() error {
	for name, slots := range queues {
		if slots < 1 {
			return fmt.Errorf("jobq: queue %q has %d jobs at a time: give it at least 1", name, slots)
		}
		for other := range queues {
			if other != name && matches(name, other) {
				return fmt.Errorf("jobq: the queues %q and %q overlap", name, other)
			}
		}
	}
	return nil
}

// matches reports whether a key of Queues stands for the named queue.
func matches(pattern, name string) bool {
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
	if err := queues.check(); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	differs := func(q *queue) bool { return queues[q.name] != q.slots }
	if len(queues) == len(w.queues) && !slices.ContainsFunc(w.queues, differs) {
		return nil
	}
	// A queue keeps its record, so that its running jobs count against the new limit.
	known := map[string]*queue{}
	for _, q := range slices.Concat(w.queues, w.removed) {
		known[q.name] = q
	}
	w.queues, w.removed = nil, nil
	for name, slots := range queues {
		q := known[name]
		if q == nil {
			q = &queue{name: name, prefetch: w.prefetch}
		}
		delete(known, name)
		q.slots = slots
		w.queues = append(w.queues, q)
		for range q.ready {
			w.startSlot(q)
		}
	}
	for _, q := range known {
		q.slots = 0
		w.releaseWaiting(q)
		if q.running > 0 {
			w.removed = append(w.removed, q)
		}
	}
	w.setChunkSizes()
	if w.ran {
		w.queuesChanged = true
		w.wakeClaims()
		go w.interruptWhile(func() bool { return w.claiming && w.queuesChanged })
		go w.checkPoolSizes()
	}
	return nil
}

// queueList returns the names of the worker's queues, and the concurrency of each.
func (w *Worker) queueList() (names []string, slots []int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	names = []string{}
	for _, q := range w.queues {
		names, slots = append(names, q.name), append(slots, q.slots)
	}
	return names, slots
}

// serves tells whether the worker takes jobs of this queue.
func (w *Worker) serves(queue string) bool {
	names, _ := w.queueList()
	return slices.ContainsFunc(names, func(pattern string) bool { return matches(pattern, queue) })
}
