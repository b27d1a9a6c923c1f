package main

// This file converts a command's output or an HTTP response body to the job's result.

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"
)

const notText = ", at a byte that is NUL or not UTF-8"

// jobResult is a result that never fails its job, since the command or request has succeeded.
type jobResult struct{ value any }

// OptionalResult tells the library to complete even a child job or batch member if the value is too
// large for the queue.
func (r jobResult) OptionalResult() any { return r.value }

// outputToResult converts output to a job result, or nil if it is empty. JSON is passed through
// verbatim to preserve numeric precision, and other text becomes a string. Output that must be cut
// becomes the libraries' marker for a dropped result.
func outputToResult(output []byte) any {
	switch size := storableBytes(output); {
	case len(output) == 0:
		return nil
	case size < len(output):
		reason := fmt.Sprintf("the output was cut after %d bytes", size)
		if len(output) <= maxResultBytes || size <= maxResultBytes-utf8.UTFMax {
			reason += notText
		}
		return jobResult{map[string]string{"jobq_dropped": reason, "output": string(output[:size])}}
	case json.Valid(output) && survivesJSONB(output):
		return jobResult{json.RawMessage(output)}
	}
	return jobResult{string(output)}
}

// storableBytes returns the length of the longest prefix that can be stored as text.
func storableBytes(output []byte) (size int) {
	for size < len(output) {
		c, width := utf8.DecodeRune(output[size:])
		if c == 0 || c == utf8.RuneError && width == 1 || size+width > maxResultBytes {
			break
		}
		size += width
	}
	return size
}

var hugeExponentPattern = regexp.MustCompile(`[eE][+-]?0*[1-9]\d{3}`)

// survivesJSONB reports whether PostgreSQL would store valid JSON without changing its meaning.
func survivesJSONB(text []byte) bool {
	decoder := jsontext.NewDecoder(bytes.NewReader(text)) // rejects duplicate keys and lone surrogates
	for {
		token, err := decoder.ReadToken()
		if err != nil {
			return err == io.EOF
		}
		switch value := token.String(); {
		case token.Kind() != jsontext.KindNumber:
			if strings.Contains(value, "\x00") {
				return false
			}
		case decoder.StackDepth() == 0:
			// A number on its own may only look like one, as a commit hash can, so it must keep its
			// spelling.
			isNegativeZero := value[0] == '-' && strings.Trim(value, "-0.") == ""
			return !isNegativeZero && !strings.ContainsAny(value, "eE")
		case hugeExponentPattern.MatchString(value): // it may be out of range
			return false
		}
	}
}
