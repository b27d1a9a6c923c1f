package jobq

import (
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"math"

	"jobq/internal/errtext"
	"jobq/internal/pgjson"
)

// Progress reports the job's progress as any JSON value, for [GetJob] and the dashboard.
//
// It returns immediately, so call it as often as you like. The worker stores the latest value at
// most once a second. The value is encoded as in [Job.Log], with the same errors.
func (j *Job) Progress(value any) error {
	text, err := j.encodeReport("progress value", value)
	if err == nil {
		j.store.progress(text)
	}
	return err
}

// Log appends a JSON value to the job log, which you can stream with [Follow].
//
// The call returns immediately, and lines are sent in the background. If more than 100,000 lines or
// 8 MB are waiting to be sent, the worker drops the oldest, and the job log says how many.
//
// An error is logged as text, and a string's invalid bytes as escapes such as \xff. If JSON omits
// part of a value, such as an unexported field, the worker logs a warning. Log returns an error if
// the value cannot be encoded at all.
func (j *Job) Log(value any) error {
	text, err := j.encodeReport("log line", value)
	if err == nil {
		j.store.log(text)
	}
	return err
}

// SetCost reports this attempt's actual cost, such as the API tokens it used.
//
// The cost must be a non-negative 32-bit integer, and replaces the estimate counted against the
// queue's rate limits. A group's rate limit is not adjusted. The cost is sent in the background.
func (j *Job) SetCost(cost int) error {
	if cost < 0 || cost > math.MaxInt32 {
		return fmt.Errorf("jobq: cost must be a non-negative 32-bit integer, not %d", cost)
	}
	j.store.setCost(cost)
	return nil
}

// encodeReport encodes a log line or progress value. These are not worth failing a job for, so it
// keeps whatever encoding/json can encode, and logs a warning if that is not everything.
func (j *Job) encodeReport(what string, value any) ([]byte, error) {
	switch v := value.(type) {
	case error:
		return json.Marshal(errtext.Format(v))
	case string:
		return jsontext.AppendQuote(make([]byte, 0, len(v)+2), pgjson.Escape(v))
	}
	text, problem := pgjson.EncodeForDisplay("value", value)
	if problem == nil {
		return text, nil
	}
	text, err := json.Marshal(value)
	if err != nil {
		return nil, fmt.Errorf("jobq: the %s is not JSON-serializable: %w", what, problem)
	}
	if !j.warnedAboutReport.Swap(true) {
		j.log(j.logger.Warn, "has a "+what+" that is not stored in full: "+problem.Error())
	}
	return pgjson.EscapeJSON(text), nil
}
