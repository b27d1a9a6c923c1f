package jobq

import (
	"fmt"
	"iter"
	"sync"
	"time"
)

const notRenewed = "its lease could not be renewed in time"

// leases tracks every claimed job until its outcome is recorded. It renews their leases, and aborts
// jobs that time out, are cancelled or lose their lease.
type leases struct {
	*settings
	mu     *sync.Mutex
	wakeup *wakeup

	head          Job       // sentinel of the ring of claimed jobs
	nextHeartbeat time.Time // zero if none is planned
	alarm         *time.Timer
	alarmAt       time.Time // the earliest lease expiry or job deadline, or zero
	connectedAt   time.Time // when the claim connection was last opened
	lost          int       // leases lost before their jobs finished
}

func newLeases(s *settings, mu *sync.Mutex, wakeup *wakeup) *leases {
	l := &leases{settings: s, mu: mu, wakeup: wakeup}
	l.head.next, l.head.previous = &l.head, &l.head
	return l
}

// add starts tracking a claimed job. The caller holds mu.
func (l *leases) add(job *Job) {
	job.previous, job.next = l.head.previous, &l.head
	job.previous.next, job.next.previous = job, job
	l.watch(job)
}

// remove stops tracking a job. The caller holds mu.
func (l *leases) remove(job *Job) {
	if job.next != nil {
		job.previous.next, job.next.previous = job.next, job.previous
		job.previous, job.next = nil, nil
		if l.wakeup.asleep && l.isEmpty() {
			l.wakeup.wake() // the worker may be at a limit
		}
	}
}

// all iterates over the claimed jobs. The caller holds mu, and must not remove jobs meanwhile.
func (l *leases) all() iter.Seq[*Job] {
	return func(yield func(*Job) bool) {
		for job := l.head.next; job != &l.head; job = job.next {
			if !yield(job) {
				return
			}
		}
	}
}

// isEmpty reports whether no job is claimed. The caller holds mu.
func (l *leases) isEmpty() bool { return l.head.next == &l.head }

// heartbeatDue returns the time of the next heartbeat, or zero if none is needed. The caller holds
// mu.
func (l *leases) heartbeatDue() time.Time {
	if l.isEmpty() {
		l.nextHeartbeat = time.Time{}
	}
	return l.nextHeartbeat
}

// requestHeartbeat makes a heartbeat due immediately.
func (l *leases) requestHeartbeat() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nextHeartbeat = time.Now()
}

// recordConnect records that the claim connection was opened, possibly to another server.
func (l *leases) recordConnect() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.connectedAt = time.Now()
}

// recordLoss counts and logs a lost lease. The caller holds mu.
func (l *leases) recordLoss(job *Job) {
	l.lost++
	job.log(l.log.Warn, "lost its lease, so its result is discarded. Was the process frozen, or "+
		"the database unreachable?")
}

// watch schedules the job's next heartbeat, and the alarm for its deadline or lease expiry. The
// caller holds mu.
func (l *leases) watch(job *Job) {
	due := job.expiresAt.Add(job.lease/3 - job.lease)
	// The interval counts from the server's response, so that slow heartbeats leave time for
	// claims.
	if soon := job.confirmed.Add(l.heartbeatInterval); soon.Before(due) {
		due = soon
	}
	if l.nextHeartbeat.IsZero() || due.Before(l.nextHeartbeat) {
		l.nextHeartbeat = due
	}
	end := job.expiresAt
	if job.presumedLost || !job.deadline.IsZero() && job.deadline.Before(end) {
		end = job.deadline
	}
	if !end.IsZero() && (l.alarmAt.IsZero() || end.Before(l.alarmAt)) {
		l.alarmAt = end
		if l.alarm != nil {
			l.alarm.Stop()
		}
		l.alarm = time.AfterFunc(time.Until(end), l.checkDeadlines)
	}
}

// abortIfExpired keeps a job from starting after its lease has expired. If the process was frozen,
// the alarm can fire too late for that. The caller holds mu.
func (l *leases) abortIfExpired(job *Job, now time.Time) {
	if job.reason == "" && (!now.Before(job.expiresAt) || job.isOverdue(now)) {
		job.log(l.log.Warn, "was not started because its lease expired")
		job.abort(AbortStop)
	}
}

// mayStart is for a handler that has waited for its transaction. It returns the error of the job's
// context if the job has been aborted meanwhile, or should have been.
func (j *Job) mayStart() error {
	if j.runner == nil {
		return nil
	}
	j.runner.mu.Lock()
	defer j.runner.mu.Unlock()
	if !j.expiresAt.IsZero() { // the leases of RunAllIn are not watched
		j.runner.leases.abortIfExpired(j, time.Now())
	}
	return j.ctx.Err()
}

// mayFollow reports whether a job may still begin after another one of its group lease. They share
// the deadline, so later it would lack too much of its time.
func (j *Job) mayFollow() bool {
	return j.deadline.IsZero() ||
		time.Since(j.claimed) <= min(j.deadline.Sub(j.claimed)/10, time.Second)
}

