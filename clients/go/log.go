package jobq

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Logger receives the worker's log messages. A [*log/slog.Logger] implements it, and args are
// alternating keys and values. Messages about a job have the fields job_id, job_name, queue and
// attempt, plus err if the handler failed.
type Logger interface {
	Info(message string, args ...any)
	Warn(message string, args ...any)
	Error(message string, args ...any)
}

// Log sets the worker's logger. The default is slog.Default().
func Log(logger Logger) WorkerOption { return func(s *workerConfig) { s.log = logger } }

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

// String identifies the job as it appears in the worker's log.
func (j *Job) String() string { return fmt.Sprintf("job %d (%s)", j.ID, j.Name) }

func (j *Job) logger() Logger {
	if j.runner == nil {
		return j.performWorker.config.log
	}
	return j.runner.log
}

// log logs a message prefixed with the job's ID and name. level is a Logger method, such as Warn.
func (j *Job) log(level func(string, ...any), message string, extra ...any) {
	fields := []any{"job_id", j.ID, "job_name", j.Name, "queue", j.Queue, "attempt", j.Attempt}
	level(j.String()+" "+message, append(fields, extra...)...)
}
