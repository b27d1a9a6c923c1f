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

// The worker is never started, so nothing is sent. This simulates an unresponsive server.
func TestJobLogBufferIsBounded(t *testing.T) {
	log := &warnings{}
	w := NewWorker("", nil, Log(log))
	job := &jobRun{}
	job.attach(w.runner, &w.mu, w.config.log)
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
		t.Errorf("got %d pending operations and %d buffered lines, want 0 and the newest %d",
			len(w.results.pending), len(lines), maxBufferedLines)
	}
	w.mu.Unlock()
	for range 10 {
		_ = job.Log(strings.Repeat("x", maxBufferedBytes/4-len(`""`)))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(job.updates.lines) != 4 || log.count != 1 {
		t.Errorf("got %d buffered lines and %d warnings, want 4 and 1",
			len(job.updates.lines), log.count)
	}
	lines = job.takeUpdates(math.MaxInt).lines
	if last := string(lines[len(lines)-1]); !strings.Contains(last, "dropped 100007 earlier log lines") {
		t.Errorf("last line = %.100s, want the number of dropped lines", last)
	}
	if job.updates.size != 0 {
		t.Errorf("buffer size after takeUpdates() = %d, want 0", job.updates.size)
	}
}
