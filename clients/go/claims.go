package jobq

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"jobq/internal/chans"
	"jobq/internal/dbconn"
	"jobq/internal/errtext"
)

const (
	maxSlotWait = 200 * time.Millisecond // how long a job waits for a slot before we release it
	claimWait   = time.Second            // how long a claim waits before the worker goes idle
	idleWait    = 30 * time.Second       // how long an idle worker waits in one call
)

// claimMode says how the claim loop asks for its next jobs.
type claimMode int

const (
	modeClaiming claimMode = iota // send a claim that waits up to claimWait
	modePolling                   // send a claim that returns immediately
	modeIdle                      // call jobq._wait, because the last claim timed out
	modeWoken                     // jobq._wait has seen a job, so claim it before anything else
)

// claimer runs the claim loop, which uses one of the worker's two connections to claim jobs, wait
// for new ones and send heartbeats.
//
// A claim blocks on the server until a job arrives, and it leaves out the queues that are full. If
// one of those gets a free slot meanwhile, the worker's other connection interrupts the wait.
//
// clients/claim-loop.md describes the design, which all three libraries share.
type claimer struct {
	*workerConfig
	mu      *sync.Mutex
	state   *workerState
	wakeup  *claimWakeup
	slots   *slotManager
	leases  *leaseTracker
	limits  *workerLimits
	results *resultWriter
	runner  *jobRunner

	conn       *dbconn.Conn
	lostClaims *lostClaims

	// Protected by mu.
	extensionVerified bool         // the server is known to have jobq
	claimInFlight     bool         // the server may have leases that we don't know about yet
	wait              *claimerWait // the statement in flight, if it may block
	queuesChanged     bool         // the loop has not seen the latest SetQueues yet
	lastClaimAt       time.Time    // when the server last responded to a claim

	// Only used by the loop.
	mode        claimMode
	queueCount  int
	queueOffset int // rotates the queue that a claim starts with

	handlerLimits []byte // see encodeLimits; set by Run
}

// connect opens the connection and verifies that jobq is installed. It retries while the server is
// unavailable.
func (c *claimer) connect() error {
	for {
		installed := false
		err := c.conn.Query(0, "SELECT 1 FROM pg_extension WHERE extname = 'jobq'", nil,
			func([][]byte) { installed = true })
		switch {
		case err == nil && !installed:
			return errors.New("jobq: the jobq extension is not installed in this database: run " +
				"CREATE EXTENSION jobq, or check the database URL")
		case err == dbconn.ErrLivenessUnsupported:
			return fmt.Errorf("jobq: %w", dbconn.ErrLivenessUnsupported)
		case err == nil || err == dbconn.ErrStopped:
			c.mu.Lock()
			defer c.mu.Unlock()
			c.extensionVerified = err == nil
			return nil
		case errtext.SQLState(err) != "":
			c.conn.Close()
			_ = c.conn.RecordFailure(err)
		}
	}
}

// initSession prepares a new connection. With SessionLiveness, it ties future group leases to the
// session. The previous session's leases are gone, so an immediate heartbeat aborts their handlers.
func (c *claimer) initSession(pg *pgconn.PgConn, pooled bool) error {
	if c.sessionLiveness {
		if pooled {
			return dbconn.ErrLivenessUnsupported
		}
		c.leases.requestHeartbeat()
		ctx, cancel := context.WithTimeout(context.Background(), dbconn.ConnectTimeout)
		defer cancel()
		if err := pg.Exec(ctx, "SET jobq.session_liveness = on").Close(); err != nil {
			return err
		}
	}
	c.leases.recordConnect()
	return nil
}

