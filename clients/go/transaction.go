package jobq

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// jobTransaction is the transaction in which a job's steps and waits are stored. A connection can't
// be used concurrently, so the statements of parallel steps take turns.
type jobTransaction struct {
	db         DB
	isHandlers bool // begun for a transactional handler, rather than by RunAllIn's caller

	mu     sync.Mutex // held during a statement
	closed bool
}

// use runs a statement, unless the transaction is closed.
func (t *jobTransaction) use(statement func() error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return pgx.ErrTxClosed
	}
	return statement()
}

// close waits for the current statement, and rejects later ones. Steps can outlive their handler,
// and must not interfere with the commit, the rollback or the connection's next transaction.
func (t *jobTransaction) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
}

// QueryRow defers the query until Scan, because the connection is busy until then.
func (t *jobTransaction) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	return scanFunc(func(targets ...any) error {
		return t.use(func() error { return t.db.QueryRow(ctx, query, args...).Scan(targets...) })
	})
}

type scanFunc func(targets ...any) error

func (f scanFunc) Scan(targets ...any) error { return f(targets...) }

// handlerTx is the pgx.Tx that a handler receives. It cannot be committed, and its Exec and
// QueryRow calls take turns with the library's own statements.
type handlerTx struct {
	pgx.Tx
	shared *jobTransaction
}

func (handlerTx) Commit(context.Context) error { return errCommitInHandler }

func (h handlerTx) Exec(
	ctx context.Context, query string, args ...any,
) (tag pgconn.CommandTag, err error) {
	err = h.shared.use(func() error {
		tag, err = h.Tx.Exec(ctx, query, args...)
		return err
	})
	return tag, err
}

func (h handlerTx) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	return h.shared.QueryRow(ctx, query, args...)
}

// enterTransaction rechecks a job after it has waited for a pool connection, and directs its steps
// and waits to tx. It fails if the job was aborted or its lease expired during the wait.
func (j *Job) enterTransaction(tx *jobTransaction) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.slots != nil { // the test helpers do not track leases
		j.slots.recordTransaction()
		j.runner.leases.abortIfExpired(j, time.Now())
	}
	if err := j.errIfStopped(); err != nil {
		return err
	}
	j.tx.Store(tx)
	j.startedInTx, j.finishingInTx = true, false
	j.names.Store(nil) // any steps and waits from a previous try were rolled back
	j.begin()
	return nil
}

// finishTransaction takes the handler's result and error. It prepares db for the commit and returns
// the outcome, or returns an error if db must be rolled back.
func (j *Job) finishTransaction(
	ctx context.Context, db DB, value any, err error,
) (RunOutcome, error) {
	j.mu.Lock()
	j.finishingInTx = true
	stopped, isSuspending, outcome := j.errIfOver(), j.state == runSuspending, j.outcome
	j.mu.Unlock()
	switch {
	case isSuspending && err == nil:
		return "", errSwallowedSuspension
	case isSuspending && isRunEnded(err):
		return outcome, nil // commit the handler's writes so far
	case err != nil && j.runner != nil && txHasEnded(ctx, db):
		return "", errTxEnded
	case err != nil || stopped != nil:
		return "", cmp.Or(err, stopped)
	case j.runner == nil:
		return RunCompleted, nil
	}
	result, err := j.encodeResult(j.runner.log, value)
	if err == nil {
		err = j.completeInTransaction(ctx, db, result)
	}
	if isTxClosedError(ctx, err) {
		err = errTxEnded
	}
	return RunCompleted, err
}

// leaveTransaction records the outcome that the handler's transaction has committed, or with "",
// its rollback. Later statements go to outer, which is nil except under RunAllIn.
func (j *Job) leaveTransaction(committed RunOutcome, outer *jobTransaction) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.tx.Store(outer); committed != "" {
		j.commit(committed)
		return
	}
	j.rollBack()
	j.lockedByTx = false
	j.sendUpdates(false)
}
