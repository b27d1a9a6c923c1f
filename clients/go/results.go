package jobq

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"jobq/internal/dbconn"
	"jobq/internal/errtext"
)

const (
	maxLag               = time.Second // stop claiming if an operation has waited this long
	maxUnsentOperations  = 10000       // stop claiming if more operations than this are unsent
	maxTransientFailures = 5           // per operation; outcomes are retried without limit
)

// resultWriter runs the results loop, which uses one of the worker's two connections to write
// outcomes, steps and all other operations in batches.
type resultWriter struct {
	*workerConfig
	mu     *sync.Mutex
	wakeup *claimWakeup
	slots  *slotManager
	leases *leaseTracker

	// Only used by the loop.
	conn      *dbconn.Conn
	postponed *postponedOperations
	// When the jobs that we last released for lack of a handler become ready again.
	unhandledRetryAt time.Time

	// Protected by mu.
	workReady     *sync.Cond   // signaled when the loop has something to do
	pending       []*operation // operations to send in the next round
	updatesDue    []*jobRun    // jobs whose buffered updates are ready to flush
	queuedAt      time.Time    // when the oldest pending operation was added, or zero
	roundQueuedAt time.Time    // like queuedAt, but for the round in progress
	unsentCount   int          // operations that are pending, in flight or postponed
	draining      bool         // the loop returns once everything is sent

	waitToInterrupt claimID // the unsent interrupt request, or zero; protected by mu
}

// isBehind reports whether writes have fallen so far behind that the worker must stop claiming.
// This limits how many finished jobs would run again after a crash. The caller must hold mu.
func (r *resultWriter) isBehind(now time.Time) bool {
	oldest := cmp.Or(r.roundQueuedAt, r.queuedAt)
	return !oldest.IsZero() && now.Sub(oldest) > maxLag || r.unsentCount > maxUnsentOperations
}

// add queues an operation for the next round. The caller must hold mu.
func (r *resultWriter) add(o *operation) {
	if len(r.pending) == 0 {
		r.queuedAt = time.Now()
		r.workReady.Signal()
	}
	r.pending = append(r.pending, o)
	r.unsentCount += 1 + o.extraWeight
}

// drain makes the loop return once it has sent everything. It reports whether there may still be
// anything to write about a job.
func (r *resultWriter) drain() (hasWork bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.draining = true
	r.workReady.Signal()
	return r.unsentCount > 0 || !r.leases.isEmpty()
}

// run is the results loop. Operations that arrive during one round are sent in the next, so latency
// is low under light load, and batches grow under heavy load.
func (r *resultWriter) run() {
	defer r.conn.ShutDown()
	for released := false; ; {
		r.mu.Lock()
		if released && r.postponed.isEmpty() && len(r.pending) == 0 {
			r.mu.Unlock()
			return
		}
		r.unsentCount, r.roundQueuedAt = r.postponed.count(), time.Time{}
		for _, o := range r.pending {
			r.unsentCount += 1 + o.extraWeight
		}
		for _, q := range r.slots.queues {
			r.wakeup.capacityFreed(q)
		}
		r.collectUpdates()
		for len(r.pending) == 0 && r.waitToInterrupt == 0 && !r.postponed.hasDue() &&
			(!r.draining || released) {
			r.workReady.Wait()
			r.collectUpdates()
		}
		batch, mustInterrupt, mustRelease := r.pending, r.waitToInterrupt != 0, r.draining
		r.pending = nil
		lease, isDue := r.postponed.nextDue()
		r.roundQueuedAt, r.queuedAt = r.queuedAt, time.Time{}
		r.mu.Unlock()
		if mustInterrupt && !isCompact(batch) {
			r.sendInterrupt()
		}
		r.sendAll(batch, autoLockTimeout)
		if isDue {
			r.mu.Lock()
			r.roundQueuedAt = time.Time{} // postponed operations don't count as lag
			r.mu.Unlock()
			r.postponed.retry(lease, r.sendAll)
		} else if len(batch) == 0 && mustRelease {
			r.releaseRunning(r.leases.abandonRunning(), "1s")
			released = true
		}
	}
}

// sendAll groups a batch by action, and sends the groups in action order. lockTimeout may be
// autoLockTimeout.
func (r *resultWriter) sendAll(batch []*operation, lockTimeout time.Duration) {
	actions := [actionNone][]*operation{actionComplete: make([]*operation, 0, len(batch))}
	for _, o := range batch {
		actions[o.action] = append(actions[o.action], o)
	}
	for a := range actionNone {
		if merged := actions[actionUpdate : actionComplete+1]; a == actionUpdate &&
			lockTimeout == autoLockTimeout && r.sendTogether(merged) {
			clear(merged)
		}
		ops := actions[a]
		if len(ops) > 0 && ops[0].action == actionReleaseUnhandled {
			r.sendUnhandled(ops, lockTimeout)
		} else if len(ops) > 0 && ops[0].action == actionUpdate {
			r.sendUpdateBatches(ops, lockTimeout)
		} else if len(ops) > 0 {
			r.sendBatch(ops, lockTimeout)
		}
	}
}

