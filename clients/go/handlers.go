package jobq

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
)

const catchAll = "*" // the name of a handler for all other jobs in its queue

// handler runs the jobs of one definition.
type handler struct {
	// run returns the job's result as JSON, or nil if there is none.
	run        func(ctx context.Context, job *Job, host jobHost) ([]byte, error)
	middleware []JobMiddleware // the worker's middleware, then the definition's
	backoff    BackoffFunc     // nil to use the queue's backoff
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
type handlerRegistry struct {
	byQueue map[string]map[string]*handler
	byName  map[string]*handler // the first handler registered under each name, except catchAll
}

func newHandlerRegistry() handlerRegistry {
	return handlerRegistry{map[string]map[string]*handler{}, map[string]*handler{}}
}

func (h handlerRegistry) add(queue, name string, entry *handler) {
	if h.byQueue[queue][name] != nil {
		panic(fmt.Sprintf("jobq: the worker already has a handler for jobs named %q: rename one "+
			"of the jobs", name))
	}
	if h.byQueue[queue] == nil {
		h.byQueue[queue] = map[string]*handler{}
	}
	h.byQueue[queue][name] = entry
	if name != catchAll && h.byName[name] == nil {
		h.byName[name] = entry
	}
}

// forJob returns the job's handler, or nil if there is none. A dead-letter job only matches
// handlers in its own queue, because it has the dead job's name but must not repeat that job's
// work.
func (h handlerRegistry) forJob(job *Job) *handler {
	queueHandlers := h.byQueue[job.Queue]
	if exactMatch := queueHandlers[job.Name]; exactMatch != nil {
		return exactMatch
	}
	if job.isDeadLetter() {
		if len(queueHandlers) == 1 {
			for _, only := range queueHandlers {
				return only
			}
		}
		return queueHandlers[catchAll]
	}
	if exactMatch := h.byName[job.Name]; exactMatch != nil {
		return exactMatch
	}
	if wildcard := queueHandlers[catchAll]; wildcard != nil {
		return wildcard
	}
	var best *handler
	longest := 0
	for pattern, handlers := range h.byQueue {
		if len(pattern) > longest && matchesQueue(pattern, job.Queue) && handlers[catchAll] != nil {
			best, longest = handlers[catchAll], len(pattern)
		}
	}
	return best
}

// has reports whether a handler with this name would serve a job in this queue.
func (h handlerRegistry) has(queue, name string) bool {
	return h.byQueue[queue][name] != nil || h.byName[name] != nil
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
