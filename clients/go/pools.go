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
	mu    *sync.Mutex
	state *workerState
	slots *slotManager

	all []*txPool
}

// txPool tracks an application pool that supplies connections to transactional handlers.
type txPool struct {
	source any      // a *pgxpool.Pool or *sql.DB; nil for other types, whose size is unknown
	queues []string // queues whose handlers use this pool

	mu         sync.Mutex
	usageByJob map[*Job]poolUsage

	fullSince time.Time // when the pool became full; only used by detectExhaustion
	warning   string    // current health problem; protected by the worker's mutex
}

// poolUsage records when a job started waiting for a connection, or when it acquired one.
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

// connectionCounts returns the number of connections in use and the pool's maximum size. The limit
// is 0 if the size is unlimited or unknown.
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

// isClosedPool reports whether err came from using a closed pool.
func isClosedPool(err error) bool {
	// database/sql doesn't export this error, so obtain it from a dummy pool that we close.
	db := sql.OpenDB(struct{ driver.Connector }{})
	_ = db.Close()
	return errors.Is(err, puddle.ErrClosedPool) || errors.Is(err, db.Ping())
}

// handleClosed stops the worker, because a closed pool never reopens and every further job would
// fail. It returns an outcome that wraps err, and releases the job without using an attempt.
func (ps *poolMonitor) handleClosed(job *Job, err error) error {
	err = fmt.Errorf("the connection pool for queue %q is closed: close it only after the worker "+
		"has stopped (%w)", job.Queue, err)
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if !ps.state.stopping {
		ps.log.Error("the worker is shutting down: "+err.Error(), "worker", ps.name)
		ps.state.fail(err)
	}
	return fmt.Errorf("%w%.0w", err, Snooze(time.Second, err.Error())) // %.0w omits the message
}

// checkSizes logs a warning for each pool that is smaller than its queues' total concurrency.
func (ps *poolMonitor) checkSizes() {
	names, concurrency := ps.slots.list()
	for _, p := range ps.all {
		slots := 0
		for i, name := range names {
			usesPool := func(queue string) bool { return queuesOverlap(name, queue) }
			if slices.ContainsFunc(p.queues, usesPool) {
				slots += concurrency[i]
			}
		}
		if _, limit := p.connectionCounts(); limit > 0 && slots > limit {
			ps.log.Warn(fmt.Sprintf("the worker has %d slots, but the handlers' pool has only %d "+
				"connections, so jobs may have to wait for one: %s", slots, limit, poolSizeHint))
		}
	}
}

// detectExhaustion returns a warning if the pool has been exhausted for longer than threshold, and
// otherwise "".
//
// We know when a job is waiting to begin its transaction, but not when a handler is waiting for a
// second connection, because pools don't expose their waiters. To catch that case, we also warn
// when the pool stays full while jobs hold on to their connections.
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
