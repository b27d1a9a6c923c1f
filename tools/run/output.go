package main

import (
	"bytes"
	"encoding/json"
	"strings"
	"unicode/utf8"
)

const (
	maxResultBytes  = 64 << 10 // bytes of output that can be a result
	maxExcerptBytes = 2 << 10  // bytes of output in an error
)

// outputCapture takes any amount of output, and keeps both of its ends.
type outputCapture struct {
	head []byte // one byte more than a result can have
	tail []byte // an excerpt
}

func (c *outputCapture) Write(p []byte) (int, error) {
	c.head = append(c.head, firstBytes(p, maxResultBytes+1-len(c.head))...)
	c.tail = lastBytes(append(c.tail, lastBytes(p, maxExcerptBytes)...), maxExcerptBytes)
	return len(p), nil
}

// lastLine returns up to 200 bytes from the end of the last line that is not blank.
func (c *outputCapture) lastLine() string {
	text := lastBytes(bytes.TrimSpace(c.tail), 200)
	return sanitizeText(text[bytes.LastIndexByte(text, '\n')+1:])
}

func firstBytes(p []byte, n int) []byte {
	if len(p) > n {
		return p[:n]
	}
	return p
}

func lastBytes(p []byte, n int) []byte {
	if len(p) > n {
		return p[len(p)-n:]
	}
	return p
}

// outputToResult makes the result of a job from its output. JSON stays as it is, so that no number is
// rounded. JSON with a NUL in a string does not fit into jsonb, and so it becomes a string.
func outputToResult(output []byte) any {
	if len(output) == 0 || len(output) > maxResultBytes {
		return nil
	}
	hasNUL := bytes.Contains(bytes.ReplaceAll(output, []byte(`\\`), nil), []byte(`\u0000`))
	if json.Valid(output) && utf8.Valid(output) && !hasNUL {
		return json.RawMessage(output)
	}
	return sanitizeText(output)
}

// sanitizeText replaces what PostgreSQL cannot have in a text.
func sanitizeText(output []byte) string {
	return strings.ReplaceAll(strings.ToValidUTF8(string(output), "\uFFFD"), "\x00", "\uFFFD")
}

// withExcerpt returns the text of an error: a status, and an excerpt of the output if there is one.
func withExcerpt(status string, excerpt []byte) string {
	if text := strings.TrimSpace(sanitizeText(excerpt)); text != "" {
		return status + ": " + text
	}
	return status
}
