package pgjson

// This file detects numbers that json.Unmarshal has rounded to a float64.

import (
	"bytes"
	"encoding/json"
	"iter"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

const (
	longNumberDigits = 16 // a float64 can hold every integer that has fewer digits
	maxFloatDigits   = 17 // no float64 needs more significant digits than this
)

// hasLongNumber is a cheap precheck for findRounded.
func hasLongNumber(text []byte) bool {
	digits := 0
	for _, c := range text {
		if c == '.' {
			continue
		}
		if digits++; c < '0' || c > '9' {
			digits = 0
		} else if digits == longNumberDigits {
			return true
		}
	}
	return false
}

// findRounded compares JSON with the result of decoding and reencoding it. It returns a problem if
// a number that must stay exact has been replaced by the nearest float64.
func findRounded(original, reencoded []byte, mustBeExact func(number string) bool) *valueProblem {
	gained := map[string]int{}
	for number := range largeNumbers(reencoded) {
		gained[number]++
	}
	for number := range largeNumbers(original) {
		gained[number]--
	}
	for number := range largeNumbers(original) {
		if gained[number] >= 0 || !mustBeExact(number) {
			continue
		}
		float, _ := strconv.ParseFloat(number, 64)
		rounded, _ := json.Marshal(float)
		if gained[string(rounded)] <= 0 || strconv.FormatFloat(float, 'f', -1, 64) == number {
			continue
		}
		path, _ := findInJSON(reencoded,
			func(part []byte) bool { return bytes.Contains(part, rounded) })
		return &valueProblem{path, "is a number that would lose precision as a float64: " +
			"give it a type such as int64 or json.Number instead of any"}
	}
	return nil
}

// isInteger is the rule for reading. Another language may have stored a fraction with any number of
// digits, and a reader that asks for a float64 expects it to be rounded.
func isInteger(number string) bool { return !strings.ContainsAny(number, ".eE") }

// isIntegerOrDecimal is the rule for writing. It adds fractions that cannot have been a float64.
func isIntegerOrDecimal(number string) bool {
	mantissa, _, _ := strings.Cut(strings.ToLower(number), "e")
	digits := strings.Trim(strings.Replace(mantissa, ".", "", 1), "0")
	return isInteger(number) || len(digits) > maxFloatDigits
}

// largeNumbers iterates over the numbers in valid JSON that are long or have an exponent. It omits
// their signs.
func largeNumbers(text []byte) iter.Seq[string] {
	return func(yield func(string) bool) {
		for i, inString := 0, false; i < len(text); i++ {
			switch c := text[i]; {
			case c == '\\':
				i++
			case c == '"':
				inString = !inString
			case !inString && c >= '0' && c <= '9':
				number := text[i : len(text)-len(bytes.TrimLeft(text[i:], "0123456789.eE+-"))]
				if (len(number) >= longNumberDigits || bytes.ContainsAny(number, "eE")) &&
					!yield(string(number)) {
					return
				}
				i += len(number) - 1
			}
		}
	}
}

// MayBeRejected reports whether the server could fail to parse JSON: its encoding may not support
// the text, or a number may be out of range.
func MayBeRejected(text []byte) bool {
	for number := range largeNumbers(text) {
		if _, exponent, _ := strings.Cut(strings.ToLower(number), "e"); len(exponent) > len("+308") {
			return true
		}
	}
	return bytes.Contains(text, []byte(`\u`)) ||
		slices.ContainsFunc(text, func(c byte) bool { return c >= utf8.RuneSelf })
}
