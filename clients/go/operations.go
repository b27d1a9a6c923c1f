package jobq

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"jobq/internal/dbconn"
	"jobq/internal/pgjson"
)

// progressLockTimeout is short because the handler's transaction may have locked the job in order
// to finish it.
const progressLockTimeout = 100 * time.Millisecond

// action is the type of an operation. Within a round, actions are sent in the order listed here.
// Steps and waits come before failures and releases, because a handler can return while one is
// still pending. Waits come after completions, because earlier jobs in a group lease must complete
// first.
type action int

const (
	actionProgress action = iota
	actionStartStep
	actionSpawn
	actionFinishedWaits
	actionDiscardedChild
	actionUpdate // log lines and cost
	actionStep
	actionCheckpoint
	actionComplete
	actionSuspend
	actionAwait
	actionContinue
	actionCreateQueue // creates a missing queue for child jobs
	actionFail
	actionCoolDown
	actionRelease
	actionReleaseUnhandled // releases a job that this worker has no handler for, or cannot read
	actionFlush            // a barrier that replies once all earlier operations have been sent
	actionHandOver         // like actionFlush, but does not wait for postponed operations
	actionNone             // never sent
)

// isMerged reports whether the action is one of those that can share a transaction.
func (a action) isMerged() bool { return a >= actionUpdate && a <= actionComplete }

// isOutcome reports whether the action records the outcome of an attempt.
func (a action) isOutcome() bool {
	return a == actionComplete || a == actionFail ||
		a == actionRelease || a == actionReleaseUnhandled
}

// isWait reports whether the action may release the lease while the handler is running.
func (a action) isWait() bool {
	return a == actionSuspend || a == actionAwait || a == actionContinue
}

// operation is a pending database write for one job.
type operation struct {
	job    *jobRun
	action action
	// Depending on the action, text is an error, reason, step or wait name, cost, group key, list
	// of IDs or JSON headers.
	text        string
	value       []byte // JSON argument, or nil if there is none
	delay       string // SQL interval, or "" if there is none
	queue       string // target queue for child jobs or a cool-down
	lines       [][]byte
	extraWeight int                    // extra weight when counted toward maxUnsentOperations
	seq         int                    // number of the last log line or of a step's start
	final       bool                   // for actionFail: the job must not be retried
	handedOver  bool                   // the transaction writes it too; protected by mu
	reply       chan operationResponse // nil unless a handler is waiting for the response
	logFailure  func()                 // if set, logs the failure once the server responds

	noTransaction     bool // for actionRelease: the job could not get its transaction
	transientFailures int
}

// operationResponse is the server's response to one operation or heartbeat.
type operationResponse struct {
	status string
	value  []byte
	err    error
}

// The other statuses that the worker acts on.
const (
	statusLost           = "lost"
	statusOutOfOrder     = "out_of_order"
	statusResultTooLarge = "result_too_large"
	statusDead           = "dead"
	statusBlocked        = "blocked"
	statusDrain          = "drain"
	statusCancel         = "cancel"

	statusFinishedBySQL = "ended by SQL" // set by markFinishedBySQL, never by the server
)

// unnestSQL returns a FROM item with one row per operation, read from one array parameter per
// column. Its columns are the job ID j, the token t, the given text columns, and the position n.
//
// The sub-selects hide the arrays' lengths from the planner, which would otherwise keep replanning
// for small batches.
func unnestSQL(columns ...string) string {
	arrays := "(SELECT $1::bigint[]), (SELECT $2::bigint[])"
	for i := range columns {
		arrays += fmt.Sprintf(", (SELECT $%d::text[])", i+3)
	}
	return fmt.Sprintf("unnest(%s) WITH ORDINALITY x(j, t, %s, n)", arrays,
		strings.Join(columns, ", "))
}

// columnEncoder builds a statement parameter with one element per operation.
type columnEncoder func(ops []*operation) dbconn.Param

