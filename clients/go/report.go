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
func Version(version string) WorkerOption { return func(s *settings) { s.version = version } }

// report keeps the worker's rows in the jobq.workers view up to date. It belongs to the claim loop.
type report struct {
	*settings
	slots *slots
	conn  *connection

	startedAt time.Time
	sentAt    time.Time
}

func (r *report) isDue() bool { return time.Since(r.sentAt) >= reportEvery }

// invalidate makes the next report due immediately.
func (r *report) invalidate() { r.sentAt = time.Time{} }

func (r *report) sendAlive() {
	r.sentAt = time.Now()
	r.send(false, 5*time.Second)
}

func (r *report) sendStopped() { r.send(true, time.Second) }

// send ignores errors, because the next claim detects the same problem.
func (r *report) send(stopped bool, limit time.Duration) {
	names, slots := r.slots.list()
	_ = r.conn.rows(limit, "SELECT FROM jobq.report_worker($1, $2, $3, $4, $5, $6, $7)", []arg{
		text(r.name),
		texts(len(names), func(i int) []byte { return []byte(names[i]) }),
		text(numbers(slots)),
		text("Go " + libraryVersion),
		text(r.version),
		text(interval(time.Since(r.startedAt))),
		text(fmt.Sprint(stopped)),
	}, nil)
}
