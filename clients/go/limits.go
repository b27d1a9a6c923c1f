package jobq

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"
)

// UntilEmpty stops the worker once no job is ready and its running jobs have finished. Off by
// default.
func UntilEmpty() WorkerOption { return func(w *Worker) { w.limits.untilEmpty = true } }

// MaxJobs stops the worker after it has claimed and finished this many jobs. The default is no
// limit. Jobs released or snoozed during [Worker.Pause] do not count.
func MaxJobs(n int) WorkerOption { return func(w *Worker) { w.limits.maxJobs = n } }

// MaxMemory stops the worker once the process uses more than this many bytes. Running jobs finish
// first. The default is no limit.
func MaxMemory(bytes int64) WorkerOption { return func(w *Worker) { w.limits.maxMemory = bytes } }

// limits let a worker end by itself. Only the goroutine of the claims uses them, except for
// taken, which the lock of the worker protects.
type limits struct {
	untilEmpty bool
	maxJobs    int
	maxMemory  int64 // 0: no limit
	taken      int   // jobs that were claimed, and have a handler
	reached    bool
	reason     string // which limit was reached
}

// allowClaim tells whether the worker is within its limits. The caller has locked the worker.
func (w *Worker) allowClaim(jobless bool) bool {
	l := &w.limits
	switch {
	case l.reached:
	case l.taken >= l.maxJobs && jobless: // until then, a job can still cease to count
		w.reach(fmt.Sprintf("it has taken %d jobs", l.taken))
	// A worker that is too large from its start still runs a job, so that the queue moves.
	case l.maxMemory > 0 && l.taken > 0 && residentBytes() > l.maxMemory:
		w.reach(fmt.Sprintf("it uses more than %d bytes of memory", l.maxMemory))
	}
	return !l.reached
}

// count adds n to the taken jobs if the job has a handler. The caller has locked the worker.
func (w *Worker) count(job *Job, n int) {
	if w.handlers.of(job) != nil {
		w.limits.taken += n
	}
}

func (w *Worker) reach(why string) {
	w.limits.reached, w.limits.reason = true, why
	w.log.Info("the worker takes no more jobs: " + why)
}

// residentBytes returns the memory of this process. Without /proc it is what Go holds.
func residentBytes() int64 {
	var size, pages int64
	if text, err := os.ReadFile("/proc/self/statm"); err == nil {
		_, _ = fmt.Sscan(string(text), &size, &pages)
		return pages * int64(os.Getpagesize())
	}
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.Sys - stats.HeapReleased)
}

// endIfEmpty is called when the worker has no job, and its claims have found none in any queue.
// Jobs that only wait for a rate limit keep it running.
func (w *Worker) endIfEmpty() {
	heldBack := false
	queues, _ := w.queueList()
	names := texts(len(queues), func(i int) []byte { return []byte(queues[i]) })
	err := w.claims.rows(5*time.Second, "SELECT 1 FROM jobq._held_back($1::text[])",
		[]arg{names}, func([][]byte) { heldBack = true })
	if err != nil || heldBack {
		w.sleep(100 * time.Millisecond)
	} else {
		w.reach("its queues are empty")
	}
}

// endIfRefused stops a worker with UntilEmpty that has no job, if the server refuses one of its
// queues, because that one would never become empty. The caller has locked the worker.
func (w *Worker) endIfRefused() {
	for _, q := range w.queues {
		if q.problem != "" && !w.stopping {
			w.err = errors.New("jobq: " + q.problem)
			w.stop()
		}
	}
}