var (
	textColumn  = newColumnEncoder(func(o *operation) string { return o.text })
	valueColumn = newColumnEncoder(func(o *operation) string { return string(o.value) })
	linesColumn = newColumnEncoder((*operation).linesJSON)
	seqColumn   = newColumnEncoder(func(o *operation) string { return strconv.Itoa(o.seq) })
	queueColumn = newColumnEncoder(func(o *operation) string { return o.queue })
	delayColumn = newColumnEncoder(func(o *operation) string { return o.delay })
	retryColumn = newColumnEncoder(func(o *operation) string {
		if o.final {
			return "false"
		}
		return ""
	})
	noTransactionColumn = newColumnEncoder(func(o *operation) string {
		return strconv.FormatBool(o.noTransaction)
	})
)

// newColumnEncoder returns an encoder for a text[] parameter. Empty strings are sent as NULL.
func newColumnEncoder(value func(*operation) string) columnEncoder {
	return func(ops []*operation) dbconn.Param {
		return dbconn.TextArray(len(ops), func(i int) []byte {
			if v := value(ops[i]); v != "" {
				return []byte(v)
			}
			return nil
		})
	}
}

// actionStatements holds the SQL for each action, and encoders for the parameters that follow the
// job IDs and tokens. Each result row contains the operation's position, a status, and a value (for
// waits only). Completions are sent by executeCompact instead.
var actionStatements = [...]struct {
	sql     string
	columns []columnEncoder
}{
	actionUpdate: {`SELECT n, ` + storeUpdatesSQL + `
		FROM ` + unnestSQL("lines", "seq", "cost"),
		[]columnEncoder{linesColumn, seqColumn, textColumn}},
	actionProgress: {`SELECT n, jobq.progress(j, t, v::jsonb)::text, NULL
		FROM ` + unnestSQL("v"),
		[]columnEncoder{valueColumn}},
	actionFail: {`SELECT n, status, NULL
		FROM jobq.fail_many($1, $2, errors => $3, retry_ins => $4::text[]::interval[],
			retries => $5::text[]::boolean[]) WITH ORDINALITY r(j, status, n)
		WHERE status IN ('lost', 'out_of_order', 'dead', 'blocked')`,
		[]columnEncoder{textColumn, delayColumn, retryColumn}},
	actionCoolDown: {`SELECT n, jobq.cool_down(q, least(d::interval, '1 day'), coalesce(group_key, ''))::text, NULL
		FROM ` + unnestSQL("q", "d", "group_key"),
		[]columnEncoder{queueColumn, delayColumn, textColumn}},
	actionRelease: {`SELECT positions[i], status, NULL
		FROM (SELECT why, d, no_tx, array_agg(j) AS jobs, array_agg(t) AS tokens,
				array_agg(n) AS positions
			FROM ` + unnestSQL("why", "d", "no_tx") + `
			GROUP BY why, d, no_tx ORDER BY min(n)) alike,
			jobq.release_many(jobs, tokens, coalesce(d, '0')::interval, why,
				no_transaction => no_tx::boolean) WITH ORDINALITY r(job_id, status, i)
		WHERE status <> 'ok'`,
		[]columnEncoder{textColumn, delayColumn, noTransactionColumn}},
	actionReleaseUnhandled: {`SELECT positions[i], status, NULL
		FROM (SELECT why, d, array_agg(j) AS jobs, array_agg(t) AS tokens, array_agg(n) AS positions
			FROM ` + unnestSQL("why", "d") + `
			GROUP BY why, d ORDER BY min(n)) alike,
			jobq.release_many(jobs, tokens, d::interval, why, no_handler => true)
				WITH ORDINALITY r(job_id, status, i)
		WHERE status <> 'ok'`,
		[]columnEncoder{textColumn, delayColumn}},
	actionStartStep: {`SELECT n, jobq._start_step(j, t, name, starts::int, max_attempts::int), NULL
		FROM ` + unnestSQL("name", "starts", "max_attempts"),
		[]columnEncoder{textColumn, seqColumn, valueColumn}},
	actionStep: {`SELECT n, jobq._step(j, t, name, v::jsonb, false), NULL
		FROM ` + unnestSQL("name", "v"),
		[]columnEncoder{textColumn, valueColumn}},
	actionCheckpoint: {`SELECT n, jobq._step(j, t, name, v::jsonb, true), NULL
		FROM ` + unnestSQL("name", "v"),
		[]columnEncoder{textColumn, valueColumn}},
	actionSpawn: {`SELECT n, ` + spawnSQL + `, NULL
		FROM ` + unnestSQL("step", "jobs", "q"),
		[]columnEncoder{textColumn, valueColumn, queueColumn}},
	actionFinishedWaits: {`SELECT n, NULL, jobq._finished_waits(j, t)
		FROM unnest($1::bigint[], $2::bigint[]) WITH ORDINALITY x(j, t, n)`, nil},
	actionDiscardedChild: {`SELECT n, jobq._discarded_child(j, t, ids::bigint[]), NULL
		FROM ` + unnestSQL("ids"),
		[]columnEncoder{textColumn}},
	actionSuspend: {`SELECT n, status, payload::text
		FROM ` + unnestSQL("name", "d", "names") + `, ` + suspendSQL,
		[]columnEncoder{textColumn, delayColumn, valueColumn}},
	actionAwait: {`SELECT n, status, children
		FROM ` + unnestSQL("step", "jobs", "q") + `, ` + awaitChildrenSQL,
		[]columnEncoder{textColumn, valueColumn, queueColumn}},
	actionContinue: {`SELECT n, ` + continueSQL + `, NULL
		FROM ` + unnestSQL("v", "d", "headers"),
		[]columnEncoder{valueColumn, delayColumn, textColumn}},
	actionCreateQueue: {`SELECT n, jobq.create_queue(q, on_conflict => 'keep')::text, NULL
		FROM ` + unnestSQL("q"),
		[]columnEncoder{queueColumn}},
}

