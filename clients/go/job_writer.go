package jobq

import (
	"context"
	"errors"
	"fmt"
	"time"

	"jobq/internal/chans"
	"jobq/internal/errtext"
)

// jobWriter is where a claimed job's writes go, unless they belong in a transaction. The worker
// passes them to its results loop, whereas RunAllIn buffers updates until its next statement.
//
// The caller must hold mu, except for the await methods.
type jobWriter interface {
	// send queues an operation whose response the caller will await.
	send(job *jobRun, o *operation)
	awaitResponse(ctx context.Context, o *operation) (operationResponse, error)
	onLeaseLost(job *jobRun)
	isStopping() bool

	onUpdateBuffered(job *jobRun)
	sendUpdates(job *jobRun, withProgress bool)

	// awaitTransaction calls tries once a transactional handler may start, and releases the job if
	// it does not get a transaction.
	awaitTransaction(job *jobRun, pool *txPool, tries func() (any, error)) (any, error)
	// onTransaction aborts the job if its lease has expired while it waited for a pool connection.
	onTransaction(job *jobRun)
}

func (r *jobRunner) send(job *jobRun, o *operation) {
	o.job, o.reply = job, make(chan operationResponse, 1)
	r.results.add(o)
}

func (r *jobRunner) awaitResponse(
	ctx context.Context, o *operation,
) (resp operationResponse, err error) {
	select {
	case resp = <-o.reply:
		return resp, resp.err
	case <-ctx.Done():
		return resp, ctx.Err()
	case <-r.state.closed:
		return resp, abortErrors[AbortStop]
	}
}

func (r *jobRunner) onLeaseLost(job *jobRun) {
	if !r.endsBySQL {
		r.leases.onLeaseLost(job)
	}
}

func (r *jobRunner) isStopping() bool { return r.state.stopping }

func (r *jobRunner) onUpdateBuffered(job *jobRun) { r.results.scheduleFlush(job) }

func (r *jobRunner) sendUpdates(job *jobRun, withProgress bool) {
	r.results.sendUpdates(job, withProgress)
}

func (r *jobRunner) awaitTransaction(
	job *jobRun, pool *txPool, tries func() (any, error),
) (any, error) {
	if job.hasPredecessor {
		// Wait until the completion of the previous job in the group has reached the server.
		flush := &operation{action: actionFlush}
		if _, err := (serverStore{job}).execute(nil, flush, ""); err != nil {
			return nil, err
		}
	}
	if !job.deadline.IsZero() {
		defer r.startPoolTimer(job).Stop()
	}
	value, err := tries()
	if err != nil && !job.startedInTx {
		stoppedWorker := pool.source != nil && isClosedPool(err)
		if !stoppedWorker && r.releaseWithoutTransaction(job, err) {
			chans.Wait(r.state.stopRequested, slotRest, nil)
		}
	}
	return value, err
}

func (r *jobRunner) onTransaction(job *jobRun) {
	job.slots.recordTransaction()
	r.leases.abortIfExpired(job, time.Now())
}

// startPoolTimer releases the job before it can time out while waiting for a connection from its
// pool. The job must have a deadline.
func (r *jobRunner) startPoolTimer(job *jobRun) *time.Timer {
	return time.AfterFunc(time.Until(job.deadline)/2, func() {
		r.releaseWithoutTransaction(job,
			errors.New("the pool had no free connection within half of the job's timeout"))
	})
}

// releaseWithoutTransaction releases a job that didn't get its transaction, unless its handler has
// started or it was aborted. It reports whether the job's slot should rest.
func (r *jobRunner) releaseWithoutTransaction(job *jobRun, err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if job.startedInTx || job.isOver() || !job.canAbort() {
		return false
	}
	reason := errtext.Describe(err)
	text := "could not begin its transaction: " + reason
	if now := time.Now(); now.After(r.nextPoolLogAt) {
		r.nextPoolLogAt = now.Add(poolLogInterval)
		job.log(r.log.Warn, "was released because it "+text)
	}
	job.abort(AbortStop) // don't start the handler if a connection becomes free later
	r.results.sendUpdates(job, true)
	job.end(RunReleased)
	r.limits.discountJob(job)
	r.results.add(&operation{
		job: job, action: actionRelease, text: errtext.Join(text), noTransaction: true,
	})
	if job.nextInGroup != nil {
		r.releaseRest(job.nextInGroup)
		job.nextInGroup = nil
	}
	if r.stopsWithoutTransaction {
		r.state.fail(fmt.Errorf("jobq: %s could not begin its transaction: %w", job, err))
	}
	return job.slots.recordTransactionError(job.ID, reason)
}
