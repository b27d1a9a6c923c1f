/* json_text.h: fast jsonb-to-text serialization */
#ifndef JOBQ_JSON_TEXT_H
#define JOBQ_JSON_TEXT_H

#include "lib/stringinfo.h"
#include "utils/jsonb.h"

/* Count the JEntries that precede a container's data. Objects have one per key and per value. */
static inline uint32
json_count_entries(const JsonbContainer *container)
{
	return JsonContainerSize(container) * (JsonContainerIsObject(container) ? 2 : 1);
}

/* Is any of the eight bytes in word less than limit? limit must not exceed 128. */
static inline bool
json_has_byte_below(uint64 word, uint8 limit)
{
	const uint64 ones = UINT64CONST(0x0101010101010101);

	return ((word - ones * limit) & ~word & ones * 0x80) != 0;
}

/* Find the first byte in [start, end) that needs JSON escaping. Returns end if there is none. */
static inline const char *
json_next_escape(const char *start, const char *end)
{
	const uint64 ones = UINT64CONST(0x0101010101010101);
	uint64 word;

	for (; end - start >= sizeof(word); start += sizeof(word))
	{
		memcpy(&word, start, sizeof(word));
		if (json_has_byte_below(word, ' ') || json_has_byte_below(word ^ ones * '"', 1) ||
			json_has_byte_below(word ^ ones * '\\', 1))
			break;
	}
	while (start < end && (unsigned char) *start >= ' ' && *start != '"' && *start != '\\')
		start++;
	return start;
}

/* Return the character after the backslash in c's escape, or 'u' if there is no short form. */
static inline char
json_escape_letter(char c)
{
	if (c == '"' || c == '\\')
		return c;
	return c >= '\b' && c <= '\r' ? "btnufr"[c - '\b'] : 'u';
}

extern void json_append_string(StringInfo out, const char *string, uint32 bytes);
extern void json_append(StringInfo out, const JsonbContainer *container);

#endif
