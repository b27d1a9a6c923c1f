package jobq

import (
	"encoding/json"
	"net/http"
	"time"
)

// Health is what a worker tells about itself.
type Health struct {
	Connected bool              `json:"connected"`
	Running   int               `json:"running"`              // jobs whose handlers run
	Stopping  bool              `json:"stopping"`             // it takes no more jobs
	LastClaim *time.Time        `json:"last_claim,omitempty"` // when the latest jobs came
	Lost      int               `json:"lost"`                 // leases that ended before their jobs
	Unknown   []string          `json:"unknown,omitempty"`    // names of jobs that have no handler
	Problems  map[string]string `json:"problems,omitempty"`   // by queue
	turned    time.Time         // when the loop that takes jobs has turned
}

// Health returns how the worker is. It is healthy as long as its loop turns. A database that is
// down is no reason to restart a worker.
func (w *Worker) Health() (h Health, healthy bool) {
	connected := w.claims.connected()
	w.mu.Lock()
	defer w.mu.Unlock()
	h = w.health
	h.Connected, h.Stopping, h.Problems = connected, w.stops > 0, map[string]string{}
	for _, q := range w.queues {
		h.Running += q.running
		if q.problem != "" {
			h.Problems[q.name] = q.problem
		}
	}
	for name := range w.unknown {
		h.Unknown = append(h.Unknown, name)
	}
	return h, time.Since(h.turned) < time.Minute
}

// ServeHTTP answers with the health of the worker as JSON, and with status 503 if it is not
// healthy.
func (w *Worker) ServeHTTP(response http.ResponseWriter, _ *http.Request) {
	h, healthy := w.Health()
	response.Header().Set("Content-Type", "application/json")
	if !healthy {
		response.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(response).Encode(h)
}
