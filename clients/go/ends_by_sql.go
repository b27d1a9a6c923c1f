package jobq

import "time"

// EndsBySQL is for handlers that pass the job's ID and token to other code, which completes or
// suspends the job in SQL. The worker does not treat that as a lost lease: it logs no warning, lets
// the handler run until it returns or times out, and ignores its result.
//
// It implies Prefetch(0), so that jobs in a group never share a token.
func EndsBySQL() WorkerOption { return func(s *workerConfig) { s.endsBySQL, s.prefetch = true, 0 } }

// markFinishedBySQL changes the status "lost" to statusFinishedBySQL where that is the cause. The keys of
// the responses are the arguments for jobAt. In doubt, a lease stays lost.
func (l *leaseTracker) markFinishedBySQL(c *connection, responses map[int]operationResponse, jobAt func(int) *Job) {
	for i, resp := range responses {
		if l.endsBySQL && resp.status == statusLost && l.wasFinishedBySQL(c, jobAt(i)) {
			responses[i] = operationResponse{status: statusFinishedBySQL}
		}
	}
}

// wasFinishedBySQL tells why the token of a job is no longer valid. The server does not say so, but
// the number of attempts does: a crash or a timeout counts as an attempt, and a suspension does
// not.
func (l *leaseTracker) wasFinishedBySQL(c *connection, job *Job) bool {
	if c.pg == nil {
		return false
	}
	state, attempt, worker := JobState(""), 0, ""
	err := c.query(5*time.Second, "SELECT state, attempt, worker FROM jobq.job(($1::bigint[])[1])",
		[]queryParam{bigintArrayParam(1, func(int) int64 { return job.ID })},
		func(row [][]byte) {
			state, attempt, worker = JobState(row[0]), int(decodeInt(row[1])), string(row[2])
		})
	if err != nil {
		return false
	}
	if state == StateCompleted && attempt == job.Attempt && worker == l.name ||
		state == StateSuspended && attempt < job.Attempt {
		return true
	}
	// A signal may have woken the job since, or its queue keeps no history. It looks the same if
	// the server has lost the claim in a failover, so the lease must have been beyond doubt.
	l.mu.Lock()
	now := time.Now()
	leaseWasValid := !job.isOverdue(now) && now.Before(job.leaseExpiresAt) && l.connectedAt.Before(job.claimedAt)
	l.mu.Unlock()
	switch state {
	case "":
		return leaseWasValid && c.hasQueue(job.Queue) // a forced drop_queue deletes running jobs
	case StateReady, StateDelayed:
		return leaseWasValid && attempt < job.Attempt
	case StateActive, StateCompleted:
		return leaseWasValid && attempt == job.Attempt
	}
	return false
}

func (c *connection) hasQueue(name string) (found bool) {
	err := c.query(5*time.Second, "SELECT FROM jobq.queues WHERE queue = $1", []queryParam{textParam(name)},
		func([][]byte) { found = true })
	return err == nil && found
}
