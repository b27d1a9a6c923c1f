package jobq

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
)

const (
	maxLag           = time.Second // claims stop while an operation has been waiting longer than this
	maxUnsent        = 10000       // and above this many operations, including postponed ones
	maxInterruptions = 5           // per operation; outcomes are retried without limit
)

// isBehind reports whether the worker must stop claiming. Every unrecorded job would run again
// after a crash. The caller has locked the worker.
func (w *Worker) isBehind(now time.Time) bool {
	oldest := cmp.Or(w.roundQueuedAt, w.queuedAt)
	return !oldest.IsZero() && now.Sub(oldest) > maxLag || w.unsent > maxUnsent
}

// send passes something to the goroutine that talks to the server. The caller has locked the
// worker.
func (w *Worker) send(o *op) {
	if len(w.out) == 0 {
		w.queuedAt = time.Now()
		w.news.Signal()
	}
	w.out = append(w.out, o)
	w.unsent += 1 + o.extra
}

// sendResults tells the server what there is to tell. What comes while one call is under way goes
// with the next: so it is sent at once if there is little, and many at a time if there is much.
func (w *Worker) sendResults() {
	defer w.results.close()
	for released := false; ; {
		w.mu.Lock()
		if released && len(w.postponed)+len(w.out) == 0 {
			w.mu.Unlock()
			return
		}
		w.unsent, w.roundQueuedAt = 0, time.Time{}
		for _, t := range w.postponed {
			w.unsent += len(t.ops)
		}
		for _, o := range w.out {
			w.unsent += 1 + o.extra
		}
		for _, q := range w.queues {
			w.capacityFreed(q)
		}
		for w.collectNotes(); len(w.out)+len(w.due) == 0 && (!w.last || released); w.collectNotes() {
			w.news.Wait()
		}
		out, due := w.out, w.due[:min(len(w.due), 1)]
		w.out, w.due = nil, w.due[len(due):]
		w.roundQueuedAt, w.queuedAt = w.queuedAt, time.Time{}
		w.mu.Unlock()
		w.tellAll(out, firstTry)
		if len(due) > 0 {
			w.mu.Lock()
			w.roundQueuedAt = time.Time{} // postponed operations don't count as lag
			w.mu.Unlock()
			w.resend(due[0])
		} else if len(out) == 0 {
			w.releaseRunning(w.giveUpRunning(), "1s")
			released = true
		}
	}
}

// tellAll sends ops in the order of their actions. wait is the lock timeout, or firstTry.
func (w *Worker) tellAll(out []*op, wait time.Duration) {
	actions := [nothing][]*op{complete: make([]*op, 0, len(out))}
	for _, o := range out {
		actions[o.action] = append(actions[o.action], o)
	}
	for _, ops := range actions {
		if len(ops) > 0 && ops[0].action == releaseUnknown {
			w.tellUnknown(ops, wait)
		} else if len(ops) > 0 && ops[0].action == note {
			w.tellNotes(ops, wait)
		} else if len(ops) > 0 {
			w.tell(ops, wait)
		}
	}
}

// tellUnknown releases jobs without a handler. They get a millisecond each to come back, lest they
// occupy the worker.
func (w *Worker) tellUnknown(ops []*op, wait time.Duration) {
	delay := max(time.Until(w.unknownDue), 0) + time.Duration(len(ops))*time.Millisecond
	w.unknownDue = time.Now().Add(delay)
	for _, o := range ops {
		o.delay = interval(delay)
	}
	w.tell(ops, wait)
}

// giveUpRunning returns the jobs whose handlers have not stopped when the worker ends. What these
// still do does not count any more.
func (w *Worker) giveUpRunning() (jobs []*Job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for job := w.claimed.next; job != &w.claimed; job = job.next {
		if job.begun && !job.ended && !job.lost {
			job.lost = true
			jobs = append(jobs, job)
			job.log(w.log.Error, fmt.Sprintf("does not stop; it runs again in %.0f s", job.lease.Seconds()))
		}
	}
	return jobs
}

// releaseRunning releases jobs whose handlers do not stop, so that the end of the worker is no
// crash. Each waits for the length of its lease, so that it does not start beside its old run. If
// the transaction of a handler has locked its job, the others are released one by one.
func (w *Worker) releaseRunning(jobs []*Job, lockTimeout string) {
	if len(jobs) == 0 {
		return
	}
	err := w.results.rows(5*time.Second, `SELECT set_config('lock_timeout', $4, true), (SELECT count(*)
		FROM unnest($1::bigint[], $2::bigint[], $3::text[]) x(j, t, d), jobq.release_many(ARRAY[j],
			ARRAY[t], d::interval, 'the worker has stopped, but the handler has not'))`,
		[]arg{
			ids(len(jobs), func(i int) int64 { return jobs[i].ID }),
			ids(len(jobs), func(i int) int64 { return jobs[i].Token }),
			texts(len(jobs), func(i int) []byte { return []byte(interval(jobs[i].lease)) }),
			{value: []byte(lockTimeout)},
		}, nil)
	if sqlState(err) != "" && len(jobs) > 1 {
		for i := range jobs {
			w.releaseRunning(jobs[i:i+1], "1ms")
		}
	} else if err != nil {
		w.log.Error(fmt.Sprintf("%d jobs are left to their leases: %s", len(jobs), reasonOf(err)))
	}
}

