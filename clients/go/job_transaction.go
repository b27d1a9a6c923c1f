package jobq

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/jackc/pgx/v5"
)

var errWaitInTransaction = errors.New("jobq: a transactional handler cannot wait, because its " +
	"writes would commit now and again when the job resumes. Use a regular handler, and make the " +
	"writes in a transactional child job. Keep each step that the job has saved, and put the " +
	"child call inside it, or its write will be repeated")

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

// enterTransaction directs the job's steps to tx. It fails if the job was aborted while
// it waited for a pool connection. The caller must hold mu.
func (j *Job) enterTransaction(tx *jobTransaction) error {
	if err := j.errIfStopped(); err != nil {
		return err
	}
	j.tx.Store(tx)
	j.names.Store(nil) // any steps from a previous try were rolled back
	j.begin()
	return nil
}

// checkNotTransactional must be called before a wait for signals or child jobs.
func (j *Job) checkNotTransactional() error {
	if tx := j.tx.Load(); tx != nil && tx.isHandlers {
		return j.failFatally(errWaitInTransaction)
	}
	return nil
}

// transactionOutcome takes the handler's error, or nil. It returns the outcome to commit, or an
// error if the transaction must be rolled back. The caller must hold mu.
func (j *Job) transactionOutcome(err error) (RunOutcome, error) {
	switch stopped := j.errIfOver(); {
	case j.state == runSuspending && err == nil:
		return "", errors.New(
			"a transactional handler ignored the error from ContinueAsNew: return it instead")
	case j.state == runSuspending && isRunEnded(err):
		return j.outcome, nil // ContinueAsNew commits this round's writes
	case err != nil || stopped != nil:
		return "", cmp.Or(err, stopped)
	}
	return RunCompleted, nil
}

// leaveTransaction records the outcome that the handler's transaction has committed, or with "",
// its rollback. Later statements go to outer, which is nil except under RunAllIn. The caller must
// hold mu.
func (j *Job) leaveTransaction(committed RunOutcome, outer *jobTransaction) {
	if j.tx.Store(outer); committed != "" {
		j.commit(committed)
	} else {
		j.rollBack()
	}
}
