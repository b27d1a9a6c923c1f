// Package errtext formats errors for the job history, the log and the caller.
package errtext

import (
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	maxErrorBytes    = 8000 // the server truncates errors at 8,192 bytes
	maxChainedErrors = 100  // guards against cycles in an error chain
)

// Format formats an error for storage. It includes the message, any stack trace, and details
// from wrapped errors that the message omits. The result is valid text within the server's size
// limit.
func Format(err error) string {
	parts := prependSummary(summaryLine(Message(err), rootCauses(err)), fmt.Sprintf("%+v", err))
	add := func(label, detail string) {
		if !strings.Contains(strings.Join(parts, "\n"), detail) && len(parts) < 10 {
			parts = append(parts, label+detail)
		}
	}
	for causes, i := []error{err}, 0; i < len(causes) && i < maxChainedErrors; i++ {
		if i > 0 {
			add("Caused by: ", fmt.Sprintf("%+v", causes[i]))
		}
		if e, ok := causes[i].(*pgconn.PgError); ok && e != nil {
			add("", e.Detail)
			add("", e.Hint)
		}
		causes = append(causes, DirectCauses(causes[i])...)
	}
	return Join(parts...)
}

// Message returns an error's message, without the stack trace of a panic.
func Message(err error) string {
	message, _, _ := strings.Cut(fmt.Sprint(err), "\ngoroutine ")
	return message
}

// DirectCauses returns the errors that err wraps directly.
func DirectCauses(err error) (causes []error) {
	defer func() { _ = recover() }() // Unwrap can panic, for example on a nil pointer
	switch e := err.(type) {
	case interface{ Unwrap() error }:
		causes = []error{e.Unwrap()}
	case interface{ Unwrap() []error }:
		causes = slices.Clone(e.Unwrap())
	}
	return slices.DeleteFunc(causes, func(cause error) bool { return cause == nil })
}

// rootCauses returns the messages of the error's innermost causes, depth first.
func rootCauses(err error) (roots []string) {
	pending := DirectCauses(err)
	for i := 0; len(pending) > 0 && i < maxChainedErrors; i++ {
		causes := DirectCauses(pending[0])
		if len(causes) == 0 {
			roots = append(roots, Message(pending[0]))
		}
		pending = append(causes, pending[1:]...)
	}
	return roots
}

// Join is JoinWithin for a job's error.
func Join(parts ...string) string { return JoinWithin(maxErrorBytes, parts...) }

// JoinWithin joins the parts with newlines. To fit in maxBytes, it cuts the middle out of the
// longest parts, so that one long part cannot crowd out the others.
func JoinWithin(maxBytes int, parts ...string) string {
	const marker = " [...] "
	order := make([]int, len(parts))
	for i, part := range parts {
		order[i], parts[i] = i, strings.ReplaceAll(strings.ToValidUTF8(part, "?"), "\x00", `\x00`)
	}
	slices.SortFunc(order, func(a, b int) int { return len(parts[a]) - len(parts[b]) })
	bytesLeft := maxBytes - (len(parts) - 1) // for the newlines
	for done, i := range order {
		if share := bytesLeft / (len(parts) - done); len(parts[i]) > share {
			half := (share - len(marker)) / 2
			parts[i] = strings.ToValidUTF8(parts[i][:half]+marker+parts[i][len(parts[i])-half:], "")
		}
		bytesLeft -= len(parts[i])
	}
	return strings.Join(parts, "\n")
}

func FromPanic(p any) error {
	message := fmt.Sprint("panic: ", p)
	err, _ := p.(error)
	parts := prependSummary(summaryLine(message, rootCauses(err)), message)
	return errors.New(Join(append(parts, string(debug.Stack()))...))
}

// Escape writes invalid UTF-8 and the matching characters as in a Go string literal.
func Escape(text string, matches func(rune) bool) string {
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
