package main

import (
	"database/sql"
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"net/netip"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

const largeID = int64(1)<<53 + 1

type (
	object   = map[string]any
	exported struct{ ID int64 }
	hidden   struct{ total int }
	partly   struct {
		ID    int
		total int
	}
	excluded struct {
		ID    int
		Cache string `json:"-"`
	}
	locked struct {
		sync.Mutex
		ID int
	}
	promoted struct{ exported }
	shadowed struct {
		exported
		ID string
	}
	other     struct{ ID int64 }
	ambiguous struct {
		exported
		other
	}
	stamped struct {
		time.Time
		Note string
	}
	node   struct{ Next *node }
	oneWay struct{ cents int }
	twoWay struct{ text string }
	secret string
)

func (v oneWay) MarshalJSON() ([]byte, error) { return json.Marshal(object{"cents": v.cents}) }

func (secret) MarshalText() ([]byte, error) { return []byte("[REDACTED]"), nil }

func (v twoWay) MarshalJSON() ([]byte, error) { return json.Marshal(v.text) }

func (v *twoWay) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, &v.text) }

// addValues adds the values that are listed in clients/conformance/values/go.txt.
func addValues(s *suite) {
	moment, cycle := time.Date(2030, 1, 31, 9, 0, 0, 123456789, time.UTC), &node{}
	cycle.Next = cycle

	add(s, "text", "Zoë <😀> \ufffd \\u0000")
	add(s, "bytes", []byte{0, 255})
	add(s, "float", []float64{0.1, 1.0 / 3, 6.02e23, 1e-7, 1 << 60})
	add(s, "int64", []int64{largeID, math.MinInt64})
	add(s, "uint64", uint64(math.MaxUint64))
	add(s, "id_in_struct", exported{largeID})
	add(s, "integer_keys", map[int64]bool{largeID: true})
	add(s, "nil_pointer", (*exported)(nil))
	add(s, "time", moment)
	add(s, "duration", 200*24*time.Hour+1)
	add(s, "address", netip.MustParseAddr("192.0.2.1"))
	add(s, "big_int", new(big.Int).Lsh(big.NewInt(3), 100))
	add(s, "decimal", json.Number("0.12345678901234567890123"))
	add(s, "null_string", sql.NullString{String: "a", Valid: true})
	add(s, "custom_json", twoWay{"a"})
	add(s, "unset_unexported", partly{ID: 1})
	add(s, "mutex", &locked{ID: 1})
	add(s, "embedded", promoted{exported{1}})
	add(s, "type_key", object{"jobq_type": "mail"})

	add[any](s, "command_tag_in_any", pgconn.NewCommandTag("COMMIT"))
	add(s, "excluded_field", excluded{1, "a"})
	add(s, "int_in_any", object{"n": 1})
	add[any](s, "struct_in_any", exported{1})
	add[any](s, "time_in_any", moment)
	add(s, "raw_replacement", json.RawMessage(`"\ufffd"`))

	add(s, "id_in_map", object{"id": largeID})
	add(s, "id_in_slice", []any{[]any{-largeID}})
	add(s, "id_in_any_field", struct{ Typed, ID any }{"a", uint64(math.MaxUint64)})
	add(s, "id_typed_and_any", struct {
		Typed int64
		ID    any
	}{largeID, largeID})
	add(s, "big_int_in_any", object{"n": new(big.Int).Lsh(big.NewInt(3), 100)})
	add(s, "decimal_in_any", object{"n": json.Number("0.12345678901234567890123")})
	add(s, "one_way_marshaler", oneWay{1})
	add(s, "type_tag", []object{{"jobq_type": "Map", "value": "a"}})

	add(s, "unexported", hidden{1})
	add(s, "partly_exported", partly{1, 2})
	add(s, "nested_unexported", map[string][]*partly{"a": {{1, 2}}})
	add(s, "shadowed_field", shadowed{exported{1}, "a"})
	add(s, "ambiguous_field", ambiguous{exported{1}, other{2}})
	add(s, "embedded_time", stamped{moment, "a"})
	add(s, "big_int_by_value", struct{ N big.Int }{*big.NewInt(1)})
	add(s, "masked", struct{ Password secret }{"hunter2"})
	add(s, "error", object{"err": errors.New("a")})
	add(s, "invalid_utf8", "a\xffb")
	add(s, "invalid_utf8_key", map[string]int{"\xff": 1})
	add(s, "invalid_utf8_custom", twoWay{"\xff"})
	add(s, "nul", []string{"a\x00b"})
	add(s, "raw_nul", json.RawMessage(`"\u0000"`))
	add(s, "raw_surrogate", json.RawMessage(`"\ud83d"`))
	add(s, "nan", math.NaN())
	add(s, "infinity", object{"n": math.Inf(-1)})
	add(s, "complex", 1i)
	add(s, "channel", make(chan int))
	add(s, "function", object{"f": func() {}})
	add(s, "cycle", cycle)
}
