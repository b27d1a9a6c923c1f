package jobq

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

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

// completeSQL doesn't raise an error for an oversized result, which would abort the transaction. It
// leaves the job active instead.
const completeSQL = `SELECT fits::text, CASE WHEN fits THEN jobq.complete($1, $2, value)::text END
	FROM CAST(nullif($3::text, '') AS jsonb) value,
		coalesce(value IS NULL OR jobq._result_fits($4::text, value), true) fits`

// completeInTransaction completes the job in db. After an error, the caller must roll back.
func (j *Job) completeInTransaction(ctx context.Context, db DB, result []byte) error {
	err := j.writeUpdates(ctx, db, true)
	for err == nil {
		var refusal *dropCause
		if refusal, err = j.tryToComplete(ctx, db, result); refusal == nil {
			break
		}
		result, err = j.replaceResult(j.runner.log, result, *refusal)
	}
	if sqlState(err) == "JQ001" {
		return ErrLost
	}
	return withHint(err)
}

// tryToComplete returns a cause if the server refuses the result. The transaction stays usable.
func (j *Job) tryToComplete(ctx context.Context, db DB, result []byte) (*dropCause, error) {
	hasSavepoint := false
	if mayBeRejected(result) {
		hasSavepoint = errors.Is(db.QueryRow(ctx, "SAVEPOINT jobq_result").Scan(), sql.ErrNoRows)
	}
	var fits string
	err := db.QueryRow(ctx, completeSQL, j.ID, j.Token, string(result), j.Queue).
		Scan(&fits, new(*string))
	switch {
	case err == nil && fits != "true":
		cause := tooLarge(result)
		return &cause, nil
	case hasSavepoint && isPermanent(err):
		cause := rejectedByServer(err)
		if errors.Is(db.QueryRow(ctx, "ROLLBACK TO jobq_result").Scan(), sql.ErrNoRows) {
			return &cause, nil
		}
	}
	return nil, err
}

var (
	errCommitInHandler = Discard("a handler must not commit its transaction: return nil to commit")
	errTxEnded         = Discard(
		"a transactional handler must not commit or roll back its transaction. " +
			"The job is not retried, because that could repeat its writes")
	errSwallowedSuspension = errors.New(
		"a transactional handler ignored ErrSuspended: return that error instead")
)

// isTxClosedError reports whether err came from using a transaction after Commit or Rollback, as
// opposed to a broken connection. It returns false once ctx is done, because database/sql then
// rolls back automatically.
func isTxClosedError(ctx context.Context, err error) bool {
	return ctx.Err() == nil && (errors.Is(err, sql.ErrTxDone) || errors.Is(err, pgx.ErrTxClosed))
}

// txHasEnded reports whether a failed handler committed or rolled back its transaction, either
// through the driver or in SQL. It probes with SAVEPOINT, which fails outside a transaction.
func txHasEnded(ctx context.Context, db DB) bool {
	err := db.QueryRow(ctx, "SAVEPOINT jobq").Scan()
	return isTxClosedError(ctx, err) || sqlState(err) == "25P01"
}
