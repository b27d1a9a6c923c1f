package jobq

// This file decides what happens to a handler's result if it cannot be stored. Retrying would
// repeat a job that has succeeded, so the job completes with a marker that says why its result is
// missing. A child job dies instead, and so does a batch member whose result is too large, because
// another job needs that result.

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

const maxDropReasonBytes = 280

// completeSQL doesn't raise an error for an oversized result, which would abort the transaction. It
// leaves the job active instead.
const completeSQL = `SELECT fits::text, CASE WHEN fits THEN jobq.complete($1, $2, value)::text END
	FROM CAST(nullif($3::text, '') AS jsonb) value,
		coalesce(value IS NULL OR jobq._result_fits($4::text, value), true) fits`

// optionalResult wraps a result whose job completes even if it is a child job or batch member and the
// result is dropped. jobq-run needs this, because a command may print anything.
type optionalResult interface{ OptionalResult() any }

// dropCause says why a result cannot be stored.
type dropCause struct {
	reason     string // free of the result's contents
	detail     string // for the worker's log and a dead job's error
	isTooLarge bool
}

func tooLarge(result []byte) dropCause {
	return dropCause{isTooLarge: true, reason: fmt.Sprintf(
		"it is too large (%d bytes as JSON) for the queue's max_payload_bytes", len(result))}
}

func rejectedByServer(err error) dropCause {
	return dropCause{
		reason: "the server rejected it with SQLSTATE " + sqlState(err),
		detail: ": " + describeError(err),
	}
}

// encodeResult returns a handler's result as JSON, or nil if there is none to store. It may fail as
// dropResult does.
func (j *Job) encodeResult(log Logger, value any) (text []byte, err error) {
	if value == nil {
		return nil, nil
	}
	optional, isOptional := value.(optionalResult)
	if j.resultIsOptional = isOptional; isOptional {
		value = optional.OptionalResult()
	}
	if j.isChild && !isOptional {
		text, err = encodeRoundTrip("result", value)
	} else {
		text, err = encodeValue("result", value)
	}
	if err == nil {
		return text, nil
	}
	cause := dropCause{reason: err.Error() + ". To store no result, return nil"}
	var custom *json.MarshalerError
	if errors.As(err, &custom) {
		cause.reason = fmt.Sprintf("a %s in it could not be marshaled", custom.Type)
		cause.detail = ": " + custom.Unwrap().Error()
	}
	return j.dropResult(log, cause)
}

// dropResult returns the marker to store instead of a result, or Discard if the job must die.
func (j *Job) dropResult(log Logger, cause dropCause) ([]byte, error) {
	const notRetried = " ran, but its result cannot be stored, so it is not retried: "
	switch {
	case j.resultIsOptional:
	case j.isChild:
		return nil, Discard("the child job" + notRetried + cause.reason + cause.detail)
	case j.isBatchMember && cause.isTooLarge:
		return nil, Discard("the batch member" + notRetried + cause.reason)
	}
	j.resultIsOptional = true
	j.log(log.Error, "completed, but its result could not be stored: "+cause.reason+cause.detail)
	return dropMarker(joinWithin(maxDropReasonBytes, cause.reason)), nil
}

// replaceResult is like dropResult, but for a result that the server has refused. If that was
// already a marker, it returns a shorter one. The server always accepts the shortest.
func (j *Job) replaceResult(log Logger, refused []byte, cause dropCause) ([]byte, error) {
	reason, isMarker := dropReason(refused)
	if !isMarker || !j.resultIsOptional {
		return j.dropResult(log, cause)
	}
	for _, marker := range [][]byte{dropMarker(reason), dropMarker("")} {
		if len(marker) < len(refused) {
			return marker, nil
		}
	}
	return nil, nil // the result was not the cause, as the next try will show
}

// mayDieOfResult reports whether the server's refusal of this result would mark the job dead.
func (j *Job) mayDieOfResult(result []byte) bool {
	return result != nil && (j.isChild || j.isBatchMember) && !j.resultIsOptional
}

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

// mayBeRejected reports whether the server could fail to parse JSON: its encoding may not support
// the text, or a number may be out of range.
func mayBeRejected(text []byte) bool {
	for number := range largeNumbers(text) {
		if _, exponent, _ := strings.Cut(strings.ToLower(number), "e"); len(exponent) > len("+308") {
			return true
		}
	}
	return bytes.Contains(text, []byte(`\u`)) ||
		slices.ContainsFunc(text, func(c byte) bool { return c >= utf8.RuneSelf })
}

// replaceResult modifies a completion whose result the server has refused, so that it can be
// resent.
func (o *operation) replaceResult(log Logger, cause dropCause) {
	var err error
	if o.value, err = o.job.replaceResult(log, o.value, cause); err != nil {
		o.action, o.text, o.final = actionFail, errorText(err), true
	}
}