// isCompact reports whether the operations go through jobq._complete_many or jobq._write_many.
func isCompact(ops []*operation) bool {
	if len(ops) <= 1 {
		return len(ops) == 1 && ops[0].action == actionComplete
	}
	return !slices.ContainsFunc(ops, func(o *operation) bool { return !o.action.isMerged() })
}

// execute sends operations in one statement. They must have the same action, or merged actions in
// order. An operation that succeeded normally may have no response.
func (r *resultWriter) execute(
	ops []*operation, lockTimeout time.Duration,
) (responses map[int]operationResponse, err error) {
	if isCompact(ops) {
		return r.executeCompact(ops, lockTimeout)
	}
	responses = map[int]operationResponse{}
	if a := ops[0].action; a == actionFlush || a == actionHandOver {
		return responses, nil
	}
	statement, args := actionStatements[ops[0].action], jobColumns(ops)
	for _, column := range statement.columns {
		args = append(args, column(ops))
	}
	if ops[0].action == actionProgress {
		lockTimeout = min(lockTimeout, progressLockTimeout)
	}
	args = append(args, millisecondsParam(lockTimeout))
	// Set lock_timeout in the same statement. The WHERE clause is evaluated before the subquery.
	query := fmt.Sprintf(`SELECT * FROM (%s) limited
			WHERE (SELECT set_config('lock_timeout', $%d, true)) <> ''`, statement.sql, len(args))
	err = r.conn.Query(lockTimeout, query, args, func(row [][]byte) {
		i := int(dbconn.DecodeInt(row[0])) - 1
		responses[i] = operationResponse{status: string(row[1]), value: bytes.Clone(row[2])}
	})
	return responses, err
}

