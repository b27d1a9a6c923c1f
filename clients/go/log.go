package jobq

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Logger receives the worker's log messages. A [*log/slog.Logger] implements it, and args are
// alternating keys and values. Messages about a job have the fields job_id, job_name, queue and
// attempt, plus err if the handler failed. Control characters in a message are escaped.
type Logger interface {
	Info(message string, args ...any)
	Warn(message string, args ...any)
	Error(message string, args ...any)
}

// Log sets the worker's logger. The default is slog.Default().
func Log(logger Logger) WorkerOption { return func(s *workerConfig) { s.log = logger } }

// escapingLogger keeps a job's name or error from forging log lines. slog's default handler quotes
// the fields, but writes the message as it is.
type escapingLogger struct{ next Logger }

func (l escapingLogger) Info(text string, args ...any)  { l.next.Info(escapeLine(text), args...) }
func (l escapingLogger) Warn(text string, args ...any)  { l.next.Warn(escapeLine(text), args...) }
func (l escapingLogger) Error(text string, args ...any) { l.next.Error(escapeLine(text), args...) }

func escapeLine(text string) string {
	return escapeRunes(text,
		func(c rune) bool { return unicode.In(c, unicode.Cc, unicode.Zl, unicode.Zp) })
}

// escapeRunes writes invalid UTF-8 and the matching characters as in a Go string literal.
func escapeRunes(text string, matches func(rune) bool) string {
	if utf8.ValidString(text) && !strings.ContainsFunc(text, matches) {
		return text
	}
	var escaped strings.Builder
	for text != "" {
		c, size := utf8.DecodeRuneInString(text)
		if matches(c) || c == utf8.RuneError && size == 1 {
			escaped.WriteString(strings.Trim(strconv.Quote(text[:size]), `"`))
		} else {
			escaped.WriteString(text[:size])
		}
		text = text[size:]
	}
	return escaped.String()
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
