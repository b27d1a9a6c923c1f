package jobq

import (
	"math"
	"strconv"
	"strings"
	"testing"
	"time"
)

type warnings struct {
	Logger
	count int
}

func (w *warnings) Warn(string, ...any) { w.count++ }

// The worker does not run, so nothing is sent, as if the server did not answer.
func TestUnsentLinesHaveALimit(t *testing.T) {
	log := &warnings{}
	w := NewWorker("", nil, Log(log))
	job := &Job{runner: w.runner, slots: &queueSlots{}}
	isDue := func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return len(w.results.updatesDue)+len(w.results.pending) > 0
	}
	_ = job.Log("first")
	for !isDue() {
		time.Sleep(time.Millisecond)
	}
	for n := 1; n <= maxBufferedLines; n++ {
		_ = job.Log(n)
	}
	w.mu.Lock()
	lines := job.updates.lines
	if len(w.results.pending) > 0 || len(lines) != maxBufferedLines ||
		string(lines[maxBufferedLines-1]) != strconv.Itoa(maxBufferedLines) {
		t.Errorf("%d calls and %d lines wait", len(w.results.pending), len(lines))
	}
	w.mu.Unlock()
	for n := 0; n < 10; n++ {
		_ = job.Log(strings.Repeat("x", maxBufferedBytes/4-len(`""`)))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(job.updates.lines) != 4 || log.count != 1 {
		t.Errorf("%d long lines wait, after %d warnings", len(job.updates.lines), log.count)
	}
	if job.takeUpdates(math.MaxInt); job.updates.size != 0 {
		t.Errorf("%d bytes are counted without a line", job.updates.size)
	}
}
