package jobq

import (
	"fmt"
	"strings"
	"time"
)

const (
	libraryVersion = "1.0.0-rc1"
	reportEvery    = 10 * time.Second
)

// LibraryVersion returns the version of this library.
func LibraryVersion() string { return libraryVersion }

// Version is the version of the application, for the view jobq.workers. The default is the value of
// the environment variable JOBQ_APP_VERSION.
func Version(version string) WorkerOption { return func(w *Worker) { w.version = version } }

// report tells the view jobq.workers that the worker is alive, or that it has stopped. Only
// claimJobs calls it. It ignores errors, because the next claim finds out what is wrong.
func (w *Worker) report(started time.Time, stopped bool, limit time.Duration) {
	slots := make([]string, len(w.queues))
	for i, q := range w.queues {
		slots[i] = fmt.Sprint(q.slots)
	}
	_ = w.claims.rows(limit, "SELECT FROM jobq.report_worker($1, $2, $3, $4, $5, $6, $7)", []arg{
		text(w.name),
		texts(len(w.queues), func(i int) []byte { return []byte(w.queues[i].name) }),
		text("{" + strings.Join(slots, ",") + "}"),
		text("Go " + libraryVersion),
		text(w.version),
		text(interval(time.Since(started))),
		text(fmt.Sprint(stopped)),
	}, nil)
}
