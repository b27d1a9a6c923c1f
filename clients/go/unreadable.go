package jobq

// This file finds stored values that only a newer library can read. A worker releases such a job,
// as if it had no handler for it. Payloads and signals belong to the application, so we never look
// there.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"jobq/internal/errtext"
	"jobq/internal/pgjson"
)

func tooOldFor(format string, what any) string {
	return errtext.Join("its jobq library is too old to read " + fmt.Sprintf(format, what))
}

func isKnownStep(name string) bool {
	return !strings.HasPrefix(name, "jobq.") || name == checkpointStep || isStepCheckpoint(name) ||
		strings.HasPrefix(name, childrenPrefix) || strings.HasPrefix(name, failurePrefix)
}

// findUnreadable returns why this worker cannot start the job, or "" if it can. It runs for every
// claimed job, so it decodes only JSON that mentions jobq.
func (j *jobRun) findUnreadable() string {
	if bytes.Contains(j.steps, []byte(`"jobq`)) {
		steps := j.earlierSteps()
		for _, name := range slices.Sorted(maps.Keys(steps)) {
			if !isKnownStep(name) || pgjson.HasTag(steps[name]) {
				return tooOldFor(`step "%s"`, name)
			}
		}
	}
	if pgjson.HasTag(j.headers) {
		var headers map[string]json.RawMessage
		_ = json.Unmarshal(j.headers, &headers)
		for _, name := range slices.Sorted(maps.Keys(headers)) {
			if strings.HasPrefix(name, "jobq_") && pgjson.HasTag(headers[name]) {
				return tooOldFor(`header "%s"`, name)
			}
		}
	}
	return ""
}

// checkReadable aborts the run and returns an error if the handler cannot receive these children's
// results.
func (s serverStore) checkReadable(children []Child) error {
	i := slices.IndexFunc(children, func(child Child) bool { return pgjson.HasTag(child.Result) })
	if i < 0 {
		return nil
	}
	j := s.run
	j.mu.Lock()
	defer j.mu.Unlock()
	j.unreadableReason = tooOldFor("the result of child job %d", children[i].ID)
	j.abort(AbortStop)
	return j.errIfStopped()
}

// stoppedAsUnreadable reports whether the run has ended because checkReadable aborted it.
func (j *jobRun) stoppedAsUnreadable() bool {
	return j.outcome == RunReleased && j.unreadableReason != ""
}