// holdBack aborts new jobs that would run alongside a handler that has timed out but is not yet
// stuck: its own retry, and one job of its group. This stalls a FIFO group, but not a parallel one.
// The caller holds mu.
func (l *leases) holdBack(jobs []*Job, now time.Time) {
	for old := range l.all() {
		if old.deadline.IsZero() || !old.started || old.finished {
			continue
		}
		// The server can notice the timeout first.
		early := min(old.deadline.Sub(old.claimed)/10, time.Second)
		if late := now.Sub(old.deadline); late < -early || late >= l.stuckAfter {
			continue
		}
		for _, job := range jobs {
			sameGroup := job.Queue == old.Queue && job.GroupKey == old.GroupKey
			if sameGroup && old.GroupKey != "" && old.holdsBack == 0 {
				old.holdsBack = job.ID
			}
			if job.ID == old.ID || job.ID == old.holdsBack {
				job.last.delay, job.last.text = "1 s", "a timed-out handler is still running"
				job.abort(AbortStop)
			}
		}
	}
}

// checkDeadlines aborts jobs that have timed out or whose lease has expired.
func (l *leases) checkDeadlines() {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.alarmAt = time.Time{}
	for job := range l.all() {
		switch {
		case !job.canAbort():
		case job.isOverdue(now):
			job.abort(AbortTimeout)
		case !now.Before(job.expiresAt) && !job.presumedLost:
			l.presumeLost(job)
			l.watch(job)
		default:
			l.watch(job)
		}
	}
}

// presumeLost aborts a handler because its lease could not be renewed in time. The lease may still
// be valid, as it is after a server restart, so heartbeats continue and the outcome is still sent.
// The caller holds mu.
func (l *leases) presumeLost(job *Job) {
	job.abort(AbortLost)
	job.presumedLost = job.reason == AbortLost && !job.lost
	if job.presumedLost && job.started {
		job.log(l.log.Warn, "was aborted because "+notRenewed)
	}
}

// isOverdue reports whether the attempt has exceeded its time limit.
func (j *Job) isOverdue(now time.Time) bool {
	return !j.deadline.IsZero() && !now.Before(j.deadline)
}

// canAbort reports whether abort would set the job's reason. Any reason replaces a presumed loss.
func (j *Job) canAbort() bool { return (j.reason == "" || j.presumedLost) && !j.finished }

// abort cancels the handler's context. The caller holds mu.
func (j *Job) abort(reason AbortReason) {
	if j.canAbort() {
		if reason == AbortLost && j.isOverdue(time.Now()) {
			reason = AbortTimeout // and the server has noticed it first
		}
		j.reason, j.aborted, j.presumedLost = reason, time.Now(), false
		j.cancel()
	}
}

// heartbeat renews all leases, and aborts the jobs that the server reports as lost or cancelled.
func (l *leases) heartbeat(conn *connection) {
	l.mu.Lock()
	jobs := []*Job{}
	for job := range l.all() {
		if !job.lost {
			jobs = append(jobs, job)
		}
	}
	now := time.Now()
	l.nextHeartbeat = time.Time{}
	l.mu.Unlock()
	if len(jobs) == 0 {
		return
	}
	responses := map[int]response{}
	err := conn.rows(5*time.Second,
		`SELECT n, status FROM jobq.extend_many($1, $2) WITH ORDINALITY e(job, status, n)
		WHERE status <> 'ok'`,
		[]arg{
			ids(len(jobs), func(i int) int64 { return jobs[i].ID }),
			ids(len(jobs), func(i int) int64 { return jobs[i].Token }),
		}, func(row [][]byte) {
			responses[int(number(row[0]))-1] = response{status: string(row[1])}
		})
	if err == nil {
		l.findEndedBySQL(conn, responses, func(i int) *Job { return jobs[i] })
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		if state := sqlState(err); state != "" && state != queryCanceled {
			_ = conn.failed(err)
		}
		l.nextHeartbeat = time.Now().Add(100 * time.Millisecond)
		return
	}
	for i, job := range jobs {
		status := responses[i].status
		if status == statusEndedBySQL {
			job.lost, job.expiresAt = true, now.AddDate(100, 0, 0) // only its timeout still holds
			continue
		}
		if status == statusLost {
			if !job.finished {
				job.lost = true
				if job.abort(AbortLost); job.reason == AbortTimeout {
					job.log(l.log.Warn, "timed out")
				} else {
					l.recordLoss(job)
				}
			}
			continue
		}
		job.drain = status == statusDrain
		if status == statusCancel {
			job.abort(AbortCancelled)
		}
		job.expiresAt, job.confirmed = now.Add(job.lease), time.Now()
		l.watch(job)
	}
}

// abandonRunning returns the jobs whose handlers are still running when the worker exits. Their
// outcomes will be ignored.
func (l *leases) abandonRunning() (jobs []*Job) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for job := range l.all() {
		if job.started && !job.finished && !job.lost {
			job.lost = true
			jobs = append(jobs, job)
			job.log(l.log.Error,
				fmt.Sprintf("did not stop before shutdown and will run again in %.0f s",
					job.lease.Seconds()))
		}
	}
	return jobs
}
