package jobq

import (
	"sync"
	"time"
)

// All jobs of a worker share one connection, so no call on it waits long for a lock.
const (
	initialLockTimeout = 250 * time.Millisecond // when something is sent for the first time
	minLockTimeout     = time.Millisecond
	autoLockTimeout    = 0 // leaves the choice to lockTimeout
)

// postponedOperations holds the operations of leases whose job another transaction has locked, and schedules
// their retries. It belongs to the results loop.
type postponedOperations struct {
	mu        sync.Locker
	workReady *sync.Cond // wakes the results loop
	closed    <-chan struct{}

	byLease            map[leaseKey]*postponedLease
	dueLeases          []leaseKey // leases whose backoff has passed; protected by mu
	nextBlockingAt     time.Time  // no retry waits for a lock before this time
	lastLockConflictAt time.Time  // when a call last encountered a lock
}

func newPostponedOperations(work *sync.Cond, closed <-chan struct{}) *postponedOperations {
	return &postponedOperations{mu: work.L, workReady: work, closed: closed, byLease: map[leaseKey]*postponedLease{}}
}

func (p *postponedOperations) isEmpty() bool { return len(p.byLease) == 0 }

// count returns the number of postponed operations.
func (p *postponedOperations) count() (n int) {
	for _, lease := range p.byLease {
		n += len(lease.ops)
	}
	return n
}

// hasDue reports whether a lease is due for a retry. The caller holds mu.
func (p *postponedOperations) hasDue() bool { return len(p.dueLeases) > 0 }

// nextDue removes and returns the first lease that is due for a retry. The caller holds mu.
func (p *postponedOperations) nextDue() (key leaseKey, ok bool) {
	if ok = p.hasDue(); ok {
		key, p.dueLeases = p.dueLeases[0], p.dueLeases[1:]
	}
	return key, ok
}

// recordLockConflict records that a call has encountered a lock.
func (p *postponedOperations) recordLockConflict() { p.lastLockConflictAt = time.Now() }

// lockTimeout returns how long the next call waits for a lock. One transaction can lock many jobs,
// so first tries do not wait for a second after a call has met a lock.
func (p *postponedOperations) lockTimeout(requested time.Duration) time.Duration {
	switch {
	case requested != autoLockTimeout:
		return requested
	case time.Since(p.lastLockConflictAt) < time.Second:
		return minLockTimeout
	}
	return initialLockTimeout
}

// leaseKey is the same for all jobs whose results must keep their order.
type leaseKey struct {
	idOrToken int64
	group     string
}

func leaseKeyFor(job *Job) leaseKey {
	if job.GroupKey == "" {
		return leaseKey{idOrToken: job.ID}
	}
	return leaseKey{job.Token, job.GroupKey}
}

// postponedLease has the ops of one lease that wait because another transaction has locked their job.
type postponedLease struct {
	ops                      []*operation
	round, nextBlockingRound int
}

// add keeps an operation for a later try, unless the worker has exited. It drops a lost job's
// notes and an aborted handler's suspension, which would hold up shutdown or the job's outcome.
func (p *postponedOperations) add(o *operation) {
	p.mu.Lock()
	obsolete := o.job.leaseGone && o.action == actionUpdate ||
		o.job.finished && (o.action == actionSuspend || o.action == actionAwait)
	p.mu.Unlock()
	if obsolete {
		return
	}
	select {
	case <-p.closed:
		return
	default:
	}
	key := leaseKeyFor(o.job)
	if p.byLease[key] == nil {
		p.byLease[key] = &postponedLease{round: 1, nextBlockingRound: 1}
		p.scheduleRetry(key)
	}
	p.byLease[key].ops = append(p.byLease[key].ops, o)
}

// scheduleRetry makes a lease due after a backoff.
func (p *postponedOperations) scheduleRetry(key leaseKey) {
	backoff := min(time.Duration(p.byLease[key].round)*100*time.Millisecond, time.Second)
	time.AfterFunc(backoff, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.dueLeases = append(p.dueLeases, key)
		p.workReady.Signal()
	})
}

// filterPostponed postpones operations that must follow postponed ones of the same lease, and returns the
// rest. Notes only wait for notes of the same job.
func (p *postponedOperations) filterPostponed(ops []*operation) (sendable []*operation) {
	for _, o := range ops {
		lease := p.byLease[leaseKeyFor(o.job)]
		if lease != nil && len(lease.ops) > 0 && (o.action != actionUpdate || p.hasUpdates(o.job)) {
			lease.ops = append(lease.ops, o)
		} else {
			sendable = append(sendable, o)
		}
	}
	return sendable
}

// retry resends a lease's operations. Most retries do not wait for a lock. But a series of short
// transactions can keep a job locked indefinitely, so rounds 1, 2, 4 and so on block. However many
// jobs are locked, blocking retries use at most a fifth of the time.
func (p *postponedOperations) retry(key leaseKey, send func([]*operation, time.Duration)) {
	lease, start := p.byLease[key], time.Now()
	ops := lease.ops
	lease.ops = nil
	if lease.round < lease.nextBlockingRound || start.Before(p.nextBlockingAt) {
		send(ops, minLockTimeout)
	} else {
		lease.nextBlockingRound = 2 * lease.round
		lockTimeout := min(time.Duration(lease.round)*125*time.Millisecond, 5*time.Second)
		send(ops, lockTimeout)
		p.nextBlockingAt = start.Add(5 * min(time.Since(start), lockTimeout))
	}
	if lease.round++; len(lease.ops) > 0 {
		p.scheduleRetry(key)
	} else {
		delete(p.byLease, key)
	}
}

func (p *postponedOperations) hasUpdates(j *Job) bool {
	if lease := p.byLease[leaseKeyFor(j)]; lease != nil {
		for _, o := range lease.ops {
			if o.job == j && o.action == actionUpdate {
				return true
			}
		}
	}
	return false
}

// restoreUpdates gives the postponed notes back to a job whose transaction now writes its notes. A
// statement of the handler may have locked the job, such as a replace of its own key. After the
// commit, the server would take no more lines.
func (p *postponedOperations) restoreUpdates(j *Job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	lease := p.byLease[leaseKeyFor(j)]
	if !j.lockedByTx || lease == nil {
		return
	}
	for i, n := len(lease.ops)-1, j.updates; i >= 0; i-- {
		if o := lease.ops[i]; o.job == j && o.action == actionUpdate {
			n.lines = append(o.lines[:len(o.lines):len(o.lines)], n.lines...)
			for _, line := range o.lines {
				n.size += len(line)
			}
			if n.cost == "" {
				n.cost = o.text
			}
			lease.ops = append(lease.ops[:i], lease.ops[i+1:]...)
		}
	}
}
