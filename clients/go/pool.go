package jobq

import (
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/puddle/v2"
)

const poolRemedy = "give the pool more connections than its queues have slots, " +
	"and let handlers use their transaction instead of a second connection"

// txPool is a pool of the application, from which handlers get their transactions.
type txPool struct {
	from   any      // a *pgxpool.Pool or a *sql.DB; nil for any other, whose size is not known
	queues []string // of the definitions whose handlers use it

	mu   sync.Mutex
	uses map[*Job]poolUse

	fullSince time.Time // since when all connections are in use; only watchPools uses it
	problem   string    // the mutex of the worker protects it
}

// poolUse says since when a job waits for a connection, or has one.
type poolUse struct {
	since time.Time
	has   bool
}

// usePool notes that a handler for the jobs of this queue uses the pool.
func (w *Worker) usePool(from any, queueName string) (p *txPool) {
	switch from.(type) {
	case *pgxpool.Pool, *sql.DB:
	default:
		from = nil
	}
	for _, known := range w.pools {
		if from != nil && known.from == from {
			p = known
		}
	}
	if p == nil {
		p = &txPool{from: from, uses: map[*Job]poolUse{}}
		w.pools = append(w.pools, p)
	}
	p.queues = append(p.queues, queueName)
	return p
}

// connections returns how many are in use, and the limit. That is 0 if there is none, or it is not
// known.
func (p *txPool) connections() (inUse, limit int) {
	switch pool := p.from.(type) {
	case *pgxpool.Pool:
		stat := pool.Stat()
		return int(stat.AcquiredConns()), int(stat.MaxConns())
	case *sql.DB:
		stats := pool.Stats()
		return stats.InUse, stats.MaxOpenConnections
	}
	return 0, 0
}

func (p *txPool) note(job *Job, hasConnection bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.uses[job] = poolUse{time.Now(), hasConnection}
}

func (p *txPool) forget(job *Job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.uses, job)
}

// isClosedPool tells whether the error is that of a pool after its Close.
func isClosedPool(err error) bool {
	// database/sql does not export its error, so a pool that is closed at once supplies it.
	db := sql.OpenDB(struct{ driver.Connector }{})
	_ = db.Close()
	return errors.Is(err, puddle.ErrClosedPool) || errors.Is(err, db.Ping())
}

// lostPool stops the worker, because a closed pool never opens again, and each further job would
// fail. It returns the outcome for the job that has found this out, which costs no attempt.
func (w *Worker) lostPool(job *Job, err error) error {
	err = fmt.Errorf("the pool for the jobs of queue %q is closed: "+
		"close it only after Run has returned (%w)", job.Queue, err)
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.stopping {
		w.err = err
		w.log.Error("the worker stops: "+err.Error(), "worker", w.name)
		w.stop()
	}
	return Snooze(time.Second, err.Error())
}

// checkPoolSizes warns of each pool that has fewer connections than its queues have slots.
func (w *Worker) checkPoolSizes() {
	names, concurrency := w.queueList()
	for _, p := range w.pools {
		// A handler whose queue the worker does not serve gets its jobs by name, from any queue.
		fromAny := slices.ContainsFunc(p.queues, func(queue string) bool { return !w.serves(queue) })
		slots := 0
		for i, name := range names {
			usesPool := func(queue string) bool { return matches(name, queue) }
			if fromAny || slices.ContainsFunc(p.queues, usesPool) {
				slots += concurrency[i]
			}
		}
		if _, limit := p.connections(); limit > 0 && slots > limit {
			w.log.Warn(fmt.Sprintf("the handlers of a pool with %d connections have %d slots, "+
				"so jobs will wait for a connection: %s", limit, slots, poolRemedy))
		}
	}
}

// examine returns what has been wrong with the pool for this time, or "".
//
// The worker sees a job wait for its transaction. It cannot see a handler wait for a second
// connection, because pools do not tell who waits. So it also reports a pool that stays full while
// jobs keep their connections.
func (p *txPool) examine(patience time.Duration) (problem string) {
	now := time.Now()
	inUse, limit := p.connections()
	if limit == 0 || inUse < limit || p.fullSince.IsZero() {
		p.fullSince = now
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	waiting, keeping := 0, 0
	for _, use := range p.uses {
		switch {
		case now.Sub(use.since) <= patience:
		case use.has:
			keeping++
		default:
			waiting++
		}
	}
	switch {
	case waiting > 0:
		problem = fmt.Sprintf("%d jobs have waited for a connection of their pool for %v", waiting, patience)
	case keeping > 0 && now.Sub(p.fullSince) > patience:
		problem = fmt.Sprintf("all %d connections of a pool have been in use for %v, %d of them by jobs, "+
			"which may be waiting for each other", limit, patience, keeping)
	default:
		return ""
	}
	return problem + ": " + poolRemedy
}

// watchPools keeps the problems of the pools for Health, and logs when one begins and ends.
func (w *Worker) watchPools() {
	for _, p := range w.pools {
		problem := p.examine(w.stuckAfter)
		w.mu.Lock()
		before := p.problem
		p.problem = problem
		w.mu.Unlock()
		if before == "" && problem != "" {
			w.log.Warn(problem)
		} else if before != "" && problem == "" {
			w.log.Info("jobs get connections of their pool again")
		}
	}
}
