package jobq

import (
	"fmt"
	"iter"
	"sync"
	"time"

	"jobq/internal/dbconn"
	"jobq/internal/errtext"
)

const leaseNotRenewed = "its lease could not be renewed in time"

// leaseTracker tracks every claimed job until its outcome is recorded. It renews their leases, and
// aborts jobs that time out, are cancelled or lose their lease.
type leaseTracker struct {
	*workerConfig
	mu     *sync.Mutex
	wakeup *claimWakeup

	releaseRest func(first *jobRun) // see jobRunner.releaseRest

	head            jobRun    // sentinel for the circular list of claimed jobs
	nextHeartbeatAt time.Time // zero if no heartbeat is scheduled
	deadlineTimer   *time.Timer
	nextDeadline    time.Time // the earliest lease expiry or job deadline, or zero
	connectedAt     time.Time // when the claim connection was last opened
	lostLeases      int       // leases lost before their jobs finished
}

func newLeaseTracker(s *workerConfig, mu *sync.Mutex, wakeup *claimWakeup) *leaseTracker {
	l := &leaseTracker{workerConfig: s, mu: mu, wakeup: wakeup}
	l.head.next, l.head.previous = &l.head, &l.head
	return l
}

// add starts tracking a claimed job. The caller must hold mu.
func (l *leaseTracker) add(job *jobRun) {
	job.previous, job.next = l.head.previous, &l.head
	job.previous.next, job.next.previous = job, job
	l.scheduleChecks(job)
}

// remove stops tracking a job. The caller must hold mu.
func (l *leaseTracker) remove(job *jobRun) {
	if job.next != nil {
		job.previous.next, job.next.previous = job.next, job.previous
		job.previous, job.next = nil, nil
		if l.wakeup.asleep && l.isEmpty() {
			l.wakeup.wake() // the worker may be waiting to exit after reaching a limit
		}
	}
}

// all iterates over the claimed jobs. The caller must hold mu, and must not remove jobs while
// iterating.
func (l *leaseTracker) all() iter.Seq[*jobRun] {
	return func(yield func(*jobRun) bool) {
		for job := l.head.next; job != &l.head; job = job.next {
			if !yield(job) {
				return
			}
		}
	}
}

// isEmpty reports whether no job is claimed. The caller must hold mu.
func (l *leaseTracker) isEmpty() bool { return l.head.next == &l.head }

// heartbeatDue returns the time of the next heartbeat, or zero if none is needed. The caller must
// hold mu.
func (l *leaseTracker) heartbeatDue() time.Time {
	if l.isEmpty() {
		l.nextHeartbeatAt = time.Time{}
	}
	return l.nextHeartbeatAt
}

// renewalBecameOverdue reports whether the first lease has become half over since this time. A
// statement that was sent after that moment is the heartbeat that we made way for, and may take its
// time.
func (l *leaseTracker) renewalBecameOverdue(since time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	var first time.Time
	for job := range l.all() {
		halfway := job.leaseExpiresAt.Add(-job.leaseDuration / 2)
		if job.holdsLease() && (first.IsZero() || halfway.Before(first)) {
			first = halfway
		}
	}
	return since.Before(first) && !time.Now().Before(first)
}

// requestHeartbeat makes a heartbeat due immediately.
func (l *leaseTracker) requestHeartbeat() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nextHeartbeatAt = time.Now()
}

// recordConnect records that the claim connection was opened, possibly to another server.
func (l *leaseTracker) recordConnect() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.connectedAt = time.Now()
}

// recordLoss counts and logs a lost lease. The caller must hold mu.
func (l *leaseTracker) recordLoss(job *jobRun) {
	l.lostLeases++
	job.log(l.log.Warn, "lost its lease, so its result is discarded. Was the process frozen, or "+
		"the database unreachable?")
}

// scheduleChecks schedules the job's next heartbeat, and sets the timer for its deadline or lease
// expiry. The caller must hold mu.
func (l *leaseTracker) scheduleChecks(job *jobRun) {
	due := job.leaseExpiresAt.Add(job.leaseDuration/3 - job.leaseDuration)
	// Measure the heartbeat interval from when the server responded. Otherwise, slow heartbeats
	// could run back to back and leave no time for claims.
	if byInterval := job.confirmedAt.Add(l.heartbeatInterval); byInterval.Before(due) {
		due = byInterval
	}
	if l.nextHeartbeatAt.IsZero() || due.Before(l.nextHeartbeatAt) {
		l.nextHeartbeatAt = due
	}
	deadline := job.leaseExpiresAt
	if job.presumedLost || !job.deadline.IsZero() && job.deadline.Before(deadline) {
		deadline = job.deadline
	}
	if !deadline.IsZero() && (l.nextDeadline.IsZero() || deadline.Before(l.nextDeadline)) {
		l.nextDeadline = deadline
		if l.deadlineTimer != nil {
			l.deadlineTimer.Stop()
		}
		l.deadlineTimer = time.AfterFunc(time.Until(deadline), l.checkDeadlines)
	}
}

// abortIfExpired keeps a job from starting after its lease has expired. We can't rely on
// deadlineTimer, which may not have fired yet if the process was frozen. The caller must hold mu.
func (l *leaseTracker) abortIfExpired(job *jobRun, now time.Time) {
	if job.abortReason == "" && (!now.Before(job.leaseExpiresAt) || job.isOverdue(now)) {
		job.log(l.log.Warn, "was not started because its lease or timeout expired")
		job.abort(AbortStop)
	}
}

