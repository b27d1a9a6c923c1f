package jobq

// This file sends a running job's steps and waits to the server, through either the results loop or
// the handler's transaction.

import (
	"context"
	"encoding/json"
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

// checkedWait is like lifecycle.wait, but also goes on from the failures that the handler has
// received. It rejects a bulk handler, and logs concurrent waits.
func (j *Job) checkedWait(ctx context.Context, find func() (bool, error), send func() error) error {
	wasFatal := j.fatalError() != nil
	err := j.wait(ctx, func() (found bool, err error) {
		if j.member != nil {
			return false, errWaitInChunk
		}
		if found, err = find(); found && err == nil {
			err = j.goOn(j.tx.Load())
		}
		return found, err
	}, func() error {
		if err := j.goOn(j.tx.Load()); err != nil {
			return err
		}
		return send()
	})
	if err == errConcurrentWaits && !wasFatal && j.runner != nil {
		// The error won't be stored if the other wait suspends the job.
		j.log(j.runner.log.Error, "tried to wait concurrently: "+err.Error())
	}
	return j.guard(err)
}

// checkSuspended returns an error if the response to a wait has this status because the job was
// suspended or cancelled. Either one releases the lease.
func (j *Job) checkSuspended(status string) error {
	if status != statusSuspended && status != statusCancelled {
		return nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if tx := j.tx.Load(); tx != nil && tx.isHandlers {
		j.suspendInTransaction(RunOutcome(status))
	} else {
		j.end(RunOutcome(status))
	}
	return j.errIfOver()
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
