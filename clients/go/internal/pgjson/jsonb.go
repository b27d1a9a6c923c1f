package pgjson

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strconv"
	"strings"
)

// AsStored returns valid JSON as the server would return it from a jsonb column, so that a job's
// first run sees exactly what a replay will see. Among other things, jsonb sorts keys, drops
// duplicate keys, and has no exponents or negative zero.
func AsStored(text []byte) []byte {
	if !bytes.ContainsAny(text, `{[\-eE`) { // a scalar that jsonb leaves alone
		return text
	}
	var value any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if decoder.Decode(&value) != nil {
		return text
	}
	return appendJSONB(make([]byte, 0, len(text)), value)
}

func appendJSONB(out []byte, value any) []byte {
	separator := ""
	switch value := value.(type) {
	case map[string]any:
		out = append(out, '{')
		for _, key := range slices.SortedFunc(maps.Keys(value), compareKeys) {
			out = AppendString(append(out, separator...), key)
			out, separator = appendJSONB(append(out, ": "...), value[key]), ", "
		}
		return append(out, '}')
	case []any:
		out = append(out, '[')
		for _, element := range value {
			out, separator = appendJSONB(append(out, separator...), element), ", "
		}
		return append(out, ']')
	case string:
		return AppendString(out, value)
	case json.Number:
		return append(out, asNumeric(string(value))...)
	case bool:
		return strconv.AppendBool(out, value)
	}
	return append(out, "null"...)
}

func compareKeys(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) }

// AppendString appends text as a JSON string. Unlike json.Marshal, it keeps invalid UTF-8.
func AppendString(out []byte, text string) []byte {
	out = append(out, '"')
	for _, c := range []byte(text) {
		if c >= ' ' && c != '"' && c != '\\' {
			out = append(out, c)
		} else if i := strings.IndexByte("\"\\\b\f\n\r\t", c); i >= 0 {
			out = append(out, '\\', `"\bfnrt`[i])
		} else {
			out = fmt.Appendf(out, `\u%04x`, c)
		}
	}
	return append(out, '"')
}

// asNumeric formats a JSON number as PostgreSQL's numeric type does.
func asNumeric(number string) string {
	mantissa, exponent, hasExponent := strings.Cut(strings.ToLower(number), "e")
	if !hasExponent && !strings.HasPrefix(number, "-0") {
		return number
	}
	value, ok := new(big.Rat).SetString(number)
	if !ok { // out of range, so the server will reject it
		return number
	}
	_, fraction, _ := strings.Cut(mantissa, ".")
	shift, _ := strconv.Atoi(exponent)
	return value.FloatString(max(len(fraction)-shift, 0))
}
