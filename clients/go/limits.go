package jobq

import (
	"fmt"
	"os"
	"runtime"
)

// workerLimits tracks the conditions that stop a worker automatically, such as MaxJobs and
// MaxMemory.
type workerLimits struct {
	*workerConfig

	claimedJobs int // claimed jobs that have a handler; protected by the worker's mutex

	// Only used by the claim loop.
	reached bool
	reason  string // which limit was reached
}

// countJob counts a claimed job toward MaxJobs. The caller must hold mu.
func (l *workerLimits) countJob(job *jobRun) {
	job.countsTowardLimit = true
	l.claimedJobs++
}

// discountJob undoes countJob for a job that was released. Otherwise, a worker could keep reaching
// its limit without running a single job. The caller must hold mu.
func (l *workerLimits) discountJob(job *jobRun) {
	if job.countsTowardLimit {
		job.countsTowardLimit = false
		l.claimedJobs--
	}
}

// remaining returns how many more jobs MaxJobs allows.
func (l *workerLimits) remaining() int { return l.maxJobs - l.claimedJobs }

// canClaim reports whether the worker is still within its limits. The caller must hold mu.
func (l *workerLimits) canClaim(isIdle bool) bool {
	switch {
	case l.reached:
	// Wait until the worker is idle, because the count can still drop if a job is released.
	case l.claimedJobs >= l.maxJobs && isIdle:
		l.markReached(fmt.Sprintf("reached the limit of %d jobs", l.claimedJobs))
	// Run at least one job, so that a worker that starts out over the limit still makes progress.
	case l.maxMemory > 0 && l.claimedJobs > 0 && residentBytes() > l.maxMemory:
		l.markReached(fmt.Sprintf("memory usage exceeds the limit of %d bytes", l.maxMemory))
	}
	return !l.reached
}

func (l *workerLimits) markReached(reason string) {
	l.reached, l.reason = true, reason
	l.log.Info("the worker is no longer claiming jobs: " + reason)
}

// residentBytes returns the process's resident set size. If /proc is unavailable, it falls back to
// the memory held by the Go runtime.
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
