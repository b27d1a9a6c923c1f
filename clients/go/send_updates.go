package jobq

import (
	"time"

	"jobq/internal/dbconn"
	"jobq/internal/errtext"
)

// scheduleFlush adds the job to the next periodic flush. Timers are aligned to flushInterval, so
// that updates from all jobs are batched into one statement. The caller must hold mu.
func (r *resultWriter) scheduleFlush(j *jobRun) {
	if j.updates.flushScheduled {
		return
	}
	j.updates.flushScheduled = true
	time.AfterFunc(time.Until(time.Now().Truncate(flushInterval).Add(flushInterval)), func() {
		r.markUpdatesDue(j)
	})
}

// markUpdatesDue tells the results loop to send the job's buffered updates in its next round.
func (r *resultWriter) markUpdatesDue(j *jobRun) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.updatesDue = append(r.updatesDue, j)
	r.workReady.Signal()
}

// collectUpdates queues the buffered updates that are due, skipping jobs whose earlier updates are
// still postponed. It only runs between rounds, so during an outage, log lines stay in each job's
// bounded buffer. The caller must hold mu.
func (r *resultWriter) collectUpdates() {
	due := r.updatesDue
	r.updatesDue = nil
	for _, j := range due {
		if r.postponed.hasUpdates(j) {
			r.updatesDue = append(r.updatesDue, j)
			continue
		}
		j.updates.flushScheduled = false
		r.sendUpdates(j, !j.finishingInTx && time.Now().After(j.updates.nextProgressAt))
		if j.updates.progress != nil && !j.isOver() {
			r.scheduleFlush(j)
		}
	}
}

// sendUpdates queues the job's buffered updates for the results loop. Log lines and the cost stay
// buffered while the handler's transaction has the job locked. The caller must hold mu.
func (r *resultWriter) sendUpdates(j *jobRun, withProgress bool) {
	buf := j.updates
	if buf == nil || !j.holdsLease() {
		return
	}
	send := func(o *operation) {
		buf.unconfirmed = append(buf.unconfirmed, o)
		r.add(o)
	}
	if withProgress && buf.progress != nil {
		send(&operation{job: j, action: actionProgress, value: buf.progress})
		buf.progress, buf.nextProgressAt = nil, time.Now().Add(progressInterval)
	}
	for !j.lockedByTx {
		o := j.takeUpdates(maxUpdateBytes)
		if o == nil {
			return
		}
		send(o)
	}
}

// sendUpdateBatches splits updates into statements of about maxBatchBytes, because a statement
// needs several times its own size in memory.
func (r *resultWriter) sendUpdateBatches(ops []*operation, wait time.Duration) {
	first, size := 0, 0
	for i := range ops {
		size += logBytes(ops[i : i+1])
		if size >= maxBatchBytes || i == len(ops)-1 {
			r.sendBatch(ops[first:i+1], wait)
			first, size = i+1, 0
		}
	}
}

func logBytes(ops []*operation) (size int) {
	for _, o := range ops {
		for _, line := range o.lines {
			size += len(line)
		}
	}
	return size
}

// recoverUpdate bisects a rejected update to isolate the bad log line or cost.
func (r *resultWriter) recoverUpdate(o *operation, err error) {
	r.mu.Lock()
	o.job.updates.confirm(o) // it would fail the handler's transaction, too
	r.mu.Unlock()
	switch {
	case errtext.SQLState(err) == "JQ001": // lost lease, which the heartbeat or outcome will report
	case dbconn.Classify(err) == dbconn.Rejected &&
		(len(o.lines) > 1 || len(o.lines) == 1 && o.text != ""):
		half := max(len(o.lines)/2, 1)
		first := &operation{job: o.job, action: actionUpdate, lines: o.lines[:half],
			seq: o.seq - len(o.lines) + half}
		r.sendBatch([]*operation{first}, minLockTimeout)
		o.lines = o.lines[half:]
		r.sendBatch([]*operation{o}, minLockTimeout)
	case len(o.lines) > 0:
		o.job.log(r.log.Error, "could not store some log lines: "+errtext.Describe(err))
	default:
		o.job.log(r.log.Error, "could not store its cost: "+errtext.Describe(err))
	}
}
