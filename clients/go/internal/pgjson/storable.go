package pgjson

// This file finds text that PostgreSQL cannot store. Leaving that to the server would abort the
// application's transaction without identifying the field.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"jobq/internal/errtext"
)

const (
	reasonNUL  = "contains a NUL character, which PostgreSQL cannot store"
	reasonUTF8 = "is not valid UTF-8: truncate strings only at character boundaries, or use []byte"
)

// escapePattern matches a JSON escape sequence, or a valid surrogate pair. Its groups match NUL, a
// lone surrogate, and the stand-in for invalid UTF-8 that third-party encoders write.
var escapePattern = regexp.MustCompile(
	`(?i)\\ud[89ab]..\\ud[c-f]..|(\\u0000)|(\\ud[89a-f]..)|(\\ufffd)|\\.`)

// nulOrSurrogateEscape is a cheap precheck that lets most values skip the escapePattern scan.
var nulOrSurrogateEscape = regexp.MustCompile(`\\u(0000|[dDfF])`)

// unstorableReason explains why PostgreSQL cannot store a string, or returns "" if it can.
func unstorableReason(text string) string {
	switch {
	case !utf8.ValidString(text):
		return reasonUTF8
	case strings.IndexByte(text, 0) >= 0:
		return reasonNUL
	}
	return ""
}

// unstorableJSONReason is like unstorableReason, but for JSON. mayBeRepaired means that a marshal
// method may already have replaced invalid UTF-8 in it.
func unstorableJSONReason(text []byte, mayBeRepaired bool) string {
	if !utf8.Valid(text) {
		return reasonUTF8
	}
	if !nulOrSurrogateEscape.Match(text) {
		return ""
	}
	for _, match := range escapePattern.FindAllSubmatch(text, -1) {
		if match[1] != nil {
			return reasonNUL
		} else if match[2] != nil || match[3] != nil && mayBeRepaired {
			return reasonUTF8
		}
	}
	return ""
}

// findUnstorable locates the cause of an unstorableJSONReason, or returns nil if there is none.
func findUnstorable(text []byte, mayBeRepaired bool) *valueProblem {
	isUnstorable := func(part []byte) bool { return unstorableJSONReason(part, mayBeRepaired) != "" }
	if !isUnstorable(text) {
		return nil
	}
	path, part := findInJSON(text, isUnstorable)
	reason := unstorableJSONReason(part, mayBeRepaired)
	if part[0] == '{' {
		reason = "has a key that " + reason
	}
	return &valueProblem{path, reason}
}

// findInJSON descends into arrays and objects for as long as an element matches. It returns the
// innermost match and its path.
func findInJSON(text []byte, matches func([]byte) bool) (path string, part []byte) {
	var elements []json.RawMessage
	var members map[string]json.RawMessage
	if json.Unmarshal(text, &elements) == nil {
		for i, element := range elements {
			if matches(element) {
				path, part = findInJSON(element, matches)
				return fmt.Sprintf("[%d]%s", i, path), part
			}
		}
	} else if json.Unmarshal(text, &members) == nil {
		for key, member := range members {
			if matches(member) {
				path, part = findInJSON(member, matches)
				return "." + key + path, part
			}
		}
	}
	return "", text
}

// Escape writes NUL and invalid UTF-8 as in a Go string literal, such as \xff.
func Escape(text string) string {
	if unstorableReason(text) == "" { // much faster than examining each character
		return text
	}
	return errtext.Escape(text, func(c rune) bool { return c == 0 })
}

// EscapeJSON is like Escape, but for the strings in JSON.
func EscapeJSON(text []byte) []byte {
	return escapePattern.ReplaceAllFunc(bytes.ToValidUTF8(text, replacementCharacter),
		func(escape []byte) []byte {
			if unstorableJSONReason(escape, false) != "" {
				return append([]byte(`\`), escape...)
			}
			return escape
		})
}
