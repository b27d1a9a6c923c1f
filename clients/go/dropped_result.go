package jobq

// This file reads and writes the marker that is stored in place of a dropped result.

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
)

const droppedKey = "jobq_dropped"

// ErrResultDropped means that a job has completed, but its result could not be stored. Check for it
// with [errors.Is]. The error is a [*ResultDroppedError].
var ErrResultDropped = errors.New("jobq: the job's result was dropped")

// ResultDroppedError says which job's result was dropped, and why. It matches [ErrResultDropped].
type ResultDroppedError struct {
	// The job ID.
	JobID int64 `json:"job_id"`
	// Why the result could not be stored. It is "" if the queue's max_payload_bytes left no room.
	Reason string `json:"reason"`
}

// Error names the job and the reason.
func (e *ResultDroppedError) Error() string {
	message := fmt.Sprintf("jobq: job %d completed, but its result was dropped", e.JobID)
	if e.Reason == "" {
		return message
	}
	return message + ": " + e.Reason
}

// Is reports whether target is [ErrResultDropped].
func (e *ResultDroppedError) Is(target error) bool { return target == ErrResultDropped }

func dropMarker(reason string) []byte {
	marker, _ := json.Marshal(map[string]string{droppedKey: reason})
	return marker
}

// dropReason reports whether a result is a marker, and returns its reason.
func dropReason(result []byte) (reason string, isMarker bool) {
	if !bytes.Contains(result, []byte(`"`+droppedKey+`"`)) {
		return "", false
	}
	var members map[string]any
	_ = json.Unmarshal(result, &members)
	reason, isMarker = members[droppedKey].(string)
	return reason, isMarker
}

// splitResult returns a job's stored result, or an error if it is a marker. The result is then nil,
// which json.Unmarshal rejects, whereas the marker would decode as a struct's zero value.
func splitResult(jobID int64, stored json.RawMessage) (json.RawMessage, error) {
	if reason, isMarker := dropReason(stored); isMarker {
		return nil, &ResultDroppedError{JobID: jobID, Reason: reason}
	}
	return stored, nil
}
