package jobq

// This file sends a running job's steps and waits to the server, through either the results loop or
// the handler's transaction.

import (
	"context"
	"encoding/json"
	"strings"
	"time"
)

// finishedWaits is the result of jobq._finished_waits.
type finishedWaits struct {
	Waits map[string]struct {
		Status  string
		Payload json.RawMessage
	}
	Children map[int64]Child
}

// loadFinishedWaits fetches the results of all earlier waits at once, so that a replay needs only
// one round trip. Only the job's open wait may call it.
func (j *Job) loadFinishedWaits() (*finishedWaits, error) {
	used := j.usedNames()
	if used.finishedWaits != nil {
		return used.finishedWaits, nil
	}
	resp, err := j.execute(j.tx.Load(), &operation{action: actionFinishedWaits},
		"SELECT NULL, jobq._finished_waits($1, $2)")
	if err == nil {
		err = json.Unmarshal(resp.value, &used.finishedWaits)
	}
	return used.finishedWaits, err
}

// findChildren returns the outcomes of the children that an earlier run spawned in this step, or
// nil unless all of them have finished. Those in failed count as finished even if they have been
// retried.
func (j *Job) findChildren(step string, failed []failedChild) (children []Child, err error) {
	var ids []int64
	if stored, ok := j.storedStep(step); !ok || json.Unmarshal(stored, &ids) != nil {
		return nil, nil
	}
	finished, err := j.loadFinishedWaits()
	if err != nil {
		return nil, err
	}
	for _, child := range failed {
		finished.Children[child.ID] = Child{} // see withFailures
	}
	for _, id := range ids {
		child, ok := finished.Children[id]
		if !ok {
			return nil, nil
		}
		child.ID = id
		children = append(children, child)
	}
	return children, nil
}

// execute runs query in tx. If tx is nil, it sends request through the results loop instead, and
// waits for the response. An abort interrupts it, unless it is saving a step or a checkpoint. If
// the response reports a cancellation, execute aborts the run, but does not return an error.
func (j *Job) execute(tx *jobTransaction, request *operation, query string,
	args ...any) (resp operationResponse, err error) {
	if j.runner == nil {
		return resp, nil
	}
	ctx, isSave := j.ctx, request.action == actionStep || request.action == actionCheckpoint
	// If this call may release the lease, it is our last chance to store the job's progress.
	withProgress := !isSave && request.action != actionFinishedWaits &&
		request.action != actionSpawn
	j.mu.Lock()
	if isSave {
		ctx = j.untilOver()
	}
	if err = j.errIfOver(); err == nil && tx == nil {
		j.sendUpdates(withProgress)
		j.send(request)
	}
	j.mu.Unlock()
	if err == nil && tx == nil {
		resp, err = j.awaitResponse(ctx, request)
	} else if err == nil {
		resp, err = j.executeIn(ctx, tx, withProgress, query, args...)
	}
	if err == nil && resp.status != statusCancel {
		return resp, nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case err == nil:
		j.abort(AbortCancelled)
	case request.action == actionStep && j.isOver() && j.outcome == RunCompleted && tx == nil:
		return resp, nil // the step has outlived its job, so no replay will need its result
	case sqlState(err) == "JQ001":
		if err = ErrLost; tx == nil && !j.runner.endsBySQL {
			j.runner.leases.onLeaseLost(j)
		}
	case ctx.Err() != nil:
		if reason := j.errIfStopped(); reason != nil {
			err = reason
		}
	}
	return resp, withHint(err)
}

// executeIn writes the job's buffered updates and runs query in a transaction. The query takes the
// job's ID and token before args, and returns a status and a value.
func (j *Job) executeIn(ctx context.Context, db DB, withProgress bool, query string,
	args ...any) (resp operationResponse, err error) {
	if err = j.writeUpdates(ctx, db, withProgress); err != nil {
		return resp, err
	}
	var status, value *string
	err = db.QueryRow(ctx, query, append([]any{j.ID, j.Token}, args...)...).Scan(&status, &value)
	if status != nil {
		resp.status = *status
	}
	if value != nil {
		resp.value = []byte(*value)
	}
	return resp, err
}

// send queues an operation whose response the caller will await. The caller must hold mu.
func (j *Job) send(o *operation) {
	o.job, o.reply = j, make(chan operationResponse, 1)
	j.runner.results.add(o)
}

func (j *Job) awaitResponse(ctx context.Context, o *operation) (resp operationResponse, err error) {
	select {
	case resp = <-o.reply:
		return resp, resp.err
	case <-ctx.Done():
		return resp, ctx.Err()
	case <-j.runner.state.closed:
		return resp, abortErrors[AbortStop]
	}
}

