package main

import (
	"bytes"
	"encoding/json"
	"strings"
	"unicode/utf8"
)

const (
	maxResult  = 64 << 10 // bytes of output that can be a result
	maxExcerpt = 2 << 10  // bytes of output in an error
)

// capture takes any amount of output, and keeps both of its ends.
type capture struct {
	head []byte // one byte more than a result can have
	tail []byte // an excerpt
}

func (c *capture) Write(p []byte) (int, error) {
	c.head = append(c.head, first(p, maxResult+1-len(c.head))...)
	c.tail = last(append(c.tail, last(p, maxExcerpt)...), maxExcerpt)
	return len(p), nil
}

// lastLine returns up to 200 bytes from the end of the last line that is not blank.
func (c *capture) lastLine() string {
	text := last(bytes.TrimSpace(c.tail), 200)
	return storable(text[bytes.LastIndexByte(text, '\n')+1:])
}

func first(p []byte, n int) []byte {
	if len(p) > n {
		return p[:n]
	}
	return p
}

func last(p []byte, n int) []byte {
	if len(p) > n {
		return p[len(p)-n:]
	}
	return p
}

// resultOf makes the result of a job from its output. JSON stays as it is, so that no number is
// rounded. JSON with a NUL in a string does not fit into jsonb, and so it becomes a string.
func resultOf(output []byte) any {
	if len(output) == 0 || len(output) > maxResult {
		return nil
	}
	hasNUL := bytes.Contains(bytes.ReplaceAll(output, []byte(`\\`), nil), []byte(`\u0000`))
	if json.Valid(output) && utf8.Valid(output) && !hasNUL {
		return json.RawMessage(output)
	}
	return storable(output)
}

// storable replaces what PostgreSQL cannot have in a text.
func storable(output []byte) string {
	return strings.ReplaceAll(strings.ToValidUTF8(string(output), "\uFFFD"), "\x00", "\uFFFD")
}

// explained returns the text of an error: a status, and an excerpt of the output if there is one.
func explained(status string, excerpt []byte) string {
	if text := strings.TrimSpace(storable(excerpt)); text != "" {
		return status + ": " + text
	}
	return status
}
