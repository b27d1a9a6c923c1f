package jobq

// This file decides what happens to a handler's result if it cannot be stored. Retrying would
// repeat a job that has succeeded, so the job completes with a marker that says why its result is
// missing. A child job dies instead, and so does a batch member whose result is too large, because
// another job needs that result.

import (
	"encoding/json"
	"errors"
	"fmt"

	"jobq/internal/errtext"
	"jobq/internal/pgjson"
)

const maxDropReasonBytes = 280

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
		reason: "the server rejected it with SQLSTATE " + errtext.SQLState(err),
		detail: ": " + errtext.Describe(err),
	}
}

// encodeResult returns a handler's result as JSON, or nil if there is none to store. It may fail as
// dropResult does.
func (j *Job) encodeResult(log Logger, value any) (text []byte, err error) {
	j.warnIfWaitSkipped(log)
	if value == nil {
		return nil, nil
	}
	optional, isOptional := value.(optionalResult)
	if j.resultIsOptional = isOptional; isOptional {
		value = optional.OptionalResult()
	}
	if j.isChild && !isOptional {
		text, err = pgjson.EncodeRoundTrip("result", value)
	} else {
		text, err = pgjson.Encode("result", value)
	}
	if err == nil && j.isChild {
		err = pgjson.CheckUntagged("result", text)
	}
	if err == nil {
		return text, nil
	}
	cause := dropCause{reason: err.Error() + ". To store no result, return nil"}
	if custom, ok := errors.AsType[*json.MarshalerError](err); ok {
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
	return dropMarker(errtext.JoinWithin(maxDropReasonBytes, cause.reason)), nil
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

// failureText is like errtext.Format, but adds the hint and failed step of a handler that has
// returned.
func (j *Job) failureText(err error) string {
	parts := []string{errtext.Format(err)}
	if j.errorHint != "" {
		parts = append(parts, "Hint: "+j.errorHint)
	}
	if j.failedStep != "" {
		parts = append(parts, "Failed step: "+j.failedStep)
	}
	return errtext.Join(parts...)
}
