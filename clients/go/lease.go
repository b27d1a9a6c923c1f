package jobq

import "time"

const notRenewed = "its lease could not be renewed in time"

// watch plans when to extend the lease of a claimed job, and when to look whether its time is over.
// The caller has locked the worker.
func (w *Worker) watch(job *Job) {
	due := job.until.Add(job.lease/3 - job.lease)
	// The interval counts from the server's response, so that slow heartbeats leave time for
	// claims.
	if soon := job.confirmed.Add(w.heartbeatInterval); soon.Before(due) {
		due = soon
	}
	if w.nextHeartbeat.IsZero() || due.Before(w.nextHeartbeat) {
		w.nextHeartbeat = due
	}
	end := job.until
	if job.presumedLost || !job.deadline.IsZero() && job.deadline.Before(end) {
		end = job.deadline
	}
	if !end.IsZero() && (w.alarmAt.IsZero() || end.Before(w.alarmAt)) {
		w.alarmAt = end
		if w.alarm != nil {
			w.alarm.Stop()
		}
		w.alarm = time.AfterFunc(time.Until(end), w.checkTimes)
	}
}

// abortIfExpired keeps a job from beginning after its lease. When the process has been stopped, the
// alarm can come too late for that. The caller has locked the worker.
func (w *Worker) abortIfExpired(job *Job, now time.Time) {
	if job.reason == "" && (!now.Before(job.until) || !job.deadline.IsZero() && !now.Before(job.deadline)) {
		job.log(w.log.Warn, "does not start, because its lease has ended")
		w.abort(job, AbortStop)
	}
}

// mayBegin is for a handler that has waited for its transaction. It returns the error of the job's
// context if the job has been aborted meanwhile, or should have been.
func (j *Job) mayBegin() error {
	if j.w == nil {
		return nil
	}
	j.w.mu.Lock()
	defer j.w.mu.Unlock()
	if !j.until.IsZero() { // the leases of RunAllIn are not watched
		j.w.abortIfExpired(j, time.Now())
	}
	return j.ctx.Err()
}

// mayFollow reports whether a job may still begin after another one of its group lease. They share
// the deadline, so later it would lack too much of its time.
func (j *Job) mayFollow() bool {
	return j.deadline.IsZero() ||
		time.Since(j.claimed) <= min(j.deadline.Sub(j.claimed)/10, time.Second)
}

// holdBack has those new jobs released that would start beside a handler that has timed out, and is
// not stuck. These are its retry and one job of its group. That stops an ordered group, but no
// other. The caller has locked the worker.
func (w *Worker) holdBack(jobs []*Job, now time.Time) {
	for old := w.claimed.next; old != &w.claimed; old = old.next {
		if old.deadline.IsZero() || !old.begun || old.ended {
			continue
		}
		early := min(old.deadline.Sub(old.claimed)/10, time.Second) // the server can notice it first
		if late := now.Sub(old.deadline); late < -early || late >= w.stuckAfter {
			continue
		}
		for _, job := range jobs {
			sameGroup := job.Queue == old.Queue && job.GroupKey == old.GroupKey
			if sameGroup && old.GroupKey != "" && old.holdsBack == 0 {
				old.holdsBack = job.ID
			}
			if job.ID == old.ID || job.ID == old.holdsBack {
				job.last.delay, job.last.text = "1 s", "a handler that has timed out still runs"
				w.abort(job, AbortStop)
			}
		}
	}
}

// checkTimes ends the contexts of jobs whose time or lease is over.
func (w *Worker) checkTimes() {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.alarmAt = time.Time{}
	for job := w.claimed.next; job != &w.claimed; job = job.next {
		switch {
		case !job.canAbort():
		case !job.deadline.IsZero() && !now.Before(job.deadline):
			w.abort(job, AbortTimeout)
		case !now.Before(job.until) && !job.presumedLost:
			w.presumeLost(job)
			w.watch(job)
		default:
			w.watch(job)
		}
	}
}

// presumeLost aborts a handler because its lease could not be renewed in time. The lease may still
// be valid, as it is after a server restart, so heartbeats continue and the outcome is still sent.
// The caller has locked the worker.
func (w *Worker) presumeLost(job *Job) {
	w.abort(job, AbortLost)
	job.presumedLost = job.reason == AbortLost && !job.lost
	if job.presumedLost && job.begun {
		job.log(w.log.Warn, "was aborted because "+notRenewed)
	}
}

// canAbort reports whether abort would set the job's reason. Any reason replaces a presumed loss.
func (j *Job) canAbort() bool { return (j.reason == "" || j.presumedLost) && !j.ended }

// abort ends the context of a handler. The caller has locked the worker.
func (w *Worker) abort(job *Job, reason AbortReason) {
	if job.canAbort() {
		if reason == AbortLost && !job.deadline.IsZero() && !time.Now().Before(job.deadline) {
			reason = AbortTimeout // and the server has noticed it first
		}
		job.reason, job.aborted, job.presumedLost = reason, time.Now(), false
		job.cancel()
	}
}

// extendLeases extends the leases of all claimed jobs, and learns which of them shall stop.
func (w *Worker) extendLeases() {
	w.mu.Lock()
	jobs := []*Job{}
	for job := w.claimed.next; job != &w.claimed; job = job.next {
		if !job.lost {
			jobs = append(jobs, job)
		}
	}
	now := time.Now()
	w.nextHeartbeat = time.Time{}
	w.mu.Unlock()
	if len(jobs) == 0 {
		return
	}
	answers := map[int]answer{}
	err := w.claims.rows(5*time.Second,
		`SELECT n, status FROM jobq.extend_many($1, $2) WITH ORDINALITY e(job, status, n)
		WHERE status <> 'ok'`,
		[]arg{
			ids(len(jobs), func(i int) int64 { return jobs[i].ID }),
			ids(len(jobs), func(i int) int64 { return jobs[i].Token }),
		}, func(row [][]byte) { answers[int(number(row[0]))-1] = answer{status: string(row[1])} })
	if err == nil {
		w.claims.findEndedBySQL(answers, func(i int) *Job { return jobs[i] })
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		if state := sqlState(err); state != "" && state != "57014" {
			_ = w.claims.failed(err)
		}
		w.nextHeartbeat = time.Now().Add(100 * time.Millisecond)
		return
	}
	for i, job := range jobs {
		status := answers[i].status
		if status == endedBySQL {
			job.lost, job.until = true, now.AddDate(100, 0, 0) // only its timeout still holds
			continue
		}
		if status == "lost" {
			if !job.ended {
				job.lost = true
				if w.abort(job, AbortLost); job.reason == AbortTimeout {
					job.log(w.log.Warn, "has timed out")
				} else {
					w.health.Lost++
					job.log(w.log.Warn, "has lost its lease, so its end does not count")
				}
			}
			continue
		}
		job.drain = status == "drain"
		if status == "cancel" {
			w.abort(job, AbortCancelled)
		}
		job.until, job.confirmed = now.Add(job.lease), time.Now()
		w.watch(job)
	}
}
