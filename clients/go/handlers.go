package jobq

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

const catchAll = "*" // the name of a handler for all other jobs in its queue

// handler runs the jobs of one definition.
type handler struct {
	// run returns the job's result as JSON, or nil if there is none.
	run        func(ctx context.Context, job *Job, host jobHost) ([]byte, error)
	middleware []JobMiddleware // the worker's middleware, then the definition's
	backoff    BackoffFunc     // nil to use the queue's backoff
	limits     handlerLimits
	definition roundEncoder
}

// jobHost is what bulk and transactional handlers need from whoever calls them. Each jobStore
// implements it. The caller must not hold mu.
type jobHost interface {
	// joinChunk waits for the bulk handler's result or error, unless the job runs without a chunk.
	joinChunk(payload any) (outcome any, hasChunk bool)

	// runTransaction calls tries, which makes the remaining calls once per try. It returns the
	// result that has yet to be stored.
	runTransaction(pool *txPool, tries func() (any, error)) (any, error)
	// onClosedPool returns the handler's error if its pool is closed.
	onClosedPool(pools *poolMonitor, err error) error
	enterTransaction(tx *jobTransaction) error
	// finishTransaction takes the handler's result and error. It prepares db for the commit and
	// returns the outcome, or returns an error if db must be rolled back.
	finishTransaction(ctx context.Context, db DB, value any, err error) (RunOutcome, error)
	leaveTransaction(committed RunOutcome, outer *jobTransaction)
}

// handlerRegistry selects a job's handler. See "How a handler is chosen" in
// doc/reference/workers.md.
type handlerRegistry map[string]map[string]*handler // by queue or pattern, and then by job name

func (h handlerRegistry) add(queue, name string, entry *handler) {
	if h[queue][name] != nil {
		panic(fmt.Sprintf("jobq: the worker already has a handler for jobs named %q: rename one "+
			"of the jobs", name))
	}
	if h[queue] == nil {
		h[queue] = map[string]*handler{}
	}
	h[queue][name] = entry
}

// forJob returns the job's handler, or nil if there is none. A dead-letter job never matches a
// pattern, because it has the dead job's name but must not repeat that job's work.
func (h handlerRegistry) forJob(job *Job) *handler {
	queueHandlers := h[job.Queue]
	if exactMatch := queueHandlers[job.Name]; exactMatch != nil {
		return exactMatch
	}
	if !job.isDeadLetter() {
		return h.find(job.Queue, job.Name)
	}
	if len(queueHandlers) == 1 {
		for _, only := range queueHandlers {
			return only
		}
	}
	return queueHandlers[catchAll]
}

// find returns the handler from this queue, or else from the longest matching pattern that has one.
func (h handlerRegistry) find(queue, name string) (best *handler) {
	if own := cmp.Or(h[queue][name], h[queue][catchAll]); own != nil {
		return own
	}
	longest := 0
	for pattern, handlers := range h {
		if len(pattern) > longest && matchesQueue(pattern, queue) {
			if entry := cmp.Or(handlers[name], handlers[catchAll]); entry != nil {
				best, longest = entry, len(pattern)
			}
		}
	}
	return best
}

// describeMissing says that a job has no handler, and what to do about it.
func (h handlerRegistry) describeMissing(job *Job) string {
	problem := fmt.Sprintf("no handler for jobs named %q", job.Name)
	for _, queue := range slices.Sorted(maps.Keys(h)) {
		if h[queue][job.Name] == nil {
			continue
		}
		cure := "register it for this queue or for a pattern, with WithQueue"
		if job.isDeadLetter() {
			cure = "a dead-letter queue needs its own handler"
		}
		return fmt.Sprintf("%s in queue %q. The handler with that name only serves %q: %s",
			problem, job.Queue, queue, cure)
	}
	return problem + ". Check the job name, or register a handler with Handle"
}

// isDeadLetter reports whether the job's jobq_origin header refers to another job in another queue.
// A redriven job has that header too, but it refers to the job itself.
func (j *Job) isDeadLetter() bool {
	if !bytes.Contains(j.headers, []byte(`"jobq_origin"`)) {
		return false
	}
	var headers struct {
		Origin *struct {
			ID    int64  `json:"job_id"`
			Queue string `json:"queue"`
		} `json:"jobq_origin"`
	}
	return json.Unmarshal(j.headers, &headers) == nil && headers.Origin != nil &&
		headers.Origin.ID != j.ID && headers.Origin.Queue != j.Queue
}
