package pgjson

import (
	"encoding/json"
	"strings"
	"syscall"
	"testing"
	"time"

	"jobq/internal/errtext"
)

func keepNone(error) bool { return false }

func TestPayloadThatCannotRoundTripIsRejected(t *testing.T) {
	type hidden struct{ to string }
	for why, payload := range map[string]any{
		"payload.id is a number that":    map[string]any{"id": int64(9007199254740993)},
		"not valid UTF-8":                []string{"a\xffb"},
		"payload.To[1] contains a NUL":   struct{ To []string }{[]string{`\u0000`, "\x00"}},
		"payload[0] has a key that":      []any{map[string]int{"\x00": 1}},
		"payload.cut is not valid":       map[string]string{"cut": "😀"[:2]},
		"payload[1] is not valid":        json.RawMessage(`["\ud83d\uDE00", "\uD83D"]`),
		"unexported field to of pgjson.": hidden{"ada"},
	} {
		if _, err := EncodePayload(payload); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("EncodePayload(%v) error = %v, want %q", payload, err, why)
		}
	}
	if _, err := EncodePayload[any]([]any{"\ufffd \\ufffd 9007199254740993", int64(1) << 52, 6.02e23}); err != nil {
		t.Error(err)
	}
	text := []byte(`{"ID": 9007199254740993, "Other": 9007199254740995}`)
	var typed struct{ ID int64 }
	if err := Decode("payload", text, &typed, keepNone); err != nil || typed.ID != 9007199254740993 {
		t.Errorf("Decode() = %v, %v, want ID 9007199254740993", typed, err)
	}
	if err := Decode("payload", text, new(struct{ ID any }), keepNone); err == nil {
		t.Error("Decode() rounded a large integer instead of failing")
	}
}

func TestErrorsOmitTheValue(t *testing.T) {
	_, rounded := EncodePayload(map[string]any{"card": int64(4242424242424242433)})
	for _, err := range []error{
		rounded,
		Decode("payload", []byte(`{"Pin": 4242}`), new(struct{ Pin int8 }), keepNone),
		Decode("payload", []byte(`{"At": "4242 secret"}`), new(struct{ At time.Time }), keepNone),
		Decode("payload", []byte(`{"N": "x4242"}`), new(struct {
			N int `json:",string"`
		}), keepNone),
	} {
		if err == nil || strings.Contains(errtext.Format(err), "4242") {
			t.Errorf("error = %v, want one without the value", err)
		}
	}
}

// A quadratic check would take minutes for these IDs.
func TestCheckOfLargeIDsIsLinear(t *testing.T) {
	ids := make([]int64, 200000)
	for i := range ids {
		ids[i] = 1541815603606036480 + int64(i)*4194305
	}
	_, err := EncodePayload(ids)
	var usage syscall.Rusage // unlike the elapsed time, this doesn't depend on the machine's load
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	if err != nil || usage.Utime.Sec > 30 {
		t.Errorf("EncodePayload() = %v after %d s of CPU time", err, usage.Utime.Sec)
	}
}
