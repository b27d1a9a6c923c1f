package pgjson

// This file finds values whose marshal method hides their contents, as in "[REDACTED]".
//
// Comparing a value with its decoded copy is not enough. Decimals, dates and addresses come back in
// another representation, and private caches come back empty. So we look for text that has been
// replaced by other text.

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"reflect"
	"regexp"
	"strings"
)

const maskPattern = `"(?:(?i:redacted|[\[<(](?:redacted|masked|hidden|secret|filtered)[\]>)])|` +
	`[*•]{3,}|x{5,}|X{5,})"`

var (
	wholeMask    = regexp.MustCompile(`^` + maskPattern + `$`)
	containsMask = regexp.MustCompile(maskPattern + `|\*{3}`)
)

// isMasked reports whether v, which has a marshal method, is marshaled as a mask. isReadBack means
// that its JSON is meant to be decoded into the same type.
func isMasked(v reflect.Value, isReadBack bool) bool {
	// We call the application's methods on values that it may never create, such as the zero value.
	defer func() { _ = recover() }()
	text := marshalOrNil(v, jsontext.EscapeForHTML(false))
	if text == nil {
		return false
	}
	isMask := text[0] == '"' && wholeMask.Match(text)
	if !isMask && (v.CanInt() || v.CanUint() || v.CanFloat() || v.Kind() == reflect.Array) {
		return false // enums and UUIDs have no text, so don't spend time on them
	}
	decoded := reflect.New(v.Type())
	err := json.Unmarshal(text, decoded.Interface())
	if isMask {
		return err != nil || !reflect.DeepEqual(v.Interface(), decoded.Elem().Interface())
	}
	if v.Kind() == reflect.String && v.Len() > 0 && (string(text) == `""` || string(text) == "null") {
		return isReadBack && decoded.Elem().Len() == 0
	}
	isReplaced := func(isStrict bool) bool {
		search := replacementSearch{isStrict: isStrict}
		return search.visit(v, decoded.Elem())
	}
	looksMasked := func() bool {
		zero := reflect.New(v.Type()).Elem()
		return containsMask.Match(text) ||
			bytes.Equal(text, marshalOrNil(zero, jsontext.EscapeForHTML(false)))
	}
	return err == nil && (isReadBack && isReplaced(false) || isReplaced(true) && looksMasked())
}

// replacementSearch compares a value with its decoded copy, looking for a string that has other
// text in the copy. Text that is merely left out does not count, as with a json:"-" tag.
type replacementSearch struct {
	// Also compare unexported fields and slices, which often differ harmlessly.
	isStrict bool
	visited  map[reference]bool
}

func (s *replacementSearch) visit(v, decoded reflect.Value) bool {
	if !v.IsValid() || !decoded.IsValid() || v.Type() != decoded.Type() {
		return false
	}
	switch v.Kind() {
	case reflect.String:
		if s.isStrict { // a private field may have the text as it was parsed, such as "v0.0.0"
			return v.Len() > 0 && !strings.Contains(v.String(), decoded.String())
		}
		return v.Len() > 0 && decoded.Len() > 0 && v.String() != decoded.String()
	case reflect.Interface:
		return s.visit(v.Elem(), decoded.Elem())
	case reflect.Pointer:
		return s.enter(v, decoded) && s.visit(v.Elem(), decoded.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			isCompared := s.isStrict || v.Type().Field(i).IsExported()
			if isCompared && s.visit(v.Field(i), decoded.Field(i)) {
				return true
			}
		}
	case reflect.Slice:
		if !s.isStrict || v.Len() == 0 || decoded.Len() == 0 || !s.enter(v, decoded) {
			return false
		}
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return !bytes.Equal(v.Bytes(), decoded.Bytes())
		}
		for i := range min(v.Len(), decoded.Len()) {
			if s.visit(v.Index(i), decoded.Index(i)) {
				return true
			}
		}
	case reflect.Map:
		if !s.enter(v, decoded) || !decoded.CanInterface() {
			return false
		}
		for key, element := range decoded.Seq2() {
			if s.visit(v.MapIndex(key), element) {
				return true
			}
		}
	}
	return false
}

// enter reports whether two pointers, slices or maps have yet to be compared.
func (s *replacementSearch) enter(v, decoded reflect.Value) bool {
	target := reference{target: decoded.Type(), address: decoded.Pointer()}
	if v.Pointer() == target.address || s.visited[target] {
		return false
	}
	if s.visited == nil {
		s.visited = map[reference]bool{}
	}
	s.visited[target] = true
	return true
}