// deferBehindTimedOut keeps newly claimed jobs from overlapping with a handler that has timed out
// but is still running, until that handler is considered stuck. If jobs includes a retry of the
// timed-out job, we release it with a delay. We also hold back one job from the same group, which
// is enough to stall a FIFO group but lets a parallel group continue. The caller must hold mu.
func (l *leaseTracker) deferBehindTimedOut(jobs []*jobRun, now time.Time) {
	for timedOut := range l.all() {
		if timedOut.deadline.IsZero() || !timedOut.running {
			continue
		}
		// Allow a margin, because the server may detect the timeout before we do.
		margin := min(timedOut.deadline.Sub(timedOut.claimedAt)/10, time.Second)
		if overdue := now.Sub(timedOut.deadline); overdue < -margin || overdue >= l.stuckAfter {
			continue
		}
		for _, job := range jobs {
			sameGroup := job.Queue == timedOut.Queue && job.GroupKey == timedOut.GroupKey
			if sameGroup && timedOut.GroupKey != "" && timedOut.blockedJobID == 0 {
				timedOut.blockedJobID = job.ID
			}
			if job.ID == timedOut.ID || job.ID == timedOut.blockedJobID {
				job.outcomeOp.delay, job.outcomeOp.text =
					"1 s", "a timed-out handler is still running"
				job.abort(AbortStop)
			}
		}
	}
}

// checkDeadlines aborts jobs that have timed out or whose lease has expired.
func (l *leaseTracker) checkDeadlines() {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.nextDeadline = time.Time{}
	for job := range l.all() {
		switch {
		case job.isOverdue(now):
			if job.running { // see abortIfExpired for other jobs
				job.checkTimeout()
			}
		case !job.canAbort():
		case !now.Before(job.leaseExpiresAt) && !job.presumedLost:
			if job.presumeLost(); job.presumedLost && job.started {
				job.log(l.log.Warn, "was aborted because "+leaseNotRenewed)
			}
			l.scheduleChecks(job)
		default:
			l.scheduleChecks(job)
		}
	}
}

// onLeaseLost ends a run whose lease the server has reported as lost. The caller must hold mu.
func (l *leaseTracker) onLeaseLost(job *jobRun) {
	if job.checkTimeout(); !job.isOver() { // the server may detect a timeout before our timer fires
		job.abort(AbortLost)
		job.end(RunLost)
		l.recordLoss(job)
	}
	// If a COMMIT is hanging, the lease may have passed to the next job, whose timeout is running.
	if job.finishingInTx && job.running && job.nextInGroup != nil {
		l.releaseRest(job.nextInGroup)
		job.nextInGroup = nil
	}
}

// heartbeat renews all leases, and aborts the jobs that the server reports as lost or cancelled.
func (l *leaseTracker) heartbeat(conn *dbconn.Conn) {
	l.mu.Lock()
	jobs := []*jobRun{}
	for job := range l.all() {
		if job.holdsLease() {
			jobs = append(jobs, job)
		}
	}
	now := time.Now()
	l.nextHeartbeatAt = time.Time{}
	l.mu.Unlock()
	if len(jobs) == 0 {
		return
	}
	responses := map[int]operationResponse{}
	err := conn.Query(0,
		`SELECT n, status FROM jobq.extend_many($1, $2) WITH ORDINALITY e(job, status, n)
		WHERE status <> 'ok'`,
		[]dbconn.Param{
			dbconn.BigintArray(len(jobs), func(i int) int64 { return jobs[i].ID }),
			dbconn.BigintArray(len(jobs), func(i int) int64 { return jobs[i].Token }),
		}, func(row [][]byte) {
			responses[int(dbconn.DecodeInt(row[0]))-1] = operationResponse{status: string(row[1])}
		})
	if err == nil {
		l.markFinishedBySQL(conn, responses, func(i int) *jobRun { return jobs[i] })
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		if state := errtext.SQLState(err); state != "" && state != dbconn.QueryCanceled {
			_ = conn.RecordFailure(err)
		}
		l.nextHeartbeatAt = time.Now().Add(100 * time.Millisecond)
		return
	}
	for i, job := range jobs {
		status := responses[i].status
		if status == statusFinishedBySQL {
			// Disable lease expiry. The job's timeout still applies.
			job.leaseExpiresAt = now.AddDate(100, 0, 0)
			job.end(RunCompleted)
			continue
		}
		switch {
		case status != statusLost:
			job.draining = status == statusDrain
		case (job.finishingInTx || job.maySuspend()) && !job.missedByHeartbeat:
			// A heartbeat can overtake the response to a suspension or to the handler's COMMIT, and
			// find that the job has left its lease. Give that response until the next heartbeat.
			job.missedByHeartbeat = true
		default:
			l.onLeaseLost(job)
			continue
		}
		if status == statusCancel {
			job.abort(AbortCancelled)
		}
		job.leaseExpiresAt, job.confirmedAt = now.Add(job.leaseDuration), time.Now()
		l.scheduleChecks(job)
	}
}

// abandonRunning returns the jobs whose handlers are still running when the worker exits. Their
// outcomes will be ignored.
func (l *leaseTracker) abandonRunning() (jobs []*jobRun) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for job := range l.all() {
		if job.running && !job.isOver() {
			job.end(RunReleased)
			jobs = append(jobs, job)
			job.log(l.log.Error,
				fmt.Sprintf("did not stop before shutdown and will run again in %.0f s",
					job.leaseDuration.Seconds()))
		}
	}
	return jobs
}
