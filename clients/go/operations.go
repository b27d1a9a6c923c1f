package jobq

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// The lock timeout for progress is short, because the handler's transaction may be finishing the
// job.
const progressWait = 100 * time.Millisecond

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

// isOutcome reports whether the action records how an attempt has finished.
func (a action) isOutcome() bool {
	return a == complete || a == fail || a == release || a == releaseUnknown
}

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

	interruptions int
}

// batchOf returns a FROM item with one row per operation, read from one array parameter per column.
// Its columns are the job ID j, the token t, the given text columns, and the position n.
//
// The sub-selects hide the arrays' lengths from the planner, which would otherwise keep replanning
// for small batches.
func batchOf(columns ...string) string {
	arrays := "(SELECT $1::bigint[]), (SELECT $2::bigint[])"
	for i := range columns {
		arrays += fmt.Sprintf(", (SELECT $%d::text[])", i+3)
	}
	return fmt.Sprintf("unnest(%s) WITH ORDINALITY x(j, t, %s, n)", arrays, strings.Join(columns, ", "))
}

// calls has the statement of each action, and what it gets beside the jobs and their tokens. Each
// row of an answer has the number of the job in the call, a status, and for suspend and await a
// value. Only a completion has another answer, which readNotOK reads.
var calls = [...]struct{ sql, args string }{
	note: {`SELECT n, ` + storeNotes + `
		FROM ` + batchOf("lines", "seq", "cost"), "lst"},
	progress: {`SELECT n, jobq.progress(j, t, v::jsonb)::text, NULL
		FROM ` + batchOf("v"), "v"},
	complete: {`SELECT jobq._complete_many($1, $2, $3, $4)`, "r"},
	fail: {`SELECT n, status, NULL
		FROM jobq.fail_many($1, $2, errors => $3, retry_ins => $4::text[]::interval[],
			retries => $5::text[]::boolean[]) WITH ORDINALITY r(j, status, n)
		WHERE status IN ('lost', 'out_of_order', 'dead', 'blocked')`, "tdf"},
	coolDown: {`SELECT n, jobq.cool_down(q, least(d::interval, '1 day'), coalesce(group_key, ''))::text, NULL
		FROM ` + batchOf("q", "d", "group_key"), "qdt"},
	release: {`SELECT positions[i], status, NULL
		FROM (SELECT why, d, array_agg(j) AS jobs, array_agg(t) AS tokens, array_agg(n) AS positions
			FROM ` + batchOf("why", "d") + `
			GROUP BY why, d ORDER BY min(n)) alike,
			jobq.release_many(jobs, tokens, coalesce(d, '0')::interval, why)
				WITH ORDINALITY r(job_id, status, i)
		WHERE status <> 'ok'`, "td"},
	releaseUnknown: {`SELECT n, status, NULL
		FROM jobq.release_many($1, $2, ($3::text[])[1]::interval, no_handler => true)
			WITH ORDINALITY r(j, status, n)
		WHERE status <> 'ok'`, "d"},
	step: {`SELECT n, jobq.step(j, t, name, v::jsonb)::text, NULL
		FROM ` + batchOf("name", "v"), "tv"},
	suspend: {`SELECT n, status, payload::text
		FROM ` + batchOf("name", "d", "names") + `, ` + suspendJob, "tdv"},
	await: {`SELECT n, status, children
		FROM ` + batchOf("step", "jobs", "q") + `, ` + awaitChildren, "tvq"},
	createQueue: {`SELECT n, jobq.create_queue(q, on_conflict => 'keep')::text, NULL
		FROM ` + batchOf("q"), "q"},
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
		}
	}
	if ops[0].action == progress {
		wait = min(wait, progressWait)
	}
	args = append(args, text(strconv.FormatInt(wait.Milliseconds(), 10)))
	if ops[0].action != complete {
		// The server evaluates the condition first.
		call.sql = fmt.Sprintf(`SELECT * FROM (%s) limited
			WHERE (SELECT set_config('lock_timeout', $%d, true)) <> ''`, call.sql, len(args))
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
