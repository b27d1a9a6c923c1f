package pgjson

// This file recognizes tags, with which a library stores a value that JSON would change. A tag is
// an object with just the keys jobq_type and value. This library neither writes nor restores any.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// HasTag reports whether JSON text contains a tag. It is cheap unless the text has a tag's key.
func HasTag(text []byte) bool {
	if !bytes.Contains(text, []byte(`"jobq_type"`)) {
		return false
	}
	var value any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	return decoder.Decode(&value) == nil && containsTag(value)
}

func containsTag(value any) bool {
	switch value := value.(type) {
	case []any:
		return slices.ContainsFunc(value, containsTag)
	case map[string]any:
		_, hasType := value["jobq_type"].(string)
		_, hasValue := value["value"]
		return hasType && hasValue && len(value) == 2 ||
			slices.ContainsFunc(slices.Collect(maps.Values(value)), containsTag)
	}
	return false
}

// CheckUntagged returns an error if a step's result, a checkpoint or a child's result contains what
// its reader would take for a tag.
func CheckUntagged(root string, text []byte) error {
	if !HasTag(text) {
		return nil
	}
	return fmt.Errorf(`%s has an object with just the keys "jobq_type" and "value", which jobq `+
		"reserves", root)
}
