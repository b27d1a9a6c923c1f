package jobq

import (
	"time"

	"jobq/internal/dbconn"
)

// markFinishedBySQL replaces statusLost with statusFinishedBySQL for jobs that were completed or
// suspended directly in SQL. jobAt returns the job for a key in responses. When in doubt, the lease
// is still reported as lost.
func (l *leaseTracker) markFinishedBySQL(
	c *dbconn.Conn, responses map[int]operationResponse, jobAt func(int) *jobRun,
) {
	for i, resp := range responses {
		if l.endsBySQL && resp.status == statusLost && l.wasFinishedBySQL(c, jobAt(i)) {
			responses[i] = operationResponse{status: statusFinishedBySQL}
		}
	}
}

// wasFinishedBySQL reports whether the job's token became invalid because the job was completed or
// suspended in SQL. The server doesn't report the cause, so we infer it from the job's state and
// attempt count: a crash or timeout counts as an attempt, but a suspension does not.
func (l *leaseTracker) wasFinishedBySQL(c *dbconn.Conn, job *jobRun) bool {
	if c.PG == nil {
		return false
	}
	state, attempt, worker := JobState(""), 0, ""
	err := c.Query(0, "SELECT state, attempt, worker FROM jobq.job(($1::bigint[])[1])",
		[]dbconn.Param{dbconn.BigintArray(1, func(int) int64 { return job.ID })},
		func(row [][]byte) {
			state, attempt, worker = JobState(row[0]), int(dbconn.DecodeInt(row[1])), string(row[2])
		})
	if err != nil {
		return false
	}
	if state == StateCompleted && attempt == job.Attempt && worker == l.name ||
		state == StateSuspended && attempt < job.Attempt {
		return true
	}
	// A suspended job may already have been woken by a signal, and a completed job leaves no row if
	// its queue keeps no history. However, both cases look the same as a claim that was lost in a
	// failover. We therefore accept them only if the lease has not expired and we have not
	// reconnected since the claim.
	l.mu.Lock()
	now := time.Now()
	leaseWasValid := !job.isOverdue(now) && now.Before(job.leaseExpiresAt) &&
		l.connectedAt.Before(job.claimedAt)
	l.mu.Unlock()
	switch state {
	case "":
		return leaseWasValid && hasQueue(c, job.Queue) // a forced drop_queue deletes running jobs
	case StateReady, StateDelayed:
		return leaseWasValid && attempt < job.Attempt
	case StateActive, StateCompleted:
		return leaseWasValid && attempt == job.Attempt
	}
	return false
}

func hasQueue(c *dbconn.Conn, name string) (found bool) {
	err := c.Query(0, "SELECT FROM jobq.queues WHERE queue = $1",
		[]dbconn.Param{dbconn.Text(name)},
		func([][]byte) { found = true })
	return err == nil && found
}