// sendTogether tries to send the groups with merged actions as one transaction. It returns false if
// they have yet to be sent.
func (r *resultWriter) sendTogether(groups [][]*operation) bool {
	ops := slices.Concat(groups...)
	if len(ops) == 0 || ops[0].action == ops[len(ops)-1].action ||
		logBytes(ops) > maxBatchBytes || r.postponed.holdsAny(ops) {
		return false
	}
	toResend, err := r.sendStatement(ops, autoLockTimeout)
	if err != nil && dbconn.Classify(err) == dbconn.Locked {
		r.postponed.recordLockConflict()
	}
	if len(toResend) > 0 {
		r.sendBatch(toResend, autoLockTimeout)
	}
	return err == nil
}

// sendUnhandled releases jobs that have no handler. The delay grows by one millisecond per job, so
// that the worker does not spin claiming and releasing them.
func (r *resultWriter) sendUnhandled(ops []*operation, lockTimeout time.Duration) {
	delay := max(time.Until(r.unhandledRetryAt), 0) + time.Duration(len(ops))*time.Millisecond
	r.unhandledRetryAt = time.Now().Add(delay)
	for _, o := range ops {
		o.delay = formatInterval(delay)
	}
	r.sendBatch(ops, lockTimeout)
}

// releaseRunning releases jobs whose handlers are still running at shutdown, so that the server
// doesn't count the exit as a crash. Each job is delayed by its lease duration to keep the next run
// from overlapping with the old handler. If the statement fails, for example because a handler's
// transaction has locked its job, the jobs are released individually.
func (r *resultWriter) releaseRunning(jobs []*jobRun, lockTimeout string) {
	if len(jobs) == 0 {
		return
	}
	err := r.conn.Query(0, `SELECT set_config('lock_timeout', $4, true), (SELECT count(*)
		FROM unnest($1::bigint[], $2::bigint[], $3::text[]) x(j, t, d), jobq.release_many(ARRAY[j],
			ARRAY[t], d::interval, 'the worker shut down while the handler was still running'))`,
		[]dbconn.Param{
			dbconn.BigintArray(len(jobs), func(i int) int64 { return jobs[i].ID }),
			dbconn.BigintArray(len(jobs), func(i int) int64 { return jobs[i].Token }),
			dbconn.TextArray(len(jobs), func(i int) []byte {
				return []byte(formatInterval(jobs[i].leaseDuration))
			}),
			dbconn.Text(lockTimeout),
		}, nil)
	if errtext.SQLState(err) != "" && len(jobs) > 1 {
		for i := range jobs {
			r.releaseRunning(jobs[i:i+1], "1ms")
		}
	} else if err != nil {
		r.log.Error(fmt.Sprintf("could not release %d jobs, so they stay active until their "+
			"leases expire: %s", len(jobs), errtext.Describe(err)))
	}
}

// sendBatch sends operations that have the same action, until each is finished or postponed. It
// retries while the server is unavailable, and gives up only when the worker exits.
func (r *resultWriter) sendBatch(ops []*operation, lockTimeout time.Duration) {
	if a := ops[0].action; !r.postponed.isEmpty() &&
		a != actionProgress && a != actionCoolDown && a != actionHandOver {
		ops = r.postponed.filterPostponed(ops)
	}
	for len(ops) > 0 {
		toResend, err := r.sendStatement(ops, lockTimeout)
		if err != nil && err != dbconn.ErrStopped {
			r.recoverBatch(ops, err, lockTimeout)
		}
		ops = toResend
	}
}

// sendStatement executes operations and processes their responses, unless the server rejects the
// statement or the worker exits. It returns the operations to resend immediately.
func (r *resultWriter) sendStatement(
	ops []*operation, lockTimeout time.Duration,
) (toResend []*operation, err error) {
	var responses map[int]operationResponse
	err = r.retryWhileUnavailable(func() (err error) {
		responses, err = r.execute(ops, r.postponed.lockTimeout(lockTimeout))
		return err
	})
	if err != nil {
		return nil, err
	}
	r.leases.markFinishedBySQL(r.conn, responses, func(i int) *jobRun { return ops[i].job })
	return r.handleResponses(ops, responses), nil
}

// retryWhileUnavailable calls send until it succeeds or the server rejects it. It returns
// dbconn.ErrStopped if the worker exits first.
func (r *resultWriter) retryWhileUnavailable(send func() error) error {
	for {
		err := send()
		if err == nil || err == dbconn.ErrStopped || dbconn.Classify(err) != dbconn.Unavailable {
			return err
		}
		if errtext.SQLState(err) != "" { // other errors force a reconnect, with its own backoff
			if _ = r.conn.RecordFailure(err); !r.conn.WaitBackoff() {
				return dbconn.ErrStopped
			}
		}
	}
}

