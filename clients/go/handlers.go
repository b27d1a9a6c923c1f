package jobq

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
)

// handler runs the jobs of one definition.
type handler struct {
	run        func(ctx context.Context, job *Job) ([]byte, error) // returns the result as JSON, or nil
	middleware []JobMiddleware                                     // the worker's come first
	backoff    BackoffFunc                                         // or nil
}

// handlerRegistry selects a job's handler. See "How a handler is chosen" in doc/reference/workers.md.
type handlerRegistry struct {
	byQueue map[string]map[string]*handler
	byName  map[string]*handler // the first one of each name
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
	if h.byName[name] == nil {
		h.byName[name] = entry
	}
}

// forJob returns the handler of a job, or nil. A job that reports a death has the name of the dead job,
// but must not do its work.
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
		return queueHandlers["*"]
	}
	if exactMatch := h.byName[job.Name]; exactMatch != nil {
		return exactMatch
	}
	if wildcard := queueHandlers["*"]; wildcard != nil {
		return wildcard
	}
	return h.byName["*"]
}

// isDeadLetter tells whether the origin of the job is another one. A redriven job is its own.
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
