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

// action is a kind of operation. Each round sends the actions in this order. A handler can return
// without waiting for its step or wait, so these precede failures and releases. A wait follows the
// completions of earlier jobs in its group lease.
type action int

const (
	note action = iota // lines of the log, and the cost
	progress
	step
	checkpoint
	complete
	suspend
	await
	createQueue // for children
	fail
	coolDown
	release
	releaseUnknown // of a job for which the worker has no handler
	flush          // asks for nothing but the response that everything before it was sent
	nothing        // is never sent
)

// isOutcome reports whether the action records how an attempt has finished.
func (a action) isOutcome() bool {
	return a == complete || a == fail || a == release || a == releaseUnknown
}

// operation is one write for a job.
type operation struct {
	job    *Job
	action action
	text   string // an error or a reason, or the name of a step or signal, a cost, or a group key
	value  []byte // JSON, or nil
	delay  string // an interval, or ""
	queue  string // of children, or of a cool-down
	lines  [][]byte
	extra  int           // additional weight against maxUnsent
	seq    int           // the last line's number, so that the server can ignore duplicates
	final  bool          // fail: don't retry; flush: return postponed notes to the job
	reply  chan response // if a handler waits for the response
	warn   func()        // logs a failure, if that is still to do

	interruptions int
}

// response is the server's response to one operation or heartbeat.
type response struct {
	status string
	value  []byte
	err    error
}

// The statuses that the worker acts on.
const (
	statusLost           = "lost"
	statusOutOfOrder     = "out_of_order"
	statusResultTooLarge = "result_too_large"
	statusDead           = "dead"
	statusBlocked        = "blocked"
	statusDrain          = "drain"
	statusCancel         = "cancel"
	statusCancelled      = "cancelled"
	statusSuspended      = "suspended"
	statusTimeout        = "timeout"

	statusEndedBySQL = "ended by SQL" // set by findEndedBySQL, never by the server
)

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
	return fmt.Sprintf("unnest(%s) WITH ORDINALITY x(j, t, %s, n)", arrays,
		strings.Join(columns, ", "))
}

// column builds a statement parameter with one element per operation.
type column func(ops []*operation) arg

var (
	textColumn  = columnOf(func(o *operation) string { return o.text })
	valueColumn = columnOf(func(o *operation) string { return string(o.value) })
	linesColumn = columnOf((*operation).linesText)
	seqColumn   = columnOf(func(o *operation) string { return strconv.Itoa(o.seq) })
	queueColumn = columnOf(func(o *operation) string { return o.queue })
	delayColumn = columnOf(func(o *operation) string { return o.delay })
	retryColumn = columnOf(func(o *operation) string {
		if o.final {
			return "false"
		}
		return ""
	})
)

// columnOf returns a text[] column, in which "" becomes NULL.
func columnOf(value func(*operation) string) column {
	return func(ops []*operation) arg {
		return texts(len(ops), func(i int) []byte {
			if v := value(ops[i]); v != "" {
				return []byte(v)
			}
			return nil
		})
	}
}

// calls holds each action's statement, and its parameters after the job IDs and tokens. Each result
// row has the operation's position, a status, and for suspend and await a value. Completions use
// the format of readNotOK instead.
var calls = [...]struct {
	sql     string
	columns []column
}{
	note: {`SELECT n, ` + storeNotes + `
		FROM ` + batchOf("lines", "seq", "cost"),
		[]column{linesColumn, seqColumn, textColumn}},
	progress: {`SELECT n, jobq.progress(j, t, v::jsonb)::text, NULL
		FROM ` + batchOf("v"),
		[]column{valueColumn}},
	complete: {`SELECT jobq._complete_many($1, $2, $3, $4)`,
		[]column{resultsColumn}},
	fail: {`SELECT n, status, NULL
		FROM jobq.fail_many($1, $2, errors => $3, retry_ins => $4::text[]::interval[],
			retries => $5::text[]::boolean[]) WITH ORDINALITY r(j, status, n)
		WHERE status IN ('lost', 'out_of_order', 'dead', 'blocked')`,
		[]column{textColumn, delayColumn, retryColumn}},
	coolDown: {`SELECT n, jobq.cool_down(q, least(d::interval, '1 day'), coalesce(group_key, ''))::text, NULL
		FROM ` + batchOf("q", "d", "group_key"),
		[]column{queueColumn, delayColumn, textColumn}},
	release: {`SELECT positions[i], status, NULL
		FROM (SELECT why, d, array_agg(j) AS jobs, array_agg(t) AS tokens, array_agg(n) AS positions
			FROM ` + batchOf("why", "d") + `
			GROUP BY why, d ORDER BY min(n)) alike,
			jobq.release_many(jobs, tokens, coalesce(d, '0')::interval, why)
				WITH ORDINALITY r(job_id, status, i)
		WHERE status <> 'ok'`,
		[]column{textColumn, delayColumn}},
	releaseUnknown: {`SELECT n, status, NULL
		FROM jobq.release_many($1, $2, ($3::text[])[1]::interval, no_handler => true)
			WITH ORDINALITY r(j, status, n)
		WHERE status <> 'ok'`,
		[]column{delayColumn}},
	step: {`SELECT n, jobq.step(j, t, name, v::jsonb)::text, NULL
		FROM ` + batchOf("name", "v"),
		[]column{textColumn, valueColumn}},
	checkpoint: {`SELECT n, jobq.step(j, t, name, v::jsonb, 'replace')::text, NULL
		FROM ` + batchOf("name", "v"),
		[]column{textColumn, valueColumn}},
	suspend: {`SELECT n, status, payload::text
		FROM ` + batchOf("name", "d", "names") + `, ` + suspendJob,
		[]column{textColumn, delayColumn, valueColumn}},
	await: {`SELECT n, status, children
		FROM ` + batchOf("step", "jobs", "q") + `, ` + awaitChildren,
		[]column{textColumn, valueColumn, queueColumn}},
	createQueue: {`SELECT n, jobq.create_queue(q, on_conflict => 'keep')::text, NULL
		FROM ` + batchOf("q"),
		[]column{queueColumn}},
}

// execute sends operations with the same action in one statement.
func (r *results) execute(
	ops []*operation, wait time.Duration,
) (responses map[int]response, err error) {
	responses = map[int]response{}
	if ops[0].action == flush {
		return responses, nil
	}
	call := calls[ops[0].action]
	args := []arg{
		ids(len(ops), func(i int) int64 { return ops[i].job.ID }),
		ids(len(ops), func(i int) int64 { return ops[i].job.Token }),
	}
	for _, column := range call.columns {
		args = append(args, column(ops))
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
	err = r.conn.rows(30*time.Second, call.sql, args, func(row [][]byte) {
		if ops[0].action != complete {
			i := int(number(row[0])) - 1
			responses[i] = response{status: string(row[1]), value: bytes.Clone(row[2])}
		} else if row[0] != nil {
			readNotOK(row[0], responses)
		}
	})
	return responses, err
}

// readNotOK reads a JSON array with the number and the status of each job that was not completed.
func readNotOK(list []byte, responses map[int]response) {
	var pairs []json.RawMessage
	_ = json.Unmarshal(list, &pairs)
	for _, pair := range pairs {
		n, status := 0, ""
		_ = json.Unmarshal(pair, &[]any{&n, &status})
		responses[n-1] = response{status: status}
	}
}

// resultsColumn returns a JSON array with the result of each job, or NULL if no job has one.
func resultsColumn(ops []*operation) arg {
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
