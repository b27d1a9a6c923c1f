// Package pgjson converts the application's values to and from JSON. Each conversion either keeps
// all of the data or fails. Errors give the path and type of the offending value, but not its
// contents, which may be secret.
package pgjson

import (
	"bytes"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// Encode returns JSON that has all of a value's data. It is for values whose reader chooses
// the type: job results, signals and headers. Paths in errors start with root.
func Encode(root string, value any) ([]byte, error) { return EncodeAs(root, value, nil) }

// EncodeRoundTrip is like Encode, but also checks that the data survives being decoded into
// the value's own type. It is for checkpoints and the results of child jobs.
func EncodeRoundTrip(root string, value any) ([]byte, error) {
	return EncodeAs(root, value, reflect.TypeOf(value))
}

// EncodePayload is like EncodeRoundTrip, but for a value that will be decoded into a T.
func EncodePayload[T any](payload T) (json.RawMessage, error) {
	text, err := EncodeAs("payload", payload, reflect.TypeFor[T]())
	if err != nil {
		return nil, fmt.Errorf("jobq: payload is not JSON-serializable: %w", err)
	}
	return text, nil
}

// EncodeAs encodes a value that will be decoded into readAs, which is nil if that type is unknown.
func EncodeAs(root string, value any, readAs reflect.Type) ([]byte, error) {
	return encode(root, value, readAs, valueCheck{})
}

// EncodeForDisplay is like Encode, but lets secrets mask themselves. It is for logs and progress.
func EncodeForDisplay(root string, value any) ([]byte, error) {
	return encode(root, value, nil, valueCheck{allowsMasks: true})
}

func encode(root string, value any, readAs reflect.Type, check valueCheck) ([]byte, error) {
	if summary, ok := summarizeExec(value); ok {
		return json.Marshal(summary)
	}
	if problem := check.visit(reflect.ValueOf(value), 0); problem != nil {
		return nil, problem.under(root)
	}
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	if check.sawRawJSON || check.sawMarshaler {
		if problem := findUnstorable(text, check.sawMarshaler); problem != nil {
			return nil, problem.under(root)
		}
	}
	if check.sawMarshaler && bytes.Contains(text, replacementCharacter) {
		check.findsRepairs, check.allowsMasks = true, true
		if problem := check.visit(reflect.ValueOf(value), 0); problem != nil {
			return nil, problem.under(root)
		}
	}
	if readAs == nil || readAs == rawMessageType || check.oneWay == nil && !hasLongNumber(text) {
		return text, nil
	}
	decoded := reflect.New(readAs)
	if json.Unmarshal(text, decoded.Interface()) != nil {
		return text, nil // a reader with this type gets an error, and others are not affected
	}
	reencoded, err := json.Marshal(decoded.Elem().Interface())
	if problem := findRounded(text, reencoded, isIntegerOrDecimal); problem != nil {
		return nil, problem.under(root)
	}
	if check.oneWay != nil && (err != nil || !bytes.Equal(AsStored(text), AsStored(reencoded))) {
		return nil, fmt.Errorf("%s would come back changed, because %s has a method to marshal "+
			"it, but none to unmarshal it", root, check.oneWay)
	}
	return text, nil
}

type execSummary struct {
	RowsAffected int64 `json:"rows_affected"`
}

// summarizeExec returns the data in the result of a driver's Exec method, which has only unexported
// fields. Steps and handlers often end by returning that result.
func summarizeExec(value any) (summary any, ok bool) {
	switch result := value.(type) {
	case pgconn.CommandTag:
		return result.String(), true
	case driver.RowsAffected:
		return execSummary{int64(result)}, true
	case sql.Result:
		if reflect.TypeOf(result).PkgPath() == "database/sql" {
			rows, err := result.RowsAffected()
			return execSummary{rows}, err == nil
		}
	}
	return nil, false
}

// Decode is like json.Unmarshal, but fails if a large integer is rounded, as it is in a field
// of type any. Errors that match keep are returned with their contents.
func Decode(root string, text []byte, target any, keep func(error) bool) error {
	if raw, ok := target.(*json.RawMessage); ok && raw != nil {
		*raw = bytes.Clone(text)
		return nil
	}
	if tag, ok := target.(*pgconn.CommandTag); ok && text[0] == '"' {
		var summary string
		err := json.Unmarshal(text, &summary)
		*tag = pgconn.NewCommandTag(summary)
		return err
	}
	if result, ok := target.(*sql.Result); ok && text[0] == '{' {
		var summary execSummary
		err := json.Unmarshal(text, &summary)
		*result = driver.RowsAffected(summary.RowsAffected)
		return err
	}
	if err := jsonv2.Unmarshal(text, target, optionsFor(target)); err != nil {
		return withoutContents(err, keep)
	}
	if hasLongNumber(text) {
		return CheckIntegers(root, text, target)
	}
	return nil
}

// untypedOptions enable the fast path for values of type any, which can't merge duplicate names.
var untypedOptions = jsonv2.JoinOptions(
	json.DefaultOptionsV1(), jsontext.AllowDuplicateNames(false))

// optionsFor returns options that decode jsonb into target as json.Unmarshal does. jsonb has no
// duplicate names, but two names can match one struct field, or be the same integer key.
func optionsFor(target any) json.Options {
	if v := reflect.ValueOf(target); v.Kind() == reflect.Pointer && v.NumMethod() == 0 {
		if v = v.Elem(); v.IsValid() && isUntyped(v.Type()) && v.IsZero() {
			return untypedOptions
		}
	}
	return json.DefaultOptionsV1()
}

// isUntyped reports whether t is any, map[string]any or []any, under whatever name.
func isUntyped(t reflect.Type) bool {
	return reflect.TypeFor[map[string]any]().ConvertibleTo(t) ||
		reflect.TypeFor[[]any]().ConvertibleTo(t)
}

// CheckIntegers returns an error if decoding text into target has rounded an integer.
func CheckIntegers(root string, text []byte, target any) error {
	reencoded, _ := json.Marshal(target)
	if problem := findRounded(text, reencoded, isInteger); problem != nil {
		return problem.under(root)
	}
	return nil
}

var quotedText = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// withoutContents removes the input from a decoding error. encoding/json includes numbers and invalid
// map keys, and parsers such as that of time.Time quote their input.
func withoutContents(err error, keep func(error) bool) error {
	if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		var input string
		mismatch.Value, input, _ = strings.Cut(mismatch.Value, " ")
		// The path to an invalid key ends with that key, escaped as in a JSON Pointer.
		key := "." + string(jsontext.Pointer("").AppendToken(input)[1:])
		if parent, isKey := strings.CutSuffix("."+mismatch.Field, key); isKey {
			mismatch.Field = strings.TrimPrefix(parent, ".")
		}
		if _, quotesInput := mismatch.Err.(*json.SyntaxError); quotesInput {
			mismatch.Err = nil
		}
	}
	if keep(err) || !quotedText.MatchString(err.Error()) {
		return err
	}
	return errors.New(quotedText.ReplaceAllString(err.Error(), `"..."`))
}

func Coalesce(a, b []byte) []byte {
	if a != nil {
		return a
	}
	return b
}