// recoverBatch bisects a failed batch to isolate the offending operation, which it then postpones,
// repairs or drops.
func (r *resultWriter) recoverBatch(ops []*operation, err error, lockTimeout time.Duration) {
	r.conn.RecordSuccess()
	class := dbconn.Classify(err)
	if class == dbconn.Locked {
		r.postponed.recordLockConflict()
		lockTimeout = minLockTimeout
	}
	switch o := ops[0]; {
	case len(ops) > 1:
		r.sendBatch(ops[:len(ops)/2], lockTimeout)
		r.sendBatch(ops[len(ops)/2:], lockTimeout)
	case o.shouldRetry(class):
		r.postponed.add(o)
	case o.action == actionUpdate:
		r.recoverUpdate(o, err)
	case o.action == actionComplete && o.value != nil:
		o.replaceResult(r.log, rejectedByServer(err))
		r.sendBatch(ops, lockTimeout)
	case strings.HasPrefix(errtext.SQLState(err), "22") && o.repair(err):
		r.sendBatch(ops, lockTimeout)
	default:
		r.mu.Lock()
		defer r.mu.Unlock()
		r.handleResponse(o, operationResponse{status: statusLost, err: err})
	}
}

func (o *operation) shouldRetry(class dbconn.ErrorClass) bool {
	if o.action == actionProgress {
		return false
	}
	if class != dbconn.Transient {
		return class == dbconn.Locked
	}
	o.transientFailures++
	return o.action.isOutcome() || o.transientFailures < maxTransientFailures
}

// repair modifies a rejected fail or release operation so that it can be resent. It first escapes
// non-ASCII characters, which the database encoding may not support. If there are none, it assumes
// that the delay is out of range, and fails the attempt without it. It returns false if there is
// nothing left to try.
func (o *operation) repair(rejection error) bool {
	ascii := &strings.Builder{}
	for _, c := range o.text {
		if c < 128 {
			ascii.WriteRune(c)
		} else {
			ascii.WriteString(strings.Trim(strconv.QuoteRuneToASCII(c), "'"))
		}
	}
	switch {
	case o.action != actionFail && o.action != actionRelease:
		return false
	case ascii.String() != o.text:
		o.text = errtext.Join(ascii.String())
	case o.delay != "":
		o.action, o.delay = actionFail, ""
		o.text = errtext.Join(errtext.Describe(rejection), o.text)
	default:
		return false
	}
	return true
}

// handleResponses processes a batch's responses, and returns the operations to resend immediately:
// completions whose oversized result was dropped, and those that follow them in the same group.
func (r *resultWriter) handleResponses(
	ops []*operation, responses map[int]operationResponse,
) (toResend []*operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, o := range ops {
		switch resp := responses[i]; {
		case resp.status == statusResultTooLarge:
			if o.replaceResult(r.log, tooLarge(o.value)); o.action == actionComplete {
				toResend = append(toResend, o)
			} else {
				r.add(o)
			}
		case resp.status == statusOutOfOrder && len(toResend) > 0:
			toResend = append(toResend, o)
		default:
			r.handleResponse(o, resp)
		}
	}
	return toResend
}

// handleResponse processes the response to one operation. The caller must hold mu.
func (r *resultWriter) handleResponse(o *operation, resp operationResponse) {
	if o.logFailure != nil && resp.status != statusFinishedBySQL {
		o.logFailure()
	}
	switch {
	case o.reply != nil:
		o.reply <- resp
		return
	case o.action == actionUpdate || o.action == actionProgress:
		o.job.updates.confirm(o)
		return
	case o.action == actionCoolDown:
		if resp.err != nil {
			o.job.log(r.log.Error, "could not start its cool-down: "+errtext.Describe(resp.err))
		}
		if o.text == "" {
			o.job.slots.pendingCoolDowns--
		}
		return
	case resp.err != nil:
		o.job.log(r.log.Error,
			"finished, but its outcome was not recorded: "+errtext.Describe(resp.err))
	case resp.status == statusLost && o.action == actionFail && o.job.outcome == RunTimeout:
		// The server has recorded the timeout itself.
	case o.action == actionRelease && o.job.outcome == RunReleased && !o.job.presumedLost:
		// We had already given up the lease, and the server may have released the job itself.
	case resp.status == statusLost || resp.status == statusOutOfOrder:
		r.leases.recordLoss(o.job)
	case resp.status == statusDead:
		o.job.log(r.log.Error, "failed permanently and is now dead")
	case resp.status == statusBlocked:
		o.job.log(r.log.Error, "failed permanently and is now dead; group "+o.job.GroupKey+
			" is blocked until you call jobq.unblock_group()")
	}
	r.leases.remove(o.job)
}

// replaceResult modifies a completion whose result the server has refused, so that it can be
// resent.
func (o *operation) replaceResult(log Logger, cause dropCause) {
	var err error
	if o.value, err = o.job.replaceResult(log, o.value, cause); err != nil {
		o.action, o.text, o.final = actionFail, errtext.Format(err), true
	}
}
