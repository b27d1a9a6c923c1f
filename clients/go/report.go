package jobq

import (
	"fmt"
	"time"
)

const (
	libraryVersion = "1.0.0-rc1"
	reportEvery    = 10 * time.Second
)

// LibraryVersion returns the version of this library.
func LibraryVersion() string { return libraryVersion }

// Version sets the application version shown in the jobq.workers view. The default is the
// JOBQ_APP_VERSION environment variable.
func Version(version string) WorkerOption { return func(w *Worker) { w.version = version } }

// report tells the view jobq.workers that the worker is alive, or that it has stopped. Only
// claimJobs calls it. It ignores errors, because the next claim finds out what is wrong.
func (w *Worker) report(started time.Time, stopped bool, limit time.Duration) {
	names, slots := w.queueList()
	_ = w.claims.rows(limit, "SELECT FROM jobq.report_worker($1, $2, $3, $4, $5, $6, $7)", []arg{
		text(w.name),
		texts(len(names), func(i int) []byte { return []byte(names[i]) }),
		text(numbers(slots)),
		text("Go " + libraryVersion),
		text(w.version),
		text(interval(time.Since(started))),
		text(fmt.Sprint(stopped)),
	}, nil)
}
