package jobq

import "time"

// All jobs of a worker share one connection, so no call on it waits long for a lock.
const (
	firstWait = 250 * time.Millisecond // when something is sent for the first time
	noWait    = time.Millisecond
	firstTry  = 0 // leaves the choice to lockTimeout
)

// lockTimeout returns how long the next call waits for a lock. One transaction can lock many jobs,
// so first tries do not wait for a second after a call has met a lock.
func (w *Worker) lockTimeout(wait time.Duration) time.Duration {
	switch {
	case wait != firstTry:
		return wait
	case time.Since(w.lockedAt) < time.Second:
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
	ops                 []*op
	round, patientRound int
}

// postpone keeps an operation for a later try, unless the worker has exited. It drops a lost job's
// notes and an aborted handler's suspension, which would hold up shutdown or the job's outcome.
func (w *Worker) postpone(o *op) {
	w.mu.Lock()
	obsolete := o.job.lost && o.action == note || o.job.ended && (o.action == suspend || o.action == await)
	w.mu.Unlock()
	if obsolete {
		return
	}
	select {
	case <-w.over:
		return
	default:
	}
	key := leaseOf(o.job)
	if w.postponed[key] == nil {
		w.postponed[key] = &tries{round: 1, patientRound: 1}
		w.plan(key)
	}
	w.postponed[key].ops = append(w.postponed[key].ops, o)
}

// plan makes a lease due after a pause.
func (w *Worker) plan(key leaseKey) {
	pause := min(time.Duration(w.postponed[key].round)*100*time.Millisecond, time.Second)
	time.AfterFunc(pause, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.due = append(w.due, key)
		w.news.Signal()
	})
}

// withoutPostponed postpones the ops that come after postponed ones of their lease, and returns the
// others. Notes only wait for those of their own job.
func (w *Worker) withoutPostponed(ops []*op) (others []*op) {
	for _, o := range ops {
		t := w.postponed[leaseOf(o.job)]
		if t != nil && len(t.ops) > 0 && (o.action != note || w.hasPostponedNotes(o.job)) {
			t.ops = append(t.ops, o)
		} else {
			others = append(others, o)
		}
	}
	return others
}

// resend tries the ops of a lease again. Most tries do not wait for a lock. But short transactions
// can keep a job locked all the time, so the rounds 1, 2, 4 and so on are patient. However many
// jobs are locked, patient tries take at most a fifth of the time.
func (w *Worker) resend(key leaseKey) {
	t, start := w.postponed[key], time.Now()
	ops := t.ops
	t.ops = nil
	if t.round < t.patientRound || start.Before(w.patientAt) {
		w.tellAll(ops, noWait)
	} else {
		t.patientRound = 2 * t.round
		wait := min(time.Duration(t.round)*125*time.Millisecond, 5*time.Second)
		w.tellAll(ops, wait)
		w.patientAt = start.Add(5 * min(time.Since(start), wait))
	}
	if t.round++; len(t.ops) > 0 {
		w.plan(key)
	} else {
		delete(w.postponed, key)
	}
}
