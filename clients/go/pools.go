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

const poolSizeHint = "make the pool larger than the total concurrency of its queues, and have " +
	"handlers use their transaction instead of a second connection"

// poolMonitor monitors the application's connection pools that transactional handlers use.
type poolMonitor struct {
	*workerConfig
	mu        *sync.Mutex
	lifecycle *lifecycle
	slots     *slotManager

	all []*txPool
}

// txPool is a pool of the application, from which handlers get their transactions.
type txPool struct {
	source any      // a *pgxpool.Pool or a *sql.DB; nil for any other, whose size is not known
	queues []string // of the definitions whose handlers use it

	mu         sync.Mutex
	usageByJob map[*Job]poolUsage

	fullSince time.Time // since when all connections are in use; only checkUsage uses it
	warning   string    // the mutex of the worker protects it
}

// poolUsage says since when a job waits for a connection, or has one.
type poolUsage struct {
	since         time.Time
	hasConnection bool
}

// register records that one of the queue's handlers uses the pool.
func (ps *poolMonitor) register(source any, queueName string) (p *txPool) {
	switch source.(type) {
	case *pgxpool.Pool, *sql.DB:
	default:
		source = nil
	}
	for _, known := range ps.all {
		if source != nil && known.source == source {
			p = known
		}
	}
	if p == nil {
		p = &txPool{source: source, usageByJob: map[*Job]poolUsage{}}
		ps.all = append(ps.all, p)
	}
	p.queues = append(p.queues, queueName)
	return p
}

// connectionCounts returns how many are in use, and the limit. That is 0 if there is none, or it is not
// known.
func (p *txPool) connectionCounts() (inUse, limit int) {
	switch pool := p.source.(type) {
	case *pgxpool.Pool:
		stat := pool.Stat()
		return int(stat.AcquiredConns()), int(stat.MaxConns())
	case *sql.DB:
		stats := pool.Stats()
		return stats.InUse, stats.MaxOpenConnections
	}
	return 0, 0
}

func (p *txPool) track(job *Job, hasConnection bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.usageByJob[job] = poolUsage{time.Now(), hasConnection}
}

func (p *txPool) untrack(job *Job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.usageByJob, job)
}

// isClosedPool tells whether the error is that of a pool after its Close.
func isClosedPool(err error) bool {
	// database/sql does not export its error, so a pool that is closed at once supplies it.
	db := sql.OpenDB(struct{ driver.Connector }{})
	_ = db.Close()
	return errors.Is(err, puddle.ErrClosedPool) || errors.Is(err, db.Ping())
}

// handleClosed stops the worker, because a closed pool never reopens and every further job would
// fail. It returns an outcome that releases the job without using an attempt.
func (ps *poolMonitor) handleClosed(job *Job, err error) error {
	err = fmt.Errorf("the connection pool for queue %q is closed: close it only after the worker "+
		"has stopped (%w)", job.Queue, err)
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if !ps.lifecycle.stopping {
		ps.log.Error("the worker is shutting down: "+err.Error(), "worker", ps.name)
		ps.lifecycle.fail(err)
	}
	return Snooze(time.Second, err.Error())
}

// checkSizes warns of each pool that has fewer connections than its queues have slots.
func (ps *poolMonitor) checkSizes() {
	names, concurrency := ps.slots.list()
	for _, p := range ps.all {
		// A handler whose queue the worker does not serve gets its jobs by name, from any queue.
		usedByAnyQueue := slices.ContainsFunc(p.queues,
			func(queue string) bool { return !ps.slots.hasQueue(queue) })
		slots := 0
		for i, name := range names {
			usesPool := func(queue string) bool { return matchesQueue(name, queue) }
			if usedByAnyQueue || slices.ContainsFunc(p.queues, usesPool) {
				slots += concurrency[i]
			}
		}
		if _, limit := p.connectionCounts(); limit > 0 && slots > limit {
			ps.log.Warn(fmt.Sprintf("the worker has %d slots, but the handlers' pool has only %d "+
				"connections, so jobs may have to wait for one: %s", slots, limit, poolSizeHint))
		}
	}
}

// detectExhaustion returns what has been wrong with the pool for this time, or "".
//
// The worker sees a job wait for its transaction. It cannot see a handler wait for a second
// connection, because pools do not tell who waits. So it also reports a pool that stays full while
// jobs keep their connections.
func (p *txPool) detectExhaustion(threshold time.Duration) (problem string) {
	now := time.Now()
	inUse, limit := p.connectionCounts()
	if limit == 0 || inUse < limit || p.fullSince.IsZero() {
		p.fullSince = now
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	waiting, holding := 0, 0
	for _, use := range p.usageByJob {
		switch {
		case now.Sub(use.since) <= threshold:
		case use.hasConnection:
			holding++
		default:
			waiting++
		}
	}
	switch {
	case waiting > 0:
		problem = fmt.Sprintf("%d jobs have been waiting for a pool connection for %v", waiting,
			threshold)
	case holding > 0 && now.Sub(p.fullSince) > threshold:
		problem = fmt.Sprintf("all %d pool connections have been in use for %v, including %d "+
			"held by jobs that may be deadlocked", limit, threshold, holding)
	default:
		return ""
	}
	return problem + ": " + poolSizeHint
}

// checkUsage updates each pool's health problem, and logs when one appears or clears.
func (ps *poolMonitor) checkUsage() {
	for _, p := range ps.all {
		problem := p.detectExhaustion(ps.stuckAfter)
		ps.mu.Lock()
		previous := p.warning
		p.warning = problem
		ps.mu.Unlock()
		if previous == "" && problem != "" {
			ps.log.Warn(problem)
		} else if previous != "" && problem == "" {
			ps.log.Info("pool connections are available again")
		}
	}
}
