package jobq

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
)

// handler runs the jobs of one definition.
type handler struct {
	run     func(ctx context.Context, job *Job) ([]byte, error) // returns the result as JSON, or nil
	around  []JobMiddleware                                     // the worker's come first
	backoff BackoffFunc                                         // or nil
}

// handlers selects a job's handler. See "How a handler is chosen" in doc/reference/workers.md.
type handlers struct {
	byQueue map[string]map[string]*handler
	byName  map[string]*handler // the first one of each name
}

func newHandlers() handlers {
	return handlers{map[string]map[string]*handler{}, map[string]*handler{}}
}

func (h handlers) add(queue, name string, one *handler) {
	if h.byQueue[queue][name] != nil {
		panic(fmt.Sprintf("jobq: the worker already has a handler for jobs named %q: rename one "+
			"of the jobs", name))
	}
	if h.byQueue[queue] == nil {
		h.byQueue[queue] = map[string]*handler{}
	}
	h.byQueue[queue][name] = one
	if h.byName[name] == nil {
		h.byName[name] = one
	}
}

// of returns the handler of a job, or nil. A job that reports a death has the name of the dead job,
// but must not do its work.
func (h handlers) of(job *Job) *handler {
	own := h.byQueue[job.Queue]
	if named := own[job.Name]; named != nil {
		return named
	}
	if job.reportsDeath() {
		if len(own) == 1 {
			for _, only := range own {
				return only
			}
		}
		return own["*"]
	}
	if named := h.byName[job.Name]; named != nil {
		return named
	}
	if rest := own["*"]; rest != nil {
		return rest
	}
	return h.byName["*"]
}

// reportsDeath tells whether the origin of the job is another one. A redriven job is its own.
func (j *Job) reportsDeath() bool {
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
