package dbconn

import "encoding/binary"

// Param is a statement parameter in PostgreSQL's text or binary format.
type Param struct {
	Value  []byte
	Format int16
}

func Text(s string) Param { return Param{Value: []byte(s)} }

// arrayHeader returns the binary header for an array of n elements with the given type OID. The
// buffer is preallocated for elements of size bytes each.
func arrayHeader(oid uint32, n, size int) []byte {
	b := make([]byte, 0, 20+n*(4+size))
	if n == 0 {
		return binary.BigEndian.AppendUint32(append(b, 0, 0, 0, 0, 0, 0, 0, 0), oid)
	}
	for _, v := range []uint32{1, 1, oid, uint32(n), 1} {
		b = binary.BigEndian.AppendUint32(b, v)
	}
	return b
}

// BigintArray encodes n elements as a binary bigint[].
func BigintArray(n int, element func(i int) int64) Param {
	b := arrayHeader(20, n, 8)
	for i := range n {
		b = binary.BigEndian.AppendUint64(append(b, 0, 0, 0, 8), uint64(element(i)))
	}
	return Param{b, 1}
}

// TextArray encodes n elements as a binary text[]. A nil element becomes NULL.
func TextArray(n int, element func(i int) []byte) Param {
	b := arrayHeader(25, n, 16)
	for i := range n {
		v := element(i)
		if v == nil {
			b = append(b, 255, 255, 255, 255)
			continue
		}
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(v))), v...)
	}
	return Param{b, 1}
}

// DecodeInt decodes a binary int4 or int8. It returns 0 for NULL.
func DecodeInt(b []byte) int64 {
	switch len(b) {
	case 8:
		return int64(binary.BigEndian.Uint64(b))
	case 4:
		return int64(int32(binary.BigEndian.Uint32(b)))
	}
	return 0
}
