package jobq

// This file sends a running job's steps and waits to the server, through either the results loop or
// the handler's transaction.

import (
	"cmp"
	"context"
	"encoding/json"
	"strconv"
	"strings"
	"time"

	"jobq/internal/errtext"
)

// serverStore is the jobStore of a claimed job. With one pointer as its only field, it fits in an
// interface without an allocation.
type serverStore struct{ run *jobRun }

func (j *jobRun) earlierSteps() map[string]json.RawMessage {
	j.parseOnce.Do(func() { _ = json.Unmarshal(j.steps, &j.storedSteps) })
	return j.storedSteps
}

func (s serverStore) findStep(name string) (result json.RawMessage, found bool) {
	result, found = s.run.earlierSteps()[name]
	return result, found
}

func (s serverStore) hasStepCheckpoint() bool {
	for name := range s.run.earlierSteps() {
		if isStepCheckpoint(name) {
			return true
		}
	}
	return false
}

func (s serverStore) findWait(name string) (result waitResult, found bool, err error) {
	if !s.run.hasFinishedWaits {
		return result, false, nil
	}
	finished, err := s.loadFinishedWaits()
	if err == nil {
		result, found = finished.Waits[name]
	}
	return result, found, err
}

// finishedWaits is the result of jobq._finished_waits.
type finishedWaits struct {
	Waits    map[string]waitResult
	Children map[int64]Child
}

// loadFinishedWaits fetches the results of all earlier waits at once, so that a replay needs only
// one round trip. Only the job's open wait may call it.
func (s serverStore) loadFinishedWaits() (finished *finishedWaits, err error) {
	if finished = s.run.finishedWaits.Load(); finished != nil {
		return finished, nil
	}
	resp, err := s.execute(s.run.tx.Load(), &operation{action: actionFinishedWaits},
		"SELECT NULL, jobq._finished_waits($1, $2)")
	if err == nil {
		err = json.Unmarshal(resp.value, &finished)
	}
	s.run.finishedWaits.Store(finished)
	return finished, err
}

// execute runs query in tx. If tx is nil, it sends request through the results loop instead, and
// waits for the response. An abort interrupts it, unless it is saving a step, its start or a
// checkpoint. If the response reports a cancellation, execute aborts the run, but does not return
// an error.
func (s serverStore) execute(tx *jobTransaction, request *operation, query string,
	args ...any) (resp operationResponse, err error) {
	j := s.run
	ctx, isSave := j.ctx, request.action == actionStep || request.action == actionStartStep ||
		request.action == actionCheckpoint
	// If this call may release the lease, it is our last chance to store the job's progress.
	withProgress := !isSave && request.action != actionFinishedWaits &&
		request.action != actionDiscardedChild && request.action != actionSpawn
	j.mu.Lock()
	if isSave {
		ctx = j.untilOver()
	}
	if err = j.errIfOver(); err == nil && tx == nil {
		j.writer.sendUpdates(j, withProgress)
		j.writer.send(j, request)
	}
	j.mu.Unlock()
	if err == nil && tx == nil {
		resp, err = j.writer.awaitResponse(ctx, request)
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
	case errtext.SQLState(err) == "JQ001":
		if err = ErrLost; tx == nil {
			j.writer.onLeaseLost(j)
		}
	case ctx.Err() != nil:
		if reason := j.errIfStopped(); reason != nil {
			err = reason
		}
	}
	return resp, errtext.WithHint(err)
}