// tell sends operations that have the same action, until each is finished or postponed. It retries
// while the server is unavailable, and gives up only when the worker exits.
func (w *Worker) tell(ops []*op, wait time.Duration) {
	for _, o := range ops {
		if o.action == flush && o.final {
			w.handOver(o.job)
		}
	}
	if a := ops[0].action; len(w.postponed) > 0 && a != progress && a != coolDown {
		ops = w.withoutPostponed(ops)
	}
	for len(ops) > 0 {
		answers, err := w.ask(ops, w.lockTimeout(wait))
		switch {
		case err == nil:
			w.results.findEndedBySQL(answers, func(i int) *Job { return ops[i].job })
			ops = w.toldAll(ops, answers)
		case err == errStopped:
			return
		case faultOf(err) != faultUnavailable:
			w.recoverBatch(ops, err, wait)
			return
		case sqlState(err) != "": // after any other error, reconnecting includes the backoff
			if _ = w.results.failed(err); !w.results.rest() {
				return
			}
		}
	}
}

// recoverBatch bisects a failed batch. The operation at fault is then postponed, repaired or given
// up.
func (w *Worker) recoverBatch(ops []*op, err error, wait time.Duration) {
	w.results.works()
	fault := faultOf(err)
	if fault == faultLocked {
		w.lockedAt, wait = time.Now(), noWait
	}
	switch o := ops[0]; {
	case len(ops) > 1:
		w.tell(ops[:len(ops)/2], wait)
		w.tell(ops[len(ops)/2:], wait)
	case o.shouldRetry(fault):
		w.postpone(o)
	case o.action == note:
		w.noteRefused(o, err)
	case o.action == complete && o.value != nil:
		o.job.log(w.log.Error, "is completed without its result: "+reasonOf(err))
		o.value = nil
		w.tell(ops, wait)
	case strings.HasPrefix(sqlState(err), "22") && o.repair(err):
		w.tell(ops, wait)
	default:
		w.mu.Lock()
		defer w.mu.Unlock()
		w.told(o, answer{status: "lost", err: err})
	}
}

func (o *op) shouldRetry(f fault) bool {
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
func (o *op) repair(refusal error) bool {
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
		o.action, o.text, o.delay = fail, fit(reasonOf(refusal), o.text), ""
	default:
		return false
	}
	return true
}

// toldAll takes the answers to one call. It returns the ops to send again at once: those whose
// results were too large, and the later jobs of their groups.
func (w *Worker) toldAll(ops []*op, answers map[int]answer) (again []*op) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, o := range ops {
		switch a := answers[i]; {
		case a.status == "result_too_large":
			o.job.log(w.log.Error, "is completed without its result: it is larger than max_payload_bytes")
			o.value = nil
			again = append(again, o)
		case a.status == "out_of_order" && len(again) > 0:
			again = append(again, o)
		default:
			w.told(o, a)
		}
	}
	return again
}

// told takes the answer of the server to one op. The caller has locked the worker.
func (w *Worker) told(o *op, a answer) {
	if o.warn != nil && a.status != endedBySQL {
		o.warn()
	}
	switch {
	case o.reply != nil:
		o.reply <- a
		return
	case o.action <= progress:
		return
	case o.action == coolDown:
		if a.err != nil {
			o.job.log(w.log.Error, "could not begin its cool-down: "+reasonOf(a.err))
		}
		if o.text == "" {
			o.job.q.cooling--
		}
		return
	case a.err != nil:
		o.job.log(w.log.Error, "finished, but its outcome was not recorded: "+reasonOf(a.err))
	case a.status == "lost" && o.action == fail && o.job.reason == AbortTimeout:
		// The server has recorded the timeout itself.
	case a.status == "lost" || a.status == "out_of_order":
		w.health.Lost++
		o.job.log(w.log.Warn, "has lost its lease, so its end does not count")
	case a.status == "dead":
		o.job.log(w.log.Error, "has become a dead letter")
	case a.status == "blocked":
		o.job.log(w.log.Error, "has become a dead letter, and group "+o.job.GroupKey+" waits")
	}
	w.forget(o.job)
}