// executeCompact is execute for operations that satisfy isCompact. A completion usually frees a
// slot, so the statement can also interrupt the claim connection's wait.
func (r *resultWriter) executeCompact(
	ops []*operation, lockTimeout time.Duration,
) (responses map[int]operationResponse, err error) {
	first := slices.IndexFunc(ops, func(o *operation) bool { return o.action == actionComplete })
	if first < 0 {
		first = len(ops)
	}
	waitID := r.takeInterrupt()
	query := `SELECT jobq._interrupt_wait($5), jobq._complete_many($1, $2, $3, $4)`
	args := append(jobColumns(ops[first:]),
		resultsColumn(ops[first:]), millisecondsParam(lockTimeout), waitID.param())
	writes, owners := encodeWrites(ops[:first])
	if first > 0 {
		query = `SELECT jobq._interrupt_wait($5), jobq._write_many($1, $2, $3, $4, $6)`
		args = append(args, dbconn.Param{Value: writes})
	}
	responses = map[int]operationResponse{}
	err = r.conn.Query(lockTimeout, query, args, func(row [][]byte) {
		for i, status := range parseFailedStatuses(row[1]) {
			if i < len(owners) {
				responses[owners[i]] = operationResponse{status: status}
			} else {
				responses[first+i-len(owners)] = operationResponse{status: status}
			}
		}
	})
	if err != nil {
		r.restoreInterrupt(waitID)
	}
	return responses, err
}

// encodeWrites returns the writes argument of jobq._write_many, and the index of the operation that
// each write came from. An update needs two writes if it has both log lines and a cost.
func encodeWrites(ops []*operation) (list []byte, owners []int) {
	for i, o := range ops {
		begin := func(function string) []byte {
			separator := byte(',')
			if owners = append(owners, i); list == nil {
				separator = '['
			}
			b := append(append(append(list, separator, '[', '"'), function...), '"', ',')
			b = append(strconv.AppendInt(b, o.job.ID, 10), ',')
			return append(strconv.AppendInt(b, o.job.Token, 10), ',')
		}
		if o.action != actionUpdate {
			list = append(append(pgjson.AppendString(begin("_step"), o.text), ','), o.value...)
			list = append(strconv.AppendBool(append(list, ','), o.action == actionCheckpoint), ']')
			continue
		}
		if len(o.lines) > 0 {
			list = fmt.Appendf(begin("log"), "%s,%d]", o.linesJSON(), o.seq)
		}
		if o.text != "" {
			list = fmt.Appendf(begin("set_cost"), "%s]", o.text)
		}
	}
	return append(list, ']'), owners
}

// parseFailedStatuses decodes the result of a compact statement, which is NULL or a JSON array with
// a [position, status] pair for each status other than ok. It returns the statuses by index.
func parseFailedStatuses(list []byte) map[int]string {
	if list == nil {
		return nil
	}
	var pairs []json.RawMessage
	_ = json.Unmarshal(list, &pairs)
	statuses := map[int]string{}
	for _, pair := range pairs {
		n, status := 0, ""
		_ = json.Unmarshal(pair, &[]any{&n, &status})
		statuses[n-1] = status
	}
	return statuses
}

// jobColumns returns the parameters for the job IDs and tokens.
func jobColumns(ops []*operation) []dbconn.Param {
	return []dbconn.Param{
		dbconn.BigintArray(len(ops), func(i int) int64 { return ops[i].job.ID }),
		dbconn.BigintArray(len(ops), func(i int) int64 { return ops[i].job.Token }),
	}
}

func millisecondsParam(d time.Duration) dbconn.Param {
	return dbconn.Text(strconv.FormatInt(d.Milliseconds(), 10))
}

// resultsColumn encodes the jobs' results as a JSON array, or as NULL if no job has a result.
func resultsColumn(ops []*operation) dbconn.Param {
	var list []byte
	for i, o := range ops {
		if o.value != nil && list == nil {
			list = []byte("[" + strings.Repeat("null,", i))
		}
		if list != nil {
			list = append(append(list, pgjson.Coalesce(o.value, []byte("null"))...), ',')
		}
	}
	if list != nil {
		list[len(list)-1] = ']'
	}
	return dbconn.Param{Value: list}
}
