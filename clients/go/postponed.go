package jobq

import (
	"sync"
	"time"
)

// All jobs of a worker share one connection, so no call on it waits long for a lock.
const (
	firstWait = 250 * time.Millisecond // when something is sent for the first time
	noWait    = time.Millisecond
	firstTry  = 0 // leaves the choice to lockTimeout
)

// postponed holds the operations of leases whose job another transaction has locked, and schedules
// their retries. It belongs to the results loop.
type postponed struct {
	mu     sync.Locker
	work   *sync.Cond // wakes the results loop
	closed <-chan struct{}

	byLease    map[leaseKey]*tries
	due        []leaseKey // leases whose backoff has passed; protected by mu
	blockingAt time.Time  // no retry waits for a lock before this time
	lockedAt   time.Time  // when a call last encountered a lock
}

func newPostponed(work *sync.Cond, closed <-chan struct{}) *postponed {
	return &postponed{mu: work.L, work: work, closed: closed, byLease: map[leaseKey]*tries{}}
}

func (p *postponed) isEmpty() bool { return len(p.byLease) == 0 }

// count returns the number of postponed operations.
func (p *postponed) count() (n int) {
	for _, t := range p.byLease {
		n += len(t.ops)
	}
	return n
}

// hasDue reports whether a lease is due for a retry. The caller holds mu.
func (p *postponed) hasDue() bool { return len(p.due) > 0 }

// nextDue removes and returns the first lease that is due for a retry. The caller holds mu.
func (p *postponed) nextDue() (key leaseKey, ok bool) {
	if ok = p.hasDue(); ok {
		key, p.due = p.due[0], p.due[1:]
	}
	return key, ok
}

// recordLock records that a call has encountered a lock.
func (p *postponed) recordLock() { p.lockedAt = time.Now() }

// lockTimeout returns how long the next call waits for a lock. One transaction can lock many jobs,
// so first tries do not wait for a second after a call has met a lock.
func (p *postponed) lockTimeout(wait time.Duration) time.Duration {
	switch {
	case wait != firstTry:
		return wait
	case time.Since(p.lockedAt) < time.Second:
		return noWait
	}
	return firstWait
}

// leaseKey is the same for all jobs whose results must keep their order.
type leaseKey struct {
	number int64
	group  string
}

func leaseOf(job *Job) leaseKey {
	if job.GroupKey == "" {
		return leaseKey{number: job.ID}
	}
	return leaseKey{job.Token, job.GroupKey}
}

// tries has the ops of one lease that wait because another transaction has locked their job.
type tries struct {
	ops                  []*operation
	round, blockingRound int
}

// add keeps an operation for a later try, unless the worker has exited. It drops a lost job's
// notes and an aborted handler's suspension, which would hold up shutdown or the job's outcome.
func (p *postponed) add(o *operation) {
	p.mu.Lock()
	obsolete := o.job.lost && o.action == note ||
		o.job.finished && (o.action == suspend || o.action == await)
	p.mu.Unlock()
	if obsolete {
		return
	}
	select {
	case <-p.closed:
		return
	default:
	}
	key := leaseOf(o.job)
	if p.byLease[key] == nil {
		p.byLease[key] = &tries{round: 1, blockingRound: 1}
		p.scheduleRetry(key)
	}
	p.byLease[key].ops = append(p.byLease[key].ops, o)
}

// scheduleRetry makes a lease due after a backoff.
func (p *postponed) scheduleRetry(key leaseKey) {
	backoff := min(time.Duration(p.byLease[key].round)*100*time.Millisecond, time.Second)
	time.AfterFunc(backoff, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.due = append(p.due, key)
		p.work.Signal()
	})
}

// filter postpones operations that must follow postponed ones of the same lease, and returns the
// rest. Notes only wait for notes of the same job.
func (p *postponed) filter(ops []*operation) (others []*operation) {
	for _, o := range ops {
		t := p.byLease[leaseOf(o.job)]
		if t != nil && len(t.ops) > 0 && (o.action != note || p.hasNotes(o.job)) {
			t.ops = append(t.ops, o)
		} else {
			others = append(others, o)
		}
	}
	return others
}

// retry resends a lease's operations. Most retries do not wait for a lock. But a series of short
// transactions can keep a job locked indefinitely, so rounds 1, 2, 4 and so on block. However many
// jobs are locked, blocking retries use at most a fifth of the time.
func (p *postponed) retry(key leaseKey, send func([]*operation, time.Duration)) {
	t, start := p.byLease[key], time.Now()
	ops := t.ops
	t.ops = nil
	if t.round < t.blockingRound || start.Before(p.blockingAt) {
		send(ops, noWait)
	} else {
		t.blockingRound = 2 * t.round
		wait := min(time.Duration(t.round)*125*time.Millisecond, 5*time.Second)
		send(ops, wait)
		p.blockingAt = start.Add(5 * min(time.Since(start), wait))
	}
	if t.round++; len(t.ops) > 0 {
		p.scheduleRetry(key)
	} else {
		delete(p.byLease, key)
	}
}

func (p *postponed) hasNotes(j *Job) bool {
	if t := p.byLease[leaseOf(j)]; t != nil {
		for _, o := range t.ops {
			if o.job == j && o.action == note {
				return true
			}
		}
	}
	return false
}

// returnNotes gives the postponed notes back to a job whose transaction now writes its notes. A
// statement of the handler may have locked the job, such as a replace of its own key. After the
// commit, the server would take no more lines.
func (p *postponed) returnNotes(j *Job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	t := p.byLease[leaseOf(j)]
	if !j.locked || t == nil {
		return
	}
	for i, n := len(t.ops)-1, j.notes; i >= 0; i-- {
		if o := t.ops[i]; o.job == j && o.action == note {
			n.lines = append(o.lines[:len(o.lines):len(o.lines)], n.lines...)
			for _, line := range o.lines {
				n.size += len(line)
			}
			if n.cost == "" {
				n.cost = o.text
			}
			t.ops = append(t.ops[:i], t.ops[i+1:]...)
		}
	}
}
