package jobq

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	maxLag           = time.Second // claims stop while an operation has been waiting longer than this
	maxUnsent        = 10000       // and above this many operations, including postponed ones
	maxInterruptions = 5           // per operation; outcomes are retried without limit
)

// results runs the worker's second connection, which writes outcomes, steps and all other
// operations in batches.
type results struct {
	*settings
	mu     *sync.Mutex
	wakeup *wakeup
	slots  *slots
	leases *leases

	// Only used by the loop.
	conn       *connection
	postponed  *postponed
	unknownDue time.Time // when the last job released for lack of a handler is due again

	// Protected by mu.
	work          *sync.Cond   // signaled when the loop has something to do
	pending       []*operation // for the next round
	notesDue      []*Job       // jobs whose buffered notes are due
	queuedAt      time.Time    // when the oldest pending operation was added, or zero
	roundQueuedAt time.Time    // the same for the round in progress
	unsent        int          // operations that are pending, in flight or postponed
	draining      bool         // the loop returns once everything is sent
}

// isBehind reports whether the worker must stop claiming. Every unrecorded job would run again
// after a crash. The caller holds mu.
func (r *results) isBehind(now time.Time) bool {
	oldest := cmp.Or(r.roundQueuedAt, r.queuedAt)
	return !oldest.IsZero() && now.Sub(oldest) > maxLag || r.unsent > maxUnsent
}

// add queues an operation for the next round. The caller holds mu.
func (r *results) add(o *operation) {
	if len(r.pending) == 0 {
		r.queuedAt = time.Now()
		r.work.Signal()
	}
	r.pending = append(r.pending, o)
	r.unsent += 1 + o.extra
}

// drain makes the loop return once it has sent everything.
func (r *results) drain() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.draining = true
	r.work.Signal()
}

// run is the results loop. Operations that arrive during one round are sent in the next, so latency
// is low under light load, and batches grow under heavy load.
func (r *results) run() {
	defer r.conn.close()
	for released := false; ; {
		r.mu.Lock()
		if released && r.postponed.isEmpty() && len(r.pending) == 0 {
			r.mu.Unlock()
			return
		}
		r.unsent, r.roundQueuedAt = r.postponed.count(), time.Time{}
		for _, o := range r.pending {
			r.unsent += 1 + o.extra
		}
		for _, q := range r.slots.queues {
			r.wakeup.capacityFreed(q)
		}
		r.collectNotes()
		for len(r.pending) == 0 && !r.postponed.hasDue() && (!r.draining || released) {
			r.work.Wait()
			r.collectNotes()
		}
		out := r.pending
		r.pending = nil
		lease, isDue := r.postponed.nextDue()
		r.roundQueuedAt, r.queuedAt = r.queuedAt, time.Time{}
		r.mu.Unlock()
		r.sendAll(out, firstTry)
		if isDue {
			r.mu.Lock()
			r.roundQueuedAt = time.Time{} // postponed operations don't count as lag
			r.mu.Unlock()
			r.postponed.retry(lease, r.sendAll)
		} else if len(out) == 0 {
			r.releaseRunning(r.leases.abandonRunning(), "1s")
			released = true
		}
	}
}

// sendAll sends ops in the order of their actions. wait is the lock timeout, or firstTry.
func (r *results) sendAll(out []*operation, wait time.Duration) {
	actions := [nothing][]*operation{complete: make([]*operation, 0, len(out))}
	for _, o := range out {
		actions[o.action] = append(actions[o.action], o)
	}
	for _, ops := range actions {
		if len(ops) > 0 && ops[0].action == releaseUnknown {
			r.sendUnknown(ops, wait)
		} else if len(ops) > 0 && ops[0].action == note {
			r.sendNoteBatches(ops, wait)
		} else if len(ops) > 0 {
			r.sendBatch(ops, wait)
		}
	}
}

// sendUnknown releases jobs that have no handler. It delays them by a millisecond each, so that
// they cannot keep the worker busy.
func (r *results) sendUnknown(ops []*operation, wait time.Duration) {
	delay := max(time.Until(r.unknownDue), 0) + time.Duration(len(ops))*time.Millisecond
	r.unknownDue = time.Now().Add(delay)
	for _, o := range ops {
		o.delay = interval(delay)
	}
	r.sendBatch(ops, wait)
}

// releaseRunning releases jobs whose handlers do not stop, so that the end of the worker is no
// crash. Each waits for the length of its lease, so that it does not start beside its old run. If
// the transaction of a handler has locked its job, the others are released one by one.
func (r *results) releaseRunning(jobs []*Job, lockTimeout string) {
	if len(jobs) == 0 {
		return
	}
	err := r.conn.rows(5*time.Second, `SELECT set_config('lock_timeout', $4, true), (SELECT count(*)
		FROM unnest($1::bigint[], $2::bigint[], $3::text[]) x(j, t, d), jobq.release_many(ARRAY[j],
			ARRAY[t], d::interval, 'the worker shut down while the handler was still running'))`,
		[]arg{
			ids(len(jobs), func(i int) int64 { return jobs[i].ID }),
			ids(len(jobs), func(i int) int64 { return jobs[i].Token }),
			texts(len(jobs), func(i int) []byte { return []byte(interval(jobs[i].lease)) }),
			{value: []byte(lockTimeout)},
		}, nil)
	if sqlState(err) != "" && len(jobs) > 1 {
		for i := range jobs {
			r.releaseRunning(jobs[i:i+1], "1ms")
		}
	} else if err != nil {
		r.log.Error(fmt.Sprintf("could not release %d jobs, so they stay active until their "+
			"leases expire: %s", len(jobs), reasonOf(err)))
	}
}