// run is the claim loop. It returns when the worker exits.
func (c *claimer) run() {
	defer c.conn.ShutDown()
	reporter := &workerReporter{
		workerConfig: c.workerConfig, slots: c.slots, conn: c.conn, startedAt: time.Now(),
	}
	for !chans.Wait(c.state.closed, 0, nil) {
		if c.conn.PG == nil && c.conn.Connect() != nil {
			c.abandonLostClaimsIfStopping()
			continue
		}
		// Skip the status report while claims are failing, because a successful report would make
		// the connection look healthy again. A worker with no queues never claims, so it has to
		// report regardless.
		failing := c.conn.Backoff > 0
		if reporter.isDue() && (!failing || c.queueCount == 0) && c.mode != modeWoken {
			reporter.sendAlive()
			continue
		}
		if failing {
			c.mode = modePolling // don't block, so that we notice a recovery promptly
		}

		c.mu.Lock()
		if c.queuesChanged {
			c.queuesChanged, c.mode = false, modeClaiming
			reporter.invalidate()
			c.mu.Unlock()
			continue
		}
		c.queueCount = len(c.slots.queues)
		mayExit := c.checkLimits()
		now := time.Now()
		r, wait := c.planClaim(now)
		undoIsDue := c.lostClaims.isDue(now)
		c.mu.Unlock()

		if c.mode == modeWoken {
			c.mode = modeClaiming
		}
		switch {
		case wait <= 0:
			c.leases.heartbeat(c.conn)
		case undoIsDue:
			c.undoLostClaims()
		case r != nil:
			c.fetch(r, wait, mayExit)
		case mayExit && c.queueCount == 0 && !c.limits.reached:
			c.limits.markReached("no queues are configured")
		default:
			c.wakeup.sleep(wait)
		}
	}
	if c.conn.PG != nil && c.lostClaims.undo() == nil {
		reporter.sendStopped()
	}
}

func (c *claimer) undoLostClaims() {
	if c.lostClaims.undo() != nil {
		c.abandonLostClaimsIfStopping()
	}
}

// abandonLostClaimsIfStopping is called when the server is unavailable. The claims probably got no
// jobs, so they are not worth delaying a shutdown that has nothing else to wait for.
func (c *claimer) abandonLostClaimsIfStopping() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state.stopping && c.leases.isEmpty() {
		c.lostClaims.clear()
	}
}

// waitUntilResolved blocks while a claim is in flight or has yet to be undone, or until the worker
// exits.
func (c *claimer) waitUntilResolved() {
	for {
		c.mu.Lock()
		unresolved := c.claimInFlight || !c.lostClaims.isEmpty()
		c.mu.Unlock()
		if !unresolved || chans.Wait(c.state.closed, 10*time.Millisecond, nil) {
			return
		}
	}
}

// checkLimits stops a worker that has reached a limit and finished its jobs. It reports whether the
// worker should exit if its queues turn out to be empty. The caller must hold mu.
func (c *claimer) checkLimits() (mayExit bool) {
	isIdle := c.leases.isEmpty()
	if !c.limits.canClaim(isIdle) && isIdle {
		c.state.stop(c.limits.reason)
	}
	if !isIdle || !c.untilEmpty || !c.lostClaims.isEmpty() {
		return false
	}
	for _, q := range c.slots.queues {
		// A queue whose claims are rejected would never become empty.
		if q.lastError != "" && !c.state.stopping {
			c.state.fail(errors.New("jobq: " + q.lastError))
		}
	}
	c.mode = modePolling
	return true
}

// planClaim returns the next request, if any, and how long the loop may block. If that time is not
// positive, a heartbeat is due. It also releases prefetched jobs that have waited too long. The
// caller must hold mu.
func (c *claimer) planClaim(now time.Time) (r *claimRequest, wait time.Duration) {
	wait = idleWait
	if due := c.leases.heartbeatDue(); !due.IsZero() {
		wait = min(wait, due.Sub(now))
	}
	for _, q := range c.slots.queues {
		if now.Before(q.retryAt) {
			wait = min(wait, q.retryAt.Sub(now))
		} else if q.lastError != "" && q.capacity() > 0 {
			c.mode = modePolling
		}
		if len(q.ready) == 0 {
			continue
		}
		if remaining := q.ready[0].claimedAt.Add(maxSlotWait).Sub(now); remaining > 0 {
			wait = min(wait, remaining)
		} else {
			// Jobs are running slower than predicted. Release the prefetched ones, since other
			// workers may have free slots.
			q.meanRunTime = max(q.meanRunTime, maxSlotWait)
			c.runner.releaseWaiting(q)
		}
	}
	if wait <= 0 || c.lostClaims.isDue(now) {
		return nil, wait
	}
	if !c.lostClaims.isEmpty() {
		wait = min(wait, c.lostClaims.nextUndoAt.Sub(now))
	}
	r = c.nextRequest(now, c.slots.queues)
	c.wakeup.asleep = r == nil
	if r != nil {
		c.claimInFlight = c.mode != modeIdle || r.maxWait < claimWait || c.conn.OverridesIsolation
		// We have held mu since finding the full queues, so we cannot miss a slot that frees up.
		if r.maxWait > 0 {
			c.wait = &claimerWait{id: r.id, isClaim: c.claimInFlight, done: make(chan struct{})}
		}
	}
	return r, wait
}

