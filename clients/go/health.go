package jobq

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"jobq/internal/chans"
	"jobq/internal/dbconn"
)

// Health is a snapshot of a worker's health, as served by its health check.
type Health struct {
	// Whether the worker can process jobs. It is false after the worker has exited.
	Healthy bool `json:"healthy"`
	// Descriptions of anything that prevents some or all jobs from running.
	Problems []string `json:"problems"`
	// The worker's name.
	Worker string `json:"worker"`
	// Whether the worker is connected to the database.
	Connected bool `json:"connected"`
	// The number of running handlers.
	Running int `json:"running"`
	// Whether a graceful shutdown has begun.
	Stopping bool `json:"stopping"`
	// The number of leases lost before their jobs finished.
	Lost int `json:"lost"`
	// The job names that the worker received but has no handler for.
	Unknown []string `json:"unknown"`

	// Seconds since the server last responded to a request for jobs, or nil if it has not yet.
	LastClaimSeconds *float64 `json:"last_claim_seconds"`
}

// Health returns the worker's current health, without querying the database.
func (w *Worker) Health() Health {
	problems := []string{}
	for _, c := range []*dbconn.Conn{w.claimer.conn, w.results.conn} {
		if problem := c.CurrentError(); problem != "" {
			problems = append(problems, problem)
		}
	}
	connected := w.claimer.conn.Connected()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state.exitMessage != "" {
		problems = append(problems, w.state.exitMessage)
	} else if w.state.err != nil {
		problems = append(problems, w.state.err.Error())
	} else if len(problems) == 0 && !w.claimer.extensionVerified {
		problems = append(problems, "the worker has not connected yet")
	}
	if w.state.pauseReason != "" {
		problems = append(problems, w.state.pauseReason)
	}
	for _, q := range w.runner.stuckQueues {
		problems = append(problems, fmt.Sprintf("all slots for queue %q are stuck", q.name))
	}
	usable := len(problems) == 0 && !slices.ContainsFunc(w.slots.queues, (*queueSlots).keepsFailing)
	h := Health{
		Worker: w.config.name, Connected: connected, Stopping: w.state.stopping,
		Lost: w.leases.lostLeases, Unknown: []string{},
	}
	if !w.claimer.lastClaimAt.IsZero() {
		h.LastClaimSeconds = new(float64(time.Since(w.claimer.lastClaimAt).Milliseconds()) / 1000)
	}
	h.Healthy = usable && len(w.slots.queues) == 0
	for _, q := range w.slots.removed {
		h.Running += q.running
	}
	for _, q := range w.slots.queues {
		h.Running += q.running
		if problem := q.problem(); problem == "" {
			h.Healthy = usable
		} else {
			problems = append(problems, problem)
		}
	}
	for _, p := range w.pools.all {
		if p.warning != "" {
			problems = append(problems, p.warning)
		}
	}
	for job := range w.leases.all() {
		if job.stuck && job.running {
			problems = append(problems, job.String()+" is stuck")
		}
	}
	for name := range w.runner.unhandledNames {
		h.Unknown = append(h.Unknown, name)
	}
	slices.Sort(h.Unknown)
	h.Problems = problems
	return h
}

// ServeHTTP responds with the worker's [Health] as JSON, with status 200 if it is healthy and 503
// otherwise. Paths ending in /live always get 200. Use one for liveness probes, because restarting
// a worker does not fix a database outage.
func (w *Worker) ServeHTTP(response http.ResponseWriter, request *http.Request) {
	h := w.Health()
	response.Header().Set("Content-Type", "application/json")
	if !h.Healthy && !strings.HasSuffix(request.URL.Path, "/live") {
		response.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(response).Encode(h)
}

// monitor checks for exhausted pools and stuck handlers until the worker exits.
func (w *Worker) monitor() {
	for !chans.Wait(w.state.closed, 250*time.Millisecond, nil) {
		w.pools.checkUsage()
		// During an outage, handlers may just be waiting for the database.
		recent := w.config.stuckAfter
		if !w.claimer.conn.FailedWithin(recent) && !w.results.conn.FailedWithin(recent) {
			w.runner.checkStuck()
		}
	}
}