// sendBatch sends operations that have the same action, until each is finished or postponed. It
// retries while the server is unavailable, and gives up only when the worker exits.
func (r *results) sendBatch(ops []*operation, wait time.Duration) {
	for _, o := range ops {
		if o.action == flush && o.final {
			r.postponed.returnNotes(o.job)
		}
	}
	if a := ops[0].action; !r.postponed.isEmpty() && a != progress && a != coolDown {
		ops = r.postponed.filter(ops)
	}
	for len(ops) > 0 {
		responses, err := r.execute(ops, r.postponed.lockTimeout(wait))
		switch {
		case err == nil:
			r.leases.findEndedBySQL(r.conn, responses, func(i int) *Job { return ops[i].job })
			ops = r.handleResponses(ops, responses)
		case err == errStopped:
			return
		case faultOf(err) != faultUnavailable:
			r.recoverBatch(ops, err, wait)
			return
		case sqlState(err) != "": // after any other error, reconnecting includes the backoff
			if _ = r.conn.failed(err); !r.conn.waitBackoff() {
				return
			}
		}
	}
}

// recoverBatch bisects a failed batch. The operation at fault is then postponed, repaired or given
// up.
func (r *results) recoverBatch(ops []*operation, err error, wait time.Duration) {
	r.conn.succeeded()
	fault := faultOf(err)
	if fault == faultLocked {
		r.postponed.recordLock()
		wait = noWait
	}
	switch o := ops[0]; {
	case len(ops) > 1:
		r.sendBatch(ops[:len(ops)/2], wait)
		r.sendBatch(ops[len(ops)/2:], wait)
	case o.shouldRetry(fault):
		r.postponed.add(o)
	case o.action == note:
		r.recoverNote(o, err)
	case o.action == complete && o.value != nil:
		o.job.log(r.log.Error, "completed, but its result could not be stored: "+reasonOf(err))
		o.value = nil
		r.sendBatch(ops, wait)
	case strings.HasPrefix(sqlState(err), "22") && o.repair(err):
		r.sendBatch(ops, wait)
	default:
		r.mu.Lock()
		defer r.mu.Unlock()
		r.handleResponse(o, response{status: statusLost, err: err})
	}
}

func (o *operation) shouldRetry(f fault) bool {
	if o.action == progress {
		return false
	}
	if f != faultInterrupted {
		return f == faultLocked
	}
	o.interruptions++
	return o.action.isOutcome() || o.interruptions < maxInterruptions
}

// repair takes from a failure or a release what the server may have objected to: characters that
// the encoding of the database lacks, or else a delay that is out of range. It returns false if
// there is nothing left to take.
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
	case o.action != fail && o.action != release:
		return false
	case ascii.String() != o.text:
		o.text = fit(ascii.String())
	case o.delay != "":
		o.action, o.text, o.delay = fail, fit(reasonOf(rejection), o.text), ""
	default:
		return false
	}
	return true
}

// handleResponses processes a batch's responses. It returns the operations to resend immediately:
// those whose results were too large, and the later jobs of their groups.
func (r *results) handleResponses(
	ops []*operation, responses map[int]response,
) (again []*operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, o := range ops {
		switch resp := responses[i]; {
		case resp.status == statusResultTooLarge:
			o.job.log(r.log.Error,
				"completed, but its result could not be stored: it is larger than the queue's "+
					"max_payload_bytes")
			o.value = nil
			again = append(again, o)
		case resp.status == statusOutOfOrder && len(again) > 0:
			again = append(again, o)
		default:
			r.handleResponse(o, resp)
		}
	}
	return again
}

// handleResponse processes the response to one operation. The caller holds mu.
func (r *results) handleResponse(o *operation, resp response) {
	if o.warn != nil && resp.status != statusEndedBySQL {
		o.warn()
	}
	switch {
	case o.reply != nil:
		o.reply <- resp
		return
	case o.action <= progress:
		return
	case o.action == coolDown:
		if resp.err != nil {
			o.job.log(r.log.Error, "could not start its cool-down: "+reasonOf(resp.err))
		}
		if o.text == "" {
			o.job.q.cooling--
		}
		return
	case resp.err != nil:
		o.job.log(r.log.Error, "finished, but its outcome was not recorded: "+reasonOf(resp.err))
	case resp.status == statusLost && o.action == fail && o.job.reason == AbortTimeout:
		// The server has recorded the timeout itself.
	case resp.status == statusLost || resp.status == statusOutOfOrder:
		r.leases.recordLoss(o.job)
	case resp.status == statusDead:
		o.job.log(r.log.Error, "failed permanently and is now dead")
	case resp.status == statusBlocked:
		o.job.log(r.log.Error, "failed permanently and is now dead; group "+o.job.GroupKey+
			" is blocked until you call UnblockGroup")
	}
	r.leases.remove(o.job)
}
