package jobq

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
)

// encodePayload encodes a payload as JSON. It returns an error if the payload would not survive the
// round trip to the handler.
func encodePayload[T any](payload T) (json.RawMessage, error) {
	text, err := marshalStorable("payload", payload)
	switch {
	case err != nil:
	case string(text) == "{}" && hasOnlyUnexported(payload):
		err = fmt.Errorf("%T has no exported fields (capitalize the field names)", payload)
	case hasLongNumber(text):
		_, err = decodePayload[T](text)
	}
	if err != nil {
		return nil, fmt.Errorf("jobq: payload is not JSON-serializable: %w. Pass only values "+
			"that encoding/json can encode and decode", err)
	}
	return text, nil
}

var stringOrNumber = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|\d[\d.eE+-]*`)

// decodePayload is like json.Unmarshal, but returns an error if a large integer would lose
// precision by being decoded into a field of type any.
func decodePayload[T any](text []byte) (payload T, err error) {
	if raw, ok := any(&payload).(*json.RawMessage); ok {
		*raw = bytes.Clone(text)
		return payload, nil
	}
	if err = json.Unmarshal(text, &payload); err != nil || !hasLongNumber(text) {
		return payload, err
	}
	reencoded, _ := json.Marshal(payload)
	for _, token := range stringOrNumber.FindAll(text, -1) {
		if _, err := strconv.ParseUint(string(token), 10, 64); err != nil {
			continue
		}
		number, _ := strconv.ParseFloat(string(token), 64)
		rounded, _ := json.Marshal(number)
		if !bytes.Contains(reencoded, token) && bytes.Contains(reencoded, rounded) {
			return payload, fmt.Errorf("%s would lose precision as a float64: give the field an "+
				"integer type", token)
		}
	}
	return payload, nil
}

// hasLongNumber reports whether text contains 16 or more consecutive digits, which a float64 may
// not represent exactly.
func hasLongNumber(text []byte) bool {
	digits := 0
	for _, c := range text {
		if digits++; c < '0' || c > '9' {
			digits = 0
		} else if digits == 16 {
			return true
		}
	}
	return false
}

func hasOnlyUnexported(payload any) bool {
	value := reflect.Indirect(reflect.ValueOf(payload))
	if value.Kind() != reflect.Struct || value.IsZero() {
		return false
	}
	for _, field := range reflect.VisibleFields(value.Type()) {
		if field.IsExported() {
			return false
		}
	}
	return true
}
