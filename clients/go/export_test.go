package jobq

import (
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"jobq/internal/dbconn"
)

// PreparedRuns sends two empty completion batches in a new session, running the SQL in between
// after each one. It returns the number of prepared statement executions.
func PreparedRuns(w *Worker, between string) (runs int64, err error) {
	defer w.results.conn.Close()
	none := dbconn.BigintArray(0, nil)
	for i := 0; i < 2 && err == nil; i++ {
		err = w.results.conn.Query(0, "SELECT jobq._complete_many($1, $2, NULL, 1)",
			[]dbconn.Param{none, none}, nil)
		if err == nil {
			err = w.results.conn.Query(0, between, nil, nil)
		}
	}
	if err != nil {
		return 0, err
	}
	err = w.results.conn.Query(0,
		"SELECT generic_plans + custom_plans FROM pg_prepared_statements",
		nil, func(row [][]byte) { runs = dbconn.DecodeInt(row[0]) })
	return runs, err
}

// GenericPlans sends eight batches with different sizes and lock timeouts in a new session, and
// returns how many of them used a generic plan.
func GenericPlans(w *Worker) (plans int64, err error) {
	defer w.results.conn.Close()
	var batch []*operation
	job := &jobRun{Job: Job{ID: 1, Token: 1}}
	for len(batch) < 8 {
		batch = append(batch, &operation{action: actionRelease, job: job})
		if _, err = w.results.execute(batch, time.Duration(len(batch))*time.Second); err != nil {
			return 0, err
		}
	}
	err = w.results.conn.Query(0, "SELECT generic_plans FROM pg_prepared_statements",
		nil, func(row [][]byte) { plans = dbconn.DecodeInt(row[0]) })
	return plans, err
}

// IsWaiting reports whether the job has an open wait.
func IsWaiting(j *Job) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.openWait != nil
}

// OnHandlerGoroutine reports whether a wait on this goroutine would be sent without a delay.
func OnHandlerGoroutine() bool {
	_, found := inspectStack()
	return found
}

// PendingEnqueues returns how many enqueues are waiting for a sender. The queue must have one.
func PendingEnqueues(pool *pgxpool.Pool, queue string) int {
	shared := sharedPoolFor(pool)
	shared.mu.Lock()
	defer shared.mu.Unlock()
	return shared.lanes[laneKey{queue: queue}].pending.Len()
}

// EnqueueLanes returns how many of a pool's lanes have a sender.
func EnqueueLanes(pool *pgxpool.Pool) int {
	shared := sharedPoolFor(pool)
	shared.mu.Lock()
	defer shared.mu.Unlock()
	return len(shared.lanes)
}
