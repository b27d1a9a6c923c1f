package jobq

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// action is what the worker tells the server about a job, in the order in which one round sends it.
// A handler can end without waiting for the answer to its step or wait, so these come before a
// failure or a release. A wait comes after the completions of the earlier jobs of its group lease.
type action int

const (
	note action = iota // lines of the log, and the cost
	progress
	step
	complete
	suspend
	await
	createQueue // for children
	fail
	coolDown
	release
	releaseUnknown // of a job for which the worker has no handler
	flush          // asks for nothing but the answer that everything before it was sent
	nothing        // is never sent
)

// op is one thing to tell the server about a job.
type op struct {
	job    *Job
	action action
	text   string // an error or a reason, or the name of a step or signal, a cost, or a group key
	value  []byte // JSON, or nil
	delay  string // an interval, or ""
	queue  string // of children, or of a cool-down
	lines  [][]byte
	extra  int         // for how many further results it counts while it waits
	seq    int         // the number of the last line, so that the server ignores what it has got before
	final  bool        // fail: there is no further try; flush: the job gets its postponed notes back
	reply  chan answer // if a handler waits for the answer
	warn   func()      // logs a failure, if that is still to do
}

// send passes something to the goroutine that talks to the server. The caller has locked the
// worker.
func (w *Worker) send(o *op) {
	if len(w.out) == 0 {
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
		w.unsent = 0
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
		w.mu.Unlock()
		w.tellAll(out, firstTry)
		if len(due) > 0 {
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

// calls has the statement of each action, and what it gets beside the jobs and their tokens. Each
// row of an answer has the number of the job in the call, a status, and for suspend and await a value.
// Only a completion has another answer, which readNotOK reads.
var calls = [...]struct{ sql, args string }{
	note: {`SELECT n, ` + storeNotes + `
		FROM unnest($1::bigint[], $2::bigint[], $3::text[], $4::text[], $5::text[])
			WITH ORDINALITY x(j, t, lines, seq, cost, n)`, "lst"},
	// A transaction of the handler may have ended the job. Then progress is not worth waiting for.
	progress: {`SELECT n, set_config('lock_timeout', '100ms', true), jobq.progress(j, t, v::jsonb)::text
		FROM unnest($1::bigint[], $2::bigint[], $3::text[]) WITH ORDINALITY x(j, t, v, n)`, "v"},
	complete: {`SELECT jobq._complete_many($1, $2, $3, $4)`, "rw"},
	fail: {`SELECT n, status, NULL
		FROM jobq.fail_many($1, $2, errors => $3, retry_ins => $4::text[]::interval[],
			retries => $5::text[]::boolean[]) WITH ORDINALITY r(j, status, n)
		WHERE status IN ('lost', 'out_of_order', 'dead', 'blocked')`, "tdf"},
	coolDown: {`SELECT n, jobq.cool_down(q, least(d::interval, '1 day'), coalesce(group_key, ''))::text, NULL
		FROM unnest($1::bigint[], $2::bigint[], $3::text[], $4::text[], $5::text[])
			WITH ORDINALITY x(j, t, q, d, group_key, n)`, "qdt"},
	release: {`SELECT n, status, NULL
		FROM unnest($1::bigint[], $2::bigint[], $3::text[], $4::text[])
			WITH ORDINALITY x(j, t, why, d, n),
		LATERAL jobq.release_many(ARRAY[j], ARRAY[t], coalesce(d, '0')::interval, why, false)
		WHERE status <> 'ok'`, "td"},
	releaseUnknown: {`SELECT n, status, NULL
		FROM jobq.release_many($1, $2, ($3::text[])[1]::interval, no_handler => true)
			WITH ORDINALITY r(j, status, n)
		WHERE status <> 'ok'`, "d"},
	step: {`SELECT n, jobq.step(j, t, name, v::jsonb)::text, NULL
		FROM unnest($1::bigint[], $2::bigint[], $3::text[], $4::text[])
			WITH ORDINALITY x(j, t, name, v, n)`, "tv"},
	suspend: {`SELECT n, status, payload::text
		FROM unnest($1::bigint[], $2::bigint[], $3::text[], $4::text[], $5::text[])
			WITH ORDINALITY x(j, t, name, d, names, n), ` + suspendJob, "tdv"},
	await: {`SELECT n, status, children
		FROM unnest($1::bigint[], $2::bigint[], $3::text[], $4::text[], $5::text[])
			WITH ORDINALITY x(j, t, step, jobs, q, n), ` + awaitChildren, "tvq"},
	createQueue: {`SELECT n, jobq.create_queue(q, on_conflict => 'keep')::text, NULL
		FROM unnest($1::bigint[], $2::bigint[], $3::text[]) WITH ORDINALITY x(j, t, q, n)`, "q"},
}

// ask sends ops of one action in one call.
func (w *Worker) ask(ops []*op, wait time.Duration) (answers map[int]answer, err error) {
	answers = map[int]answer{}
	if ops[0].action == flush {
		return answers, nil
	}
	column := func(value func(o *op) string) arg {
		return texts(len(ops), func(i int) []byte {
			if v := value(ops[i]); v != "" {
				return []byte(v)
			}
			return nil
		})
	}
	call := calls[ops[0].action]
	args := []arg{
		ids(len(ops), func(i int) int64 { return ops[i].job.ID }),
		ids(len(ops), func(i int) int64 { return ops[i].job.Token }),
	}
	for _, a := range call.args {
		switch a {
		case 't':
			args = append(args, column(func(o *op) string { return o.text }))
		case 'v':
			args = append(args, column(func(o *op) string { return string(o.value) }))
		case 'l':
			args = append(args, column((*op).linesText))
		case 's':
			args = append(args, column(func(o *op) string { return strconv.Itoa(o.seq) }))
		case 'q':
			args = append(args, column(func(o *op) string { return o.queue }))
		case 'd':
			args = append(args, column(func(o *op) string { return o.delay }))
		case 'f':
			args = append(args, column(func(o *op) string { return map[bool]string{true: "false"}[o.final] }))
		case 'r':
			args = append(args, results(ops))
		case 'w':
			args = append(args, arg{value: strconv.AppendInt(nil, wait.Milliseconds(), 10)})
		}
	}
	if a := ops[0].action; a != progress && a != complete {
		call.sql = limited(call.sql, wait)
	}
	err = w.results.rows(30*time.Second, call.sql, args, func(row [][]byte) {
		if ops[0].action != complete {
			answers[int(number(row[0]))-1] = answer{status: string(row[1]), value: bytes.Clone(row[2])}
		} else if row[0] != nil {
			readNotOK(row[0], answers)
		}
	})
	return answers, err
}

// readNotOK reads a JSON array with the number and the status of each job that was not completed.
func readNotOK(list []byte, answers map[int]answer) {
	var pairs []json.RawMessage
	_ = json.Unmarshal(list, &pairs)
	for _, pair := range pairs {
		n, status := 0, ""
		_ = json.Unmarshal(pair, &[]any{&n, &status})
		answers[n-1] = answer{status: status}
	}
}

// results makes a JSON array with the result of each job, or NULL if no job has one.
func results(ops []*op) arg {
	var list []byte
	for i, o := range ops {
		if o.value != nil && list == nil {
			list = []byte("[" + strings.Repeat("null,", i))
		}
		if list != nil {
			list = append(append(list, either(o.value, []byte("null"))...), ',')
		}
	}
	if list != nil {
		list[len(list)-1] = ']'
	}
	return arg{value: list}
}

func either(a, b []byte) []byte {
	if a != nil {
		return a
	}
	return b
}

// tell sends ops of one action until the server has answered. If it refuses them because of what
// one of them contains, it gets them in halves, until that one is alone. One that is locked
// is postponed.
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
		state := sqlState(err)
		locked := state == "55P03"
		if locked {
			w.lockedAt = time.Now()
		}
		switch {
		case err == nil:
			w.results.findEndedBySQL(answers, func(i int) *Job { return ops[i].job })
			ops = w.toldAll(ops, answers)
		case state == "" || !locked && strings.Contains("08 25 40 53 55 57 58", state[:2]) ||
			strings.Contains(err.Error(), ": PL/Proxy function"):
			// The connection or the server has a problem, not the data. Or a router does not reach
			// a shard.
			if state != "" {
				_ = w.results.failed(err)
			}
			if err == errStopped || state != "" && !w.results.rest() {
				return
			}
		case len(ops) > 1:
			if locked {
				wait = noWait
			}
			w.tell(ops[:len(ops)/2], wait)
			w.tell(ops[len(ops)/2:], wait)
			return
		case locked && ops[0].action != progress:
			w.results.works()
			w.postpone(ops[0])
			return
		case ops[0].action == note:
			w.results.works()
			w.noteRefused(ops[0], err)
			return
		case ops[0].action == complete && ops[0].value != nil:
			ops[0].job.log(w.log.Error, "is completed without its result: "+reasonOf(err))
			ops[0].value = nil
		case state[:2] == "22" && ops[0].repair(err):
		default:
			w.results.works()
			w.mu.Lock()
			w.told(ops[0], answer{status: "lost", err: err})
			w.mu.Unlock()
			return
		}
	}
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

// toldAll takes the answers to one call. It returns the ops to send again at once: those whose results
// were too large, and the later jobs of their groups.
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
		o.job.log(w.log.Error, "has ended, but the server refuses to store that: "+reasonOf(a.err))
	case a.status == "lost" && o.action == fail && o.job.reason == "timeout":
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
