package jobq

import (
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	maxErrorBytes = 8000 // the server cuts an error after 8,192 bytes
	maxErrors     = 100  // of a chain, which may be a circle
)

// errorText is what is stored of an error: its text, with the stack if it has one, and what that
// text leaves out of its causes. The server accepts it, and does not cut it.
func errorText(err error) string {
	parts := summarized(summary(messageOf(err), rootCauses(err)), fmt.Sprintf("%+v", err))
	add := func(label, more string) {
		if !strings.Contains(strings.Join(parts, "\n"), more) && len(parts) < 10 {
			parts = append(parts, label+more)
		}
	}
	for causes, i := []error{err}, 0; i < len(causes) && i < maxErrors; i++ {
		if i > 0 {
			add("Caused by: ", fmt.Sprintf("%+v", causes[i]))
		}
		if e, ok := causes[i].(*pgconn.PgError); ok && e != nil {
			add("", e.Detail)
			add("", e.Hint)
		}
		causes = append(causes, causesOf(causes[i])...)
	}
	return fit(parts...)
}

// messageOf returns an error's message, without the stack trace of a panic.
func messageOf(err error) string {
	message, _, _ := strings.Cut(fmt.Sprint(err), "\ngoroutine ")
	return message
}

// causesOf returns the errors that err wraps directly.
func causesOf(err error) (causes []error) {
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
	pending := causesOf(err)
	for i := 0; len(pending) > 0 && i < maxErrors; i++ {
		causes := causesOf(pending[0])
		if len(causes) == 0 {
			roots = append(roots, messageOf(pending[0]))
		}
		pending = append(causes, pending[1:]...)
	}
	return roots
}

// fit joins the parts as lines. The longest lose their middle, so that none pushes out another.
func fit(parts ...string) string {
	const gap = " [...] "
	order := make([]int, len(parts))
	for i, part := range parts {
		order[i], parts[i] = i, strings.ReplaceAll(strings.ToValidUTF8(part, "?"), "\x00", `\x00`)
	}
	slices.SortFunc(order, func(a, b int) int { return len(parts[a]) - len(parts[b]) })
	room := maxErrorBytes
	for done, i := range order {
		if share := room / (len(parts) - done); len(parts[i]) > share {
			half := (share - len(gap)) / 2
			parts[i] = strings.ToValidUTF8(parts[i][:half]+gap+parts[i][len(parts[i])-half:], "")
		}
		room -= len(parts[i])
	}
	return strings.Join(parts, "\n")
}
