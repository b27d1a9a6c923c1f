package jobq

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"jobq/internal/dbconn"
)

const (
	libraryVersion = "1.0.0-rc4"
	reportInterval = 10 * time.Second

	reportWorkerSQL = "SELECT FROM jobq.report_worker($1, $2, $3, $4, $5, $6, $7)"
)

// LibraryVersion returns the version of this library.
func LibraryVersion() string { return libraryVersion }

// workerReporter keeps the worker's rows in the jobq.workers view up to date. It belongs to the
// claim loop.
type workerReporter struct {
	*workerConfig
	slots *slotManager
	conn  *dbconn.Conn

	startedAt time.Time
	sentAt    time.Time
}

func (r *workerReporter) isDue() bool { return time.Since(r.sentAt) >= reportInterval }

// invalidate makes the next report due immediately.
func (r *workerReporter) invalidate() { r.sentAt = time.Time{} }

func (r *workerReporter) sendAlive() {
	r.sentAt = time.Now()
	r.send(false)
}

func (r *workerReporter) sendStopped() { r.send(true) }

// send calls jobq.report_worker. It ignores errors, because the next claim will hit the same
// problem.
func (r *workerReporter) send(stopped bool) {
	names, slots := r.slots.list()
	args := []dbconn.Param{
		dbconn.Text(r.name),
		dbconn.TextArray(len(names), func(i int) []byte { return []byte(names[i]) }),
		dbconn.Text(intArray(slots)),
		dbconn.Text("Go " + libraryVersion),
		dbconn.Text(r.version),
		dbconn.Text(formatInterval(time.Since(r.startedAt))),
		dbconn.Text(fmt.Sprint(stopped)),
	}
	_ = r.conn.Query(0, reportWorkerSQL, args, nil)
}

const maxLoggedQueues = 10

func logStartup(log Logger, worker string, queues Queues) {
	var labels []string
	for i, name := range slices.Sorted(maps.Keys(queues)) {
		if i == maxLoggedQueues {
			labels = append(labels, fmt.Sprintf("and %d more", len(queues)-i))
			break
		}
		unit := "slots"
		if queues[name] == 1 {
			unit = "slot"
		}
		labels = append(labels, fmt.Sprintf("%s (%d %s)", name, queues[name], unit))
	}
	list := cmp.Or(strings.Join(labels, ", "), "none")
	log.Info(fmt.Sprintf("worker %q started on queues: %s", worker, list),
		"worker", worker, "queues", queues)
}