// fetch claims jobs and passes them to the runner. An idle worker waits for a job instead.
func (c *claimer) fetch(r *claimRequest, wait time.Duration, mayExit bool) {
	if !c.claimInFlight {
		c.waitWhileIdle(r, wait)
		return
	}
	count, err := c.claimJobs(r, min(wait, r.maxWait))
	switch {
	case err != nil:
		c.pauseFailingQueues(r.queues, err)
	case count == 1:
		runtime.Gosched() // let the job's handler start before the next claim
	case count > 1:
	case mayExit && len(r.queues) == c.queueCount:
		c.exitIfEmpty()
	case c.poll:
		c.wakeup.sleep(time.Second)
	}
}

// waitWhileIdle blocks until a claim is worth trying, or the wait has timed out. After an error,
// the next claim identifies the failing queue.
func (c *claimer) waitWhileIdle(r *claimRequest, wait time.Duration) {
	if found, err := c.waitForJob(r, wait); err != nil {
		c.mode = modeClaiming
	} else if found {
		c.mode = modeWoken
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.finishWait()
}

// claimJobs sends a claim, passes its jobs to the runner, and returns how many there were. The
// caller must have set claimInFlight.
func (c *claimer) claimJobs(r *claimRequest, wait time.Duration) (int, error) {
	jobs, err := c.claim(r, wait)
	if c.mode = modeClaiming; wait == claimWait && len(jobs) == 0 && err == nil {
		c.mode = modeIdle
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.finishWait()
	c.claimInFlight = false
	if err != nil {
		return 0, err
	}
	c.lastClaimAt = time.Now()
	for _, q := range r.queues {
		q.recordClaim()
	}
	if len(jobs) > 0 && c.results.draining {
		c.lostClaims.add(r.id) // it is too late for the results loop to release the jobs
	} else {
		c.runner.accept(jobs)
	}
	return len(jobs), nil
}

// maxClaimWait returns how long the next claim may block on the server.
func (c *claimer) maxClaimWait() time.Duration {
	switch {
	case c.poll || c.mode == modePolling:
		return 0
	case c.untilEmpty:
		return 50 * time.Millisecond
	}
	return claimWait
}

// exitIfEmpty is called when an UntilEmpty worker is idle and could not claim a job from any queue.
// It stops the worker, unless a rate limit is holding jobs back.
func (c *claimer) exitIfEmpty() {
	c.mu.Lock()
	isStale := c.queuesChanged
	c.mu.Unlock()
	if isStale {
		return
	}
	heldBack := false
	queues, _ := c.slots.list()
	names := dbconn.TextArray(len(queues), func(i int) []byte { return []byte(queues[i]) })
	err := c.conn.Query(0, "SELECT 1 FROM jobq._held_back($1::text[])",
		[]dbconn.Param{names}, func([][]byte) { heldBack = true })
	if err != nil || heldBack {
		c.wakeup.sleep(100 * time.Millisecond)
	} else {
		c.limits.markReached("all queues are empty")
	}
}

// onQueuesReplaced makes the loop pick up a new list of queues. The caller must hold mu.
func (c *claimer) onQueuesReplaced() {
	c.queuesChanged = true
	c.wakeup.wake()
}
