package pgjson

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

// These types hide their contents.
type (
	redacted   string
	pin        int
	apiKey     []byte
	sealed     struct{ text string }
	sealedBoth struct{ text string } // can also be unmarshaled
)

func (redacted) MarshalText() ([]byte, error)   { return []byte("[REDACTED]"), nil }
func (pin) MarshalJSON() ([]byte, error)        { return []byte(`"****"`), nil }
func (apiKey) MarshalText() ([]byte, error)     { return []byte("<secret>"), nil }
func (sealed) MarshalText() ([]byte, error)     { return []byte("REDACTED"), nil }
func (sealedBoth) MarshalText() ([]byte, error) { return []byte("xxxxx"), nil }

func (v *sealedBoth) UnmarshalText(text []byte) error { v.text = string(text); return nil }

// These come back with all of their data, although not always in the same representation.
type (
	visibility int
	status     string
	encoded    string
	date       struct{ time.Time }
	tags       []string
	version    struct{ number, original string }
	userRef    struct{ ID, Name string }
)

func (v visibility) MarshalText() ([]byte, error) { return []byte("hidden"), nil }
func (v status) MarshalText() ([]byte, error)     { return []byte(strings.ToUpper(string(v))), nil }
func (v date) MarshalJSON() ([]byte, error)       { return v.UTC().MarshalJSON() }
func (v version) MarshalText() ([]byte, error) {
	return []byte(cmp.Or(v.number, "0.0.0")), nil
}
func (v userRef) MarshalText() ([]byte, error) { return []byte(v.ID), nil }

func (v *status) UnmarshalText(text []byte) error {
	*v = status(strings.ToLower(string(text)))
	return nil
}

func (v encoded) MarshalJSON() ([]byte, error) { return json.Marshal([]byte(v)) }

func (v *encoded) UnmarshalText(text []byte) error {
	plain, err := base64.StdEncoding.DecodeString(string(text))
	*v = encoded(plain)
	return err
}

func (v tags) MarshalJSON() ([]byte, error) { return json.Marshal(slices.Sorted(slices.Values(v))) }

func (v *version) UnmarshalText(text []byte) error {
	*v = version{string(text), string(text)}
	return nil
}

func (v *userRef) UnmarshalText(text []byte) error { v.ID = string(text); return nil }

func TestMaskedValueIsRefusedExceptForDisplay(t *testing.T) {
	for _, value := range []any{
		redacted("hunter2"), redacted(""), pin(1234),
		apiKey("hunter2"), sealed{"hunter2"}, sealedBoth{"hunter2"},
		new(redacted("hunter2")), map[redacted]int{"hunter2": 1},
		map[string]any{"a": []any{redacted("hunter2")}}, struct{ Key *sealed }{&sealed{"hunter2"}},
	} {
		_, asResult := Encode("result", value)
		_, asPayload := EncodeRoundTrip("payload", value)
		for _, err := range []error{asResult, asPayload} {
			text := fmt.Sprint(err)
			if !strings.Contains(text, "masks") || strings.Contains(text, "hunter") {
				t.Errorf("%T: error = %v, want one about a mask, without the value", value, err)
			}
		}
		if _, err := EncodeForDisplay("value", value); err != nil {
			t.Errorf("EncodeForDisplay(%T) error = %v", value, err)
		}
	}
}

type lastFour string

func (v lastFour) MarshalText() ([]byte, error) { return []byte("****" + v[len(v)-4:]), nil }

func TestPartialMaskIsTrusted(t *testing.T) {
	text, err := EncodeRoundTrip("payload", lastFour("4242424242421234"))
	if string(text) != `"****1234"` {
		t.Errorf("EncodeRoundTrip() = %s, %v, want what the marshal method returns", text, err)
	}
}

func TestOrdinaryMarshalersAreNotTakenForMasks(t *testing.T) {
	type optional struct {
		Unset   redacted `json:",omitempty"`
		Skipped redacted `json:"-"`
		Missing *redacted
	}
	for _, value := range []any{
		time.Now(), date{time.Now().In(time.FixedZone("NST", -12600))}, date{},
		big.NewInt(0), big.NewRat(2, 6), big.NewFloat(0.1), regexp.MustCompile(`\*{4}a+`),
		net.IPv4(192, 0, 2, 1), net.IP{192, 0, 2, 1}, netip.MustParsePrefix("192.0.2.0/24"),
		netip.MustParseAddr("fe80::1%eth0"), slog.LevelWarn, json.RawMessage(` "[REDACTED]"`),
		pgtype.Numeric{Int: big.NewInt(1500), Exp: -3, Valid: true},
		pgtype.UUID{Bytes: [16]byte{1}, Valid: true}, pgtype.Text{String: "stale"},
		pgtype.Text{String: "[REDACTED]", Valid: true}, "[REDACTED]",
		visibility(1), status("active"), encoded("hunter2"), tags{"b", "a"},
		version{"1.2.0", "v1.2"}, version{"0.0.0", "v0.0.0"},
		userRef{"7", "Ada"}, optional{Skipped: "hunter2"}, sealedBoth{"xxxxx"},
	} {
		if _, err := EncodeRoundTrip("payload", value); err != nil {
			t.Errorf("%T: %v", value, err)
		}
	}
}
