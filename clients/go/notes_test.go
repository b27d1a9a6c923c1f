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
	job := &Job{runner: w.runner, q: &queue{}}
	isDue := func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return len(w.results.notesDue)+len(w.results.pending) > 0
	}
	_ = job.Log("first")
	for !isDue() {
		time.Sleep(time.Millisecond)
	}
	for n := 1; n <= maxLines; n++ {
		_ = job.Log(n)
	}
	w.mu.Lock()
	lines := job.notes.lines
	if len(w.results.pending) > 0 || len(lines) != maxLines ||
		string(lines[maxLines-1]) != strconv.Itoa(maxLines) {
		t.Errorf("%d calls and %d lines wait", len(w.results.pending), len(lines))
	}
	w.mu.Unlock()
	for n := 0; n < 10; n++ {
		_ = job.Log(strings.Repeat("x", maxLineBytes/4-len(`""`)))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(job.notes.lines) != 4 || log.count != 1 {
		t.Errorf("%d long lines wait, after %d warnings", len(job.notes.lines), log.count)
	}
	if job.takeNotes(math.MaxInt); job.notes.size != 0 {
		t.Errorf("%d bytes are counted without a line", job.notes.size)
	}
}
