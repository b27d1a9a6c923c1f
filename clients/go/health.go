package jobq

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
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

// ErrStuck is wrapped in the error from [Worker.Run] when handlers that ignored their context's
// cancellation filled all of a queue's slots. They are still running, so exit the process and let
// your supervisor restart it.
var ErrStuck = errors.New("stuck")

// Health returns the worker's current health, without querying the database.
func (w *Worker) Health() Health {
	problems := []string{}
	for _, c := range []*connection{&w.claims, &w.results} {
		if problem := c.trouble(); problem != "" {
			problems = append(problems, problem)
		}
	}
	connected := w.claims.connected()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.exited != "" {
		problems = append(problems, w.exited)
	} else if w.err != nil {
		problems = append(problems, w.err.Error())
	} else if len(problems) == 0 && !w.checked {
		problems = append(problems, "the worker has not connected yet")
	}
	if w.paused != "" {
		problems = append(problems, w.paused)
	}
	h, usable := w.health, len(problems) == 0
	h.Worker, h.Connected, h.Stopping, h.Unknown = w.name, connected, w.stopping, []string{}
	if !w.lastClaim.IsZero() {
		seconds := float64(time.Since(w.lastClaim).Milliseconds()) / 1000
		h.LastClaimSeconds = &seconds
	}
	h.Healthy = usable && len(w.queues) == 0
	for _, q := range w.removed {
		h.Running += q.running
	}
	for _, q := range w.queues {
		h.Running += q.running
		if q.problem == "" {
			h.Healthy = usable
		} else {
			problems = append(problems, q.problem)
		}
	}
	for _, p := range w.pools {
		if p.problem != "" {
			problems = append(problems, p.problem)
		}
	}
	for job := w.claimed.next; job != &w.claimed; job = job.next {
		if job.stuck && !job.ended {
			problems = append(problems, job.String()+" is stuck")
		}
	}
	for name := range w.unknown {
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

// watchSlots logs handlers that ignore their abort, and ends the worker if a queue has no slot left
// that works. No stop waits for such handlers.
func (w *Worker) watchSlots() {
	for !within(w.over, 250*time.Millisecond, nil) {
		w.watchPools()
		if w.claims.failedWithin(w.stuckAfter) || w.results.failedWithin(w.stuckAfter) {
			continue // during an outage, handlers may just be waiting for the database
		}
		w.mu.Lock()
		stuck, others, chunks := map[*queue]int{}, 0, map[*chunk]bool{}
		for job := w.claimed.next; job != &w.claimed; job = job.next {
			if !job.begun || job.ended {
				continue
			}
			isStuck, hasSlot := job.isStuck(chunks)
			if !isStuck {
				others++
				continue
			}
			if !job.stuck {
				job.stuck = true
				job.log(w.log.Error, "is stuck: its handler ignores the abort ("+string(job.reason)+")")
			}
			if !hasSlot {
				continue
			}
			if stuck[job.q]++; stuck[job.q] == job.q.slots && !w.stopping {
				w.err = fmt.Errorf("all slots of queue %q are %w", job.Queue, ErrStuck)
				w.log.Error("the worker stops: "+w.err.Error(), "worker", w.name)
				w.stop()
			}
		}
		if w.stopping && len(stuck) > 0 && others == 0 {
			w.stop(0)
		}
		w.mu.Unlock()
	}
}
