package jobq

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestPayloadThatCannotRoundTripIsRejected(t *testing.T) {
	type hidden struct{ to string }
	for why, payload := range map[string]any{
		"9007199254740993 would lose":  map[string]any{"id": int64(9007199254740993)},
		"not valid UTF-8":              []string{"a\xffb"},
		"payload.To[1] contains a NUL": struct{ To []string }{[]string{`\u0000`, "\x00"}},
		"payload[0] has a key that":    []any{map[string]int{"\x00": 1}},
		"payload.cut is not valid":     map[string]string{"cut": "😀"[:2]},
		"payload[1] is not valid":      json.RawMessage(`["\ud83d\uDE00", "\uD83D"]`),
		"no exported fields (capital":  hidden{"ada"},
	} {
		if _, err := encodePayload(payload); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("encodePayload(%v) error = %v, want %q", payload, err, why)
		}
	}
	if _, err := encodePayload[any]([]any{"\ufffd \\ufffd 9007199254740993", int64(1) << 52, 6.02e23}); err != nil {
		t.Error(err)
	}
	text := []byte(`{"ID": 9007199254740993, "Other": 9007199254740995}`)
	if got, err := decodePayload[struct{ ID int64 }](text); err != nil || got.ID != 9007199254740993 {
		t.Errorf("decodePayload() = %v, %v, want ID 9007199254740993", got, err)
	}
	if got, err := decodePayload[struct{ ID any }](text); err == nil {
		t.Error("decodePayload() rounded a large integer instead of failing:", got)
	}
}
