package jobq

import (
	"context"
	"time"

	"jobq/internal/errtext"
)

// WorkerInfo describes one worker's activity in one queue. Values that the worker has not reported
// are zero.
type WorkerInfo struct {
	// The worker's name.
	Name string `json:"worker"`
	// The queue name.
	Queue string
	// The worker's state for this queue.
	State WorkerState
	// The number of claimed jobs. It includes prefetched jobs, so it can exceed Slots.
	Jobs int
	// The worker's concurrency for this queue.
	Slots int
	// The worker's concurrency across all its queues.
	TotalSlots int `json:"total_slots"`
	// The client library and its version.
	Library string
	// The application version.
	Version string
	// When the worker started.
	StartedAt time.Time `json:"started_at"`
	// When the worker last reported, claimed a job or renewed a lease.
	LastHeartbeatAt time.Time `json:"last_heartbeat_at"`
	// When its oldest current lease started.
	OldestStartedAt time.Time `json:"oldest_started_at"`
}

// ListWorkers returns one entry per worker and queue, sorted by worker name and then queue. Pass ""
// as queue to include all queues that your role can read.
func ListWorkers(ctx context.Context, db DB, queue string) (workers []WorkerInfo, err error) {
	query := `SELECT coalesce(json_agg(w ORDER BY worker, queue), '[]')::text FROM jobq.workers w`
	var values []any
	if queue != "" {
		query, values = query+" WHERE queue = $1", []any{queue}
	}
	err = db.QueryRow(ctx, query, values...).Scan(jsonScanner{&workers})
	return workers, errtext.WithHint(err)
}
