package jobq

import (
	"slices"
	"sync"
	"time"
)

// Lock timeouts are short because all of a worker's jobs share the results connection.
const (
	initialLockTimeout = 250 * time.Millisecond // for an operation's first try
	minLockTimeout     = time.Millisecond
	autoLockTimeout    = 0 // let the lockTimeout method decide
)

// postponedOperations holds operations that are blocked because another transaction has locked
// their job, and schedules their retries. It is owned by the results loop.
type postponedOperations struct {
	mu        sync.Locker
	workReady *sync.Cond // wakes the results loop
	closed    <-chan struct{}

	byLease            map[leaseKey]*postponedLease
	dueLeases          []leaseKey // leases whose backoff has elapsed; protected by mu
	nextBlockingAt     time.Time  // earliest time for the next blocking retry
	lastLockConflictAt time.Time  // when a call last hit its lock timeout
}

func newPostponedOperations(work *sync.Cond, closed <-chan struct{}) *postponedOperations {
	return &postponedOperations{
		mu: work.L, workReady: work, closed: closed, byLease: map[leaseKey]*postponedLease{},
	}
}

func (p *postponedOperations) isEmpty() bool { return len(p.byLease) == 0 }

// count returns the number of postponed operations.
func (p *postponedOperations) count() (n int) {
	for _, lease := range p.byLease {
		n += len(lease.ops)
	}
	return n
}

// hasDue reports whether a lease is due for a retry. The caller must hold mu.
func (p *postponedOperations) hasDue() bool { return len(p.dueLeases) > 0 }

// nextDue removes and returns the first lease that is due for a retry. The caller must hold mu.
func (p *postponedOperations) nextDue() (key leaseKey, ok bool) {
	if ok = p.hasDue(); ok {
		key, p.dueLeases = p.dueLeases[0], p.dueLeases[1:]
	}
	return key, ok
}

func (p *postponedOperations) recordLockConflict() { p.lastLockConflictAt = time.Now() }

// lockTimeout returns the lock timeout for the next call. For one second after a lock conflict,
// even first tries use the minimum, because the same transaction may have locked many more jobs.
func (p *postponedOperations) lockTimeout(requested time.Duration) time.Duration {
	switch {
	case requested != autoLockTimeout:
		return requested
	case time.Since(p.lastLockConflictAt) < time.Second:
		return minLockTimeout
	}
	return initialLockTimeout
}

// leaseKey identifies a lease. Operations with the same key must be sent in order.
type leaseKey struct {
	idOrToken int64
	group     string
}

func leaseKeyFor(job *jobRun) leaseKey {
	if job.GroupKey == "" {
		return leaseKey{idOrToken: job.ID}
	}
	return leaseKey{job.Token, job.GroupKey}
}

// postponedLease holds one lease's postponed operations and their retry state.
type postponedLease struct {
	ops                      []*operation
	round, nextBlockingRound int
}

// add postpones an operation, unless the worker has exited. Some operations are dropped instead,
// because they would only delay shutdown or the job's outcome: updates that were handed over or
// whose job has lost its lease, and waits from a run that is over.
func (p *postponedOperations) add(o *operation) {
	p.mu.Lock()
	obsolete := o.handedOver || !o.job.holdsLease() && o.action == actionUpdate ||
		o.job.isOver() && o.action.isWait()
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

// holdsAny reports whether any of the operations' leases has postponed operations.
func (p *postponedOperations) holdsAny(ops []*operation) bool {
	return !p.isEmpty() && slices.ContainsFunc(ops, func(o *operation) bool {
		return p.byLease[leaseKeyFor(o.job)] != nil
	})
}

// filterPostponed returns the operations that can be sent now. To preserve order, it postpones
// those whose lease already has postponed operations. An update is only held back by earlier
// updates for the same job.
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

// retry resends a lease's operations. Most retries give up immediately if the job is still locked.
// However, a series of short transactions could keep it locked indefinitely, so we wait for the
// lock in rounds 1, 2, 4 and so on. These waits take up at most 20% of the results loop's time, no
// matter how many jobs are locked.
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

func (p *postponedOperations) hasUpdates(j *jobRun) bool {
	if lease := p.byLease[leaseKeyFor(j)]; lease != nil {
		for _, o := range lease.ops {
			if o.job == j && o.action == actionUpdate {
				return true
			}
		}
	}
	return false
}
