package jobq

// This file keeps a process from replacing one of its own schedules by accident. A schedule is
// named after its job by default, so a second schedule for the same job needs a name.

import (
	"encoding/json"
	"fmt"
	"sync"

	"jobq/internal/pgjson"
)

type scheduleDeclaration struct {
	contents string
	calls    int // those that are running or have succeeded
}

// defaultSchedules holds the schedules that this process has declared without a name.
var defaultSchedules = struct {
	sync.Mutex
	byName map[string]*scheduleDeclaration
}{byName: map[string]*scheduleDeclaration{}}

// declareSchedule records the contents of a schedule that has its default name, or fails if this
// process has declared other contents. The caller must call undo if the schedule is not stored.
func declareSchedule(name, contents string) (undo func(), err error) {
	defaultSchedules.Lock()
	defer defaultSchedules.Unlock()
	declaration := defaultSchedules.byName[name]
	if declaration == nil {
		declaration = &scheduleDeclaration{contents: contents}
		defaultSchedules.byName[name] = declaration
	} else if declaration.contents != contents {
		return nil, fmt.Errorf("jobq: this process has already declared a different schedule named "+
			"%q, which this call would replace. To keep both, give each a distinct name with "+
			"ScheduleName. To replace it, pass ScheduleName(%[1]q)", name)
	}
	declaration.calls++
	return func() {
		defaultSchedules.Lock()
		defer defaultSchedules.Unlock()
		declaration.calls--
		if declaration.calls == 0 && defaultSchedules.byName[name] == declaration {
			delete(defaultSchedules.byName, name)
		}
	}, nil
}

func forgetSchedule(name string) {
	defaultSchedules.Lock()
	defer defaultSchedules.Unlock()
	delete(defaultSchedules.byName, name)
}

// scheduleContents describes a schedule for comparison. It must be called before the middleware
// runs, which may add a trace ID or encrypt the payload differently each time.
func (a *sqlCall) scheduleContents(queue string, payload json.RawMessage) string {
	contents := a.encodeJobOptions(a.headers)
	contents["queue"], contents["payload"] = queue, payload
	delete(contents, "on_conflict")
	text, _ := json.Marshal(contents) // invalid headers fail the call later
	return string(pgjson.AsStored(text))
}
