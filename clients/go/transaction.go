package jobq

import (
	"context"
	"database/sql"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"jobq/internal/errtext"
	"jobq/internal/pgjson"
)

// handlerTx is the pgx.Tx that a handler receives. It cannot be committed, and its Exec and
// QueryRow calls take turns with the library's own statements.
type handlerTx struct {
	pgx.Tx
	shared *jobTransaction
	job    *Job
}

func (handlerTx) Commit(context.Context) error { return errCommitInHandler }

func (h handlerTx) Exec(
	ctx context.Context, query string, args ...any,
) (tag pgconn.CommandTag, err error) {
	err = h.shared.use(func() error {
		tag, err = h.Tx.Exec(ctx, query, args...)
		return err
	})
	// txHasEnded would miss this if the handler begins another transaction, or is aborted.
	if err == nil && tag.String() == "COMMIT" {
		err = h.job.failFatally(errTxEnded)
	}
	return tag, err
}

func (h handlerTx) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	return h.shared.QueryRow(ctx, query, args...)
}

func (s serverStore) runTransaction(pool *txPool, tries func() (any, error)) (any, error) {
	s.run.hasTx = true
	value, err := s.run.writer.awaitTransaction(s.run, pool, tries)
	if err == nil {
		return nil, nil // the transaction has stored the result
	}
	return value, err
}

func (s serverStore) onClosedPool(pools *poolMonitor, err error) error {
	return pools.handleClosed(&s.run.Job, err)
}

func (s serverStore) enterTransaction(tx *jobTransaction) error {
	j := s.run
	j.mu.Lock()
	defer j.mu.Unlock()
	j.writer.onTransaction(j)
	if err := j.enterTransaction(tx); err != nil {
		return err
	}
	j.startedInTx, j.finishingInTx = true, false
	return nil
}

func (s serverStore) finishTransaction(
	ctx context.Context, db DB, value any, handlerErr error,
) (RunOutcome, error) {
	j := s.run
	j.mu.Lock()
	j.finishingInTx = true
	outcome, err := j.transactionOutcome(handlerErr)
	j.mu.Unlock()
	if err != nil && handlerErr != nil && txHasEnded(ctx, db) {
		return "", errTxEnded
	} else if outcome != RunCompleted {
		return outcome, err
	}
	result, err := j.encodeResult(j.logger, value)
	if err == nil {
		err = j.completeInTransaction(ctx, db, result)
	}
	if isTxClosedError(ctx, err) {
		err = errTxEnded
	}
	return RunCompleted, err
}

func (s serverStore) leaveTransaction(committed RunOutcome, outer *jobTransaction) {
	j := s.run
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.leaveTransaction(committed, outer); committed == "" {
		j.lockedByTx = false
		j.writer.sendUpdates(j, false)
	}
}

// completeSQL doesn't raise an error for an oversized result, which would abort the transaction. It
// leaves the job active instead.
const completeSQL = `SELECT fits::text, CASE WHEN fits THEN jobq.complete($1, $2, value)::text END
	FROM CAST(nullif($3::text, '') AS jsonb) value,
		coalesce(value IS NULL OR jobq._result_fits($4::text, value), true) fits`

// completeInTransaction completes the job in db. After an error, the caller must roll back.
func (j *jobRun) completeInTransaction(ctx context.Context, db DB, result []byte) error {
	err := j.writeUpdates(ctx, db, true)
	for err == nil {
		var refusal *dropCause
		if refusal, err = j.tryToComplete(ctx, db, result); refusal == nil {
			break
		}
		result, err = j.replaceResult(j.logger, result, *refusal)
	}
	if errtext.SQLState(err) == "JQ001" {
		return ErrLost
	}
	return errtext.WithHint(err)
}

// tryToComplete returns a cause if the server refuses the result. The transaction stays usable.
func (j *jobRun) tryToComplete(ctx context.Context, db DB, result []byte) (*dropCause, error) {
	hasSavepoint := false
	if pgjson.MayBeRejected(result) {
		hasSavepoint = errors.Is(db.QueryRow(ctx, "SAVEPOINT jobq_result").Scan(), sql.ErrNoRows)
	}
	var fits string
	err := db.QueryRow(ctx, completeSQL, j.ID, j.Token, string(result), j.Queue).
		Scan(&fits, new(*string))
	switch {
	case err == nil && fits != "true":
		return new(tooLarge(result)), nil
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
	return isTxClosedError(ctx, err) || errtext.SQLState(err) == "25P01"
}
