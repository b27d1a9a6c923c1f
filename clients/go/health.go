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

// Health is what a worker tells about itself.
type Health struct {
	Healthy   bool     `json:"healthy"`  // false while the worker cannot work, and after Run
	Problems  []string `json:"problems"` // what keeps it from working, wholly or in part
	Worker    string   `json:"worker"`   // its name
	Connected bool     `json:"connected"`
	Running   int      `json:"running"`  // jobs whose handlers run
	Stopping  bool     `json:"stopping"` // it takes no more jobs
	Lost      int      `json:"lost"`     // leases that ended before their jobs
	Unknown   []string `json:"unknown"`  // names of jobs that have no handler

	// How long ago the server has answered a claim, or nil.
	LastClaimSeconds *float64 `json:"last_claim_seconds"`
}

// ErrStuck is in the error of Run if the worker has stopped by itself, because handlers that ignore
// the end of their context had all slots of a queue. They still run, so let the process end and be
// restarted.
var ErrStuck = errors.New("stuck")

// Health returns whether the worker can work, and what keeps it from that.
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

// ServeHTTP answers with the health of the worker as JSON, and with status 503 if it is not
// healthy. A restart does not bring a database back, so a path that ends with /live always has the
// status 200.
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
				job.log(w.log.Error, "is stuck: its handler ignores the abort ("+job.reason+")")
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
		w.watchPools()
	}
}
