package jobq

import (
	"strconv"
	"testing"
	"time"
)

// The worker does not run, so nothing is sent, as if the server did not answer.
func TestUnsentLinesHaveALimit(t *testing.T) {
	w := NewWorker("", nil)
	job := &Job{w: w, q: &queue{}}
	isDue := func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return len(w.noting)+len(w.out) > 0
	}
	_ = job.Log("first")
	for !isDue() {
		time.Sleep(time.Millisecond)
	}
	for n := 1; n <= maxLines; n++ {
		_ = job.Log(n)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	lines := job.notes.lines
	if len(w.out) > 0 || len(lines) != maxLines || string(lines[maxLines-1]) != strconv.Itoa(maxLines) {
		t.Errorf("%d calls and %d lines wait", len(w.out), len(lines))
	}
}
