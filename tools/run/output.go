package main

import (
	"bytes"
	"strings"
)

const (
	maxResultBytes  = 64 << 10 // largest output that is stored as the job's result
	maxExcerptBytes = 2 << 10  // how much output to quote in an error
)

// outputCapture is an io.Writer that retains only the beginning and end of the output.
type outputCapture struct {
	head []byte // up to maxResultBytes+1 bytes, so that overflow is detectable
	tail []byte // the last maxExcerptBytes bytes
}

func (c *outputCapture) Write(p []byte) (int, error) {
	c.head = append(c.head, firstBytes(p, maxResultBytes+1-len(c.head))...)
	c.tail = lastBytes(append(c.tail, lastBytes(p, maxExcerptBytes)...), maxExcerptBytes)
	return len(p), nil
}

// lastLine returns the last non-blank line, limited to its final 200 bytes.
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

// sanitizeText replaces NUL bytes and invalid UTF-8, which PostgreSQL cannot store as text.
func sanitizeText(output []byte) string {
	return strings.ReplaceAll(strings.ToValidUTF8(string(output), "\uFFFD"), "\x00", "\uFFFD")
}

// withExcerpt builds an error message from a status and an optional output excerpt.
func withExcerpt(status string, excerpt []byte) string {
	if text := strings.TrimSpace(sanitizeText(excerpt)); text != "" {
		return status + ": " + text
	}
	return status
}
