package jobq

import (
	"unicode"

	"jobq/internal/errtext"
)

// Logger receives the worker's log messages. A [*log/slog.Logger] implements it, and args are
// alternating keys and values. Messages about a job have the fields job_id, job_name, queue and
// attempt, plus err if the handler failed. Control characters in a message are escaped.
type Logger interface {
	Info(message string, args ...any)
	Warn(message string, args ...any)
	Error(message string, args ...any)
}

// escapingLogger keeps a job's name or error from forging log lines. slog's default handler quotes
// the fields, but writes the message as it is.
type escapingLogger struct{ next Logger }

func (l escapingLogger) Info(text string, args ...any)  { l.next.Info(escapeLine(text), args...) }
func (l escapingLogger) Warn(text string, args ...any)  { l.next.Warn(escapeLine(text), args...) }
func (l escapingLogger) Error(text string, args ...any) { l.next.Error(escapeLine(text), args...) }

func escapeLine(text string) string {
	return errtext.Escape(text,
		func(c rune) bool { return unicode.In(c, unicode.Cc, unicode.Zl, unicode.Zp) })
}