// executeIn writes the job's buffered updates and runs query in a transaction. The query takes the
// job's ID and token before args, and returns a status and a value.
func (j *jobRun) executeIn(ctx context.Context, db DB, withProgress bool, query string,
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

func (s serverStore) isStopping() bool {
	s.run.mu.Lock()
	defer s.run.mu.Unlock()
	return s.run.writer.isStopping()
}

func (s serverStore) startStep(
	tx *jobTransaction, name string, starts, maxAttempts int,
) (string, error) {
	limit := strconv.Itoa(maxAttempts)
	resp, err := s.execute(tx,
		&operation{action: actionStartStep, text: name, seq: starts, value: []byte(limit)},
		"SELECT jobq._start_step($1, $2, $3, $4, $5), NULL", name, starts, maxAttempts)
	return resp.status, err
}

func (s serverStore) saveStep(tx *jobTransaction, name string, value []byte) error {
	_, err := s.execute(tx, &operation{action: actionStep, text: name, value: value},
		"SELECT jobq._step($1, $2, $3, $4::text::jsonb, false), NULL", name, string(value))
	if err == nil {
		s.onSaved(tx, name)
	} else if isPermanent(err) {
		err = s.run.failUnstorable(name, err)
	}
	return err
}

func (s serverStore) saveCheckpoint(tx *jobTransaction, name string, value []byte) (bool, error) {
	resp, err := s.execute(tx, &operation{action: actionCheckpoint, text: name, value: value},
		"SELECT jobq._step($1, $2, $3, $4::text::jsonb, true), NULL", name, string(value))
	if err == nil {
		s.onSaved(tx, name)
	}
	return resp.status == statusCancel, err
}

// onSaved restores the job's attempts, as the server does when it saves a step under a new name,
// unless a failure would roll that step back.
func (s serverStore) onSaved(tx *jobTransaction, name string) {
	s.run.hasSavedStep.Store(true)
	if _, isOld := s.findStep(name); !isOld && (tx == nil || !tx.isHandlers) {
		s.run.attemptsUsed.Store(1)
	}
}

// isPermanent reports whether the server rejected a step for a reason that a retry cannot fix:
// invalid data, a PostgreSQL limit, too many steps or an oversized result.
func isPermanent(err error) bool {
	state := errtext.SQLState(err)
	return strings.HasPrefix(state, "22") || strings.HasPrefix(state, "54") ||
		state == "JQ003" || state == "JQ004"
}

// suspendSQL is a FROM item that suspends job j with token t. names is a JSON array of signal
// names.
const suspendSQL = `LATERAL jobq.suspend(j, t, name, d::interval,
	any_of => ARRAY(SELECT jsonb_array_elements_text(names::jsonb)))`

func (s serverStore) suspend(
	wait string, names []string, timeout time.Duration,
) (waitResult, error) {
	anyOf, _ := json.Marshal(append([]string{}, names...))
	delay := formatTimeout(timeout)
	request := &operation{action: actionSuspend, text: wait, value: anyOf, delay: delay}
	resp, err := s.execute(s.run.tx.Load(), request, `SELECT status, payload::text
		FROM (VALUES ($1::bigint, $2::bigint, $3::text, nullif($4::text, ''), $5::text))
			x(j, t, name, d, names), `+suspendSQL, wait, delay, string(anyOf))
	return waitResult{resp.status, resp.value}, err
}

// continueSQL is an expression that continues job j with token t as new. An empty payload must be
// an error, because NULL would keep the old one.
const continueSQL = `jobq.continue_as_new(j, t, coalesce(v, '')::jsonb, nullif(d, '')::interval,
	nullif(headers, '')::jsonb)`

func (s serverStore) continueAsNew(ctx context.Context, payload any, delay string) error {
	j, definition := s.run, s.run.handler.definition
	value, err := definition.encodeRound(payload)
	if err != nil {
		return err
	}
	j.warnIfWaitSkipped(j.logger)
	var suspended error // hidden from middleware, as in runChildren
	err = definition.sendRound(ctx, &j.Job, value, func(value, headers []byte) error {
		resp, err := s.execute(j.tx.Load(),
			&operation{action: actionContinue, value: value, delay: delay, text: string(headers)},
			`SELECT `+continueSQL+`, NULL
			FROM (VALUES ($1::bigint, $2::bigint, $3::text, $4::text, $5::text))
				x(j, t, v, d, headers)`, string(value), delay, string(headers))
		if resp.status == statusContinued {
			resp.status = statusSuspended
		}
		suspended = j.checkSuspended(resp.status)
		return err
	})
	return cmp.Or(err, suspended)
}

func (s serverStore) checkCanWait() error {
	if s.run.member != nil {
		return errWaitInChunk
	}
	return nil
}

// onConcurrentWaits logs the error, which won't be stored if the other wait suspends the job.
func (s serverStore) onConcurrentWaits() {
	s.run.log(s.run.logger.Error, "tried to wait concurrently: "+errConcurrentWaits.Error())
}