func (j *Job) saveStep(tx *jobTransaction, name string, value []byte) error {
	_, err := j.execute(tx, &operation{action: actionStep, text: name, value: value},
		"SELECT jobq._step($1, $2, $3, $4::text::jsonb, false), NULL", name, string(value))
	if err == nil {
		j.onSaved(tx, name)
	} else if isPermanent(err) {
		err = j.failUnstorable(name, err)
	}
	return err
}

// onSaved restores the job's attempts, as the server does when it saves a step under a new name,
// unless a failure would roll that step back.
func (j *Job) onSaved(tx *jobTransaction, name string) {
	if _, isOld := j.storedStep(name); !isOld && (tx == nil || !tx.isHandlers) {
		j.attemptsUsed.Store(1)
	}
}

// isPermanent reports whether the server rejected a step for a reason that a retry cannot fix:
// invalid data, a PostgreSQL limit, too many steps or an oversized result.
func isPermanent(err error) bool {
	state := sqlState(err)
	return strings.HasPrefix(state, "22") || strings.HasPrefix(state, "54") ||
		state == "JQ003" || state == "JQ004"
}

// suspendSQL is a FROM item that suspends job j with token t. names is a JSON array of signal
// names.
const suspendSQL = `LATERAL jobq.suspend(j, t, name, d::interval,
	any_of => ARRAY(SELECT jsonb_array_elements_text(names::jsonb)))`

func (j *Job) sendSuspend(
	wait string, names []string, timeout time.Duration,
) (operationResponse, error) {
	delay, err := formatTimeout(timeout)
	if err != nil {
		return operationResponse{}, err
	}
	if j.runner == nil {
		return j.takeSignal(names, timeout < 0)
	}
	anyOf, _ := json.Marshal(append([]string{}, names...))
	request := &operation{action: actionSuspend, text: wait, value: anyOf, delay: delay}
	return j.execute(j.tx.Load(), request, `SELECT status, payload::text
		FROM (VALUES ($1::bigint, $2::bigint, $3::text, nullif($4::text, ''), $5::text))
			x(j, t, name, d, names), `+suspendSQL, wait, request.delay, string(anyOf))
}

// awaitChildrenSQL is a FROM item that spawns and awaits the children of job j with token t. It
// produces the columns status and children. The status is NULL if queue q must be created first.
const awaitChildrenSQL = `LATERAL (
	SELECT min(status) AS status, json_agg(json_build_object('ID', job_id, 'State', state,
		'Result', result, 'Error', error) ORDER BY i)::text AS children
	FROM jobq.await(j, t, jobq.spawn(j, t, step, jobs::jsonb))
		WITH ORDINALITY a(status, job_id, state, result, error, i)
	WHERE NOT jobq._can_create_queue(q)) c`

// spawnSQL is like awaitChildrenSQL, but is an expression for the status, and does not wait.
const spawnSQL = `CASE WHEN NOT jobq._can_create_queue(q)
	THEN jobq._spawn(j, t, step, jobs::jsonb) END`

// spawnArgumentsSQL is a FROM item with the arguments of either statement, for a single job.
const spawnArgumentsSQL = `(VALUES ($1::bigint, $2::bigint, $3::text, $4::text, $5::text))
	x(j, t, step, jobs, q)`

// awaitChildren calls jobq.spawn and jobq.await. It returns ErrSuspended if the children have not
// all finished.
func (j *Job) awaitChildren(step string, jobs []byte, queue string) (children []Child, err error) {
	resp, err := j.spawn(j.tx.Load(),
		operation{action: actionAwait, text: step, value: jobs, queue: queue},
		`SELECT status, children FROM `+spawnArgumentsSQL+`, `+awaitChildrenSQL)
	if err == nil {
		err = j.checkSuspended(resp.status)
	}
	if err == nil && resp.status != "" {
		err = json.Unmarshal(resp.value, &children)
	}
	return children, err
}

// spawn sends a request that enqueues child jobs. If their queue does not exist and the role may
// create queues, it creates the queue and retries.
func (j *Job) spawn(
	tx *jobTransaction, request operation, query string,
) (operationResponse, error) {
	step, queue := request.text, request.queue
	send := func() (operationResponse, error) {
		fresh := request // the results loop owns each operation that it gets
		resp, err := j.execute(tx, &fresh, query, step, string(request.value), queue)
		if resp.status == statusCancel {
			return resp, abortErrors[AbortCancelled]
		}
		if err == nil && resp.status != "" {
			j.onSaved(tx, step)
		}
		return resp, err
	}
	resp, err := send()
	if err != nil || resp.status != "" {
		return resp, err
	}
	if tx != nil {
		_, err = CreateQueue(j.ctx, tx, queue, OnConflict(ConflictKeep))
	} else {
		_, err = j.execute(nil, &operation{action: actionCreateQueue, queue: queue}, "")
	}
	if err != nil {
		return resp, err
	}
	return send()
}
