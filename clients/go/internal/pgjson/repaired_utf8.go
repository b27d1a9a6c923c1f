package pgjson

// This file finds invalid UTF-8 behind a marshal method. encoding/json replaces it with U+FFFD, which
// valid text may also contain, so the JSON alone doesn't show whether data was lost.

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"reflect"
	"sync"
	"unicode/utf8"
)

var replacementCharacter = []byte("\uFFFD")

// repairsUTF8 reports whether marshaling v, which has a marshal method, replaces invalid UTF-8.
func repairsUTF8(v reflect.Value) bool {
	text := marshalOrNil(v)
	if !bytes.Contains(text, replacementCharacter) {
		return false
	}
	if marshalOrNil(v, jsontext.AllowInvalidUTF8(false)) == nil {
		return true
	}
	// That option doesn't reach a MarshalJSON method that calls json.Marshal itself.
	search := repairSearch{text, map[reference]bool{}}
	return search.visit(v)
}

// repairSearch looks through a value, including its unexported fields, for an invalid string whose
// repaired form is in the value's JSON.
type repairSearch struct {
	text    []byte
	visited map[reference]bool
}

type reference struct {
	target  reflect.Type
	address uintptr
	length  int // slices of different lengths can share an address
}

func (s repairSearch) visit(v reflect.Value) bool {
	kind := v.Kind()
	if kind == reflect.Pointer || kind == reflect.Map || kind == reflect.Slice {
		ref := reference{target: v.Type(), address: v.Pointer()}
		if kind == reflect.Slice {
			ref.length = v.Len()
		}
		if s.visited[ref] {
			return false
		}
		s.visited[ref] = true
	}
	switch kind {
	case reflect.String:
		return s.isRepaired(v.String())
	case reflect.Pointer, reflect.Interface:
		return s.visit(v.Elem())
	case reflect.Slice, reflect.Array, reflect.Map:
		if kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8 {
			return s.isRepaired(string(v.Bytes()))
		}
		for key, element := range v.Seq2() {
			if s.visit(key) || s.visit(element) {
				return true
			}
		}
	case reflect.Struct:
		if hasLock(v.Type()) { // another goroutine may be writing to it
			return false
		}
		for _, field := range v.Fields() {
			if s.visit(field) {
				return true
			}
		}
	}
	return false
}

func (s repairSearch) isRepaired(original string) bool {
	if utf8.ValidString(original) {
		return false
	}
	quoted, _ := json.Marshal(original)
	return bytes.Contains(s.text, quoted[1:len(quoted)-1])
}

func hasLock(t reflect.Type) bool {
	for field := range t.Fields() {
		if reflect.PointerTo(withoutPointer(field.Type)).Implements(reflect.TypeFor[sync.Locker]()) {
			return true
		}
	}
	return false
}
