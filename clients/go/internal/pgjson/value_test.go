package pgjson

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"reflect"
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

type (
	// nested has a marshal method that calls json.Marshal, and a field that it doesn't store.
	nested struct {
		text   string
		digest []byte
		self   *nested
	}
	rawByte  byte
	appender struct{ Kept, Lost string }
	streamed struct{ text string }
)

func (v nested) MarshalJSON() ([]byte, error) { return json.Marshal(v.text) }

func (v rawByte) MarshalText() ([]byte, error) { return []byte{byte(v)}, nil }

func (v appender) AppendText(out []byte) ([]byte, error) { return append(out, v.Kept...), nil }

func (v streamed) MarshalJSONTo(out *jsontext.Encoder) error {
	return jsonv2.MarshalEncode(out, v.text)
}

func (v *streamed) UnmarshalJSONFrom(in *jsontext.Decoder) error {
	return jsonv2.UnmarshalDecode(in, &v.text)
}

func TestCheckFollowsMarshalMethodsAndTags(t *testing.T) {
	type inner struct{ ID int }
	type withStruct struct {
		ID    int
		Inner inner `json:",embed"`
	}
	type withMap struct {
		ID   int
		Rest map[string]int `json:",embed"`
	}
	type withTwoMaps struct {
		withMap
		Raw json.RawMessage `json:",embed"`
	}
	cycle := &nested{text: "a\ufffd", digest: []byte("\xff\x00")}
	cycle.self = cycle

	for _, test := range []struct {
		value any
		why   string // empty if the value is accepted
	}{
		{[]nested{{text: "\ufffd"}, {text: "<\xff"}}, "value[1] is not valid UTF-8"},
		{cycle, ""},
		{rawByte(0xff), "value is not valid UTF-8"},
		{map[rawByte]int{0xff: 1}, "value has a key that is not valid UTF-8"},
		{appender{Kept: "\x00"}, "value contains a NUL"},
		{appender{Lost: "\x00"}, ""},
		{streamed{"a\ufffd"}, ""},
		{streamed{"a\xff"}, "value is not valid UTF-8"},
		{map[any]int{1: 1, "1": 2}, "which JSON cannot represent"},
		{map[*string]int{new("a"): 1, new("a"): 2}, "which JSON cannot represent"},
		{withStruct{1, inner{2}}, `several have the JSON name "ID"`},
		{withMap{1, map[string]int{"Rest": 2}}, ""},
		{withMap{1, map[string]int{"id": 2}}, "value.Rest has a key that conflicts with the field ID"},
		{withTwoMaps{withMap{1, map[string]int{"a": 2}}, []byte(`{}`)}, "only one map"},
	} {
		_, err := EncodeRoundTrip("value", test.value)
		if (err == nil) != (test.why == "") || err != nil && !strings.Contains(err.Error(), test.why) {
			t.Errorf("EncodeRoundTrip(%#v) error = %v, want %q", test.value, err, test.why)
		}
	}
}

func TestErrorsOmitTheValue(t *testing.T) {
	_, rounded := EncodePayload(map[string]any{"card": int64(4242424242424242433)})
	for _, err := range []error{
		rounded,
		Decode("payload", []byte(`{"Pin": 4242}`), new(struct{ Pin int8 }), keepNone),
		Decode("payload", []byte(`{"At": "4242 secret"}`), new(struct{ At time.Time }), keepNone),
		Decode("payload", []byte(`{"4242": 1}`), new(map[int8]int), keepNone),
		Decode("payload", []byte(`{"M": {"4242/a.b c": 1}}`), new(struct{ M map[int]int }), keepNone),
		Decode("payload", []byte(`{"N": "x4242"}`), new(struct {
			N int `json:",string"`
		}), keepNone),
	} {
		if err == nil || strings.Contains(errtext.Format(err), "4242") {
			t.Errorf("error = %v, want one without the value", err)
		}
	}
}

type (
	namedMap    map[string]any
	mapAsStruct map[string]any
)

func (m *mapAsStruct) UnmarshalJSONFrom(in *jsontext.Decoder) error {
	var fields struct{ ID int }
	err := jsonv2.UnmarshalDecode(in, &fields)
	*m = mapAsStruct{"id": fields.ID}
	return err
}

func TestDecodeAgreesWithUnmarshal(t *testing.T) {
	type record struct{ ID int }
	texts := []string{
		`{"ID": 1, "id": 2}`, `{"1": {}, "01": []}`, `{"a": [null, true, 1.5, "\né", {"b": {}}]}`,
		`[1, {"a": 2}]`, `[]`, `null`, `"text"`, `7`, "[\"\xff\"]",
		`{"a": [1e999, 2], "b": 3}`, `{"a"`,
	}
	for _, newTarget := range []func() any{
		func() any { return new(any) },
		func() any { return new(map[string]any) },
		func() any { return new([]any) },
		func() any { return new(namedMap) },
		func() any { return new(mapAsStruct) },
		func() any { return new(record) },
		func() any { return new(map[int]any) },
		func() any { return new(any(new(record))) },
		func() any { return &[]any{new(record)} },
		func() any { return &map[string]any{"a": 1, "kept": 2} },
		func() any { return (*any)(nil) },
		func() any { return nil },
	} {
		for _, text := range texts {
			got, want := newTarget(), newTarget()
			err := Decode("value", []byte(text), got, keepNone)
			wantErr := json.Unmarshal([]byte(text), want)
			if wantErr != nil {
				wantErr = withoutContents(wantErr, keepNone)
			}
			if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(err, wantErr) {
				t.Errorf("Decode(%s) into %T = %v, %v, want %v, %v",
					text, got, got, err, want, wantErr)
			}
		}
	}
}

func TestUntypedValuesAreDecodedWithoutReflection(t *testing.T) {
	text := []byte(`{"rows": [` + strings.Repeat(`{"id": 1.5, "tags": ["a", "b"]}, `, 99) + `1]}`)
	got := testing.AllocsPerRun(5, func() { _ = Decode("value", text, new(namedMap), keepNone) })
	slow := testing.AllocsPerRun(5, func() { _ = json.Unmarshal(text, new(namedMap)) })
	if got > 0.9*slow {
		t.Errorf("Decode() made %v allocations, and json.Unmarshal %v", got, slow)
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
