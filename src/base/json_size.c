/*-------------------------------------------------------------------------
 *
 * json_size.c
 *		Enforces the limits on JSON values, in both their jsonb and text forms.
 *
 * Clients receive values as text, which can be much larger than the jsonb. For example, 1e131071 is
 * stored in 12 bytes but prints as 131,072 digits. We therefore define a value's size as the larger
 * of its jsonb size and its text length.
 *
 * Every enqueue measures its payload, so for speed we compute the text length directly from the
 * on-disk jsonb and numeric formats, without serializing the value. It is safe to rely on those
 * formats, because pg_upgrade requires them to stay the same.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/compat.h"
#include "base/errcodes.h"
#include "base/json_size.h"
#include "base/json_text.h"
#include "base/minmax.h"
#include "base/utf8.h"

/* Longest escape sequence for a single byte, as in \u0001. */
#define MAX_ESCAPE_LENGTH 6

/* Sentinel length for a value that is nested too deeply. */
#define LENGTH_TOO_DEEP PG_INT64_MAX

/* Read the nth 16-bit word of a possibly unaligned numeric. */
static inline int16
read_numeric_word(const char *data, int n)
{
	int16 word;

	memcpy(&word, data + n * sizeof(word), sizeof(word));
	return word;
}

/*
 * Compute the length of a numeric's text representation.
 *
 * The header word holds the sign and display scale. The weight is either packed into the header too
 * (short format) or stored in the next word; see PostgreSQL's numeric.c. The base-10000 digits
 * follow, with weight + 1 of them before the decimal point.
 */
static inline int64
numeric_text_length(const char *numeric)
{
	const char *data = VARDATA_ANY(numeric);
	int header = read_numeric_word(data, 0);
	bool is_short = (header & 0x8000) != 0;
	int places = is_short ? (header & 0x1F80) >> 7 : header & 0x3FFF;
	int weight = is_short ? (header & 0x3F) - (header & 0x40) : read_numeric_word(data, 1);
	int digits = is_short ? 1 : 2;
	int64 length = 1;

	/* The size check excludes zero, which is stored without any digits. */
	if (weight >= 0 && VARSIZE_ANY_EXHDR(numeric) > digits * sizeof(int16))
	{
		int first = read_numeric_word(data, digits);

		length += 4 * weight + (first >= 10) + (first >= 100) + (first >= 1000);
	}
	if (header & (is_short ? 0x2000 : 0x4000))
		length++; /* the minus sign */
	return places > 0 ? length + 1 + places : length;
}

/* Compute a string's length after escape_json() has quoted and escaped it. */
static inline int64
escaped_string_length(const char *string, uint32 bytes)
{
	const char *end = string + bytes;
	int64 length = (int64) bytes + 2;

	for (; (string = json_next_escape(string, end)) < end; string++)
		length += json_escape_letter(*string) == 'u' ? MAX_ESCAPE_LENGTH - 1 : 1;
	return length;
}

/* Compute the text length of a container at the given depth. May return LENGTH_TOO_DEEP. */
static int64
container_text_length(const JsonbContainer *container, int level)
{
	uint32 entries = json_count_entries(container);
	const char *data = (const char *) &container->children[entries];
	uint32 end = 0;

	/* Count the two brackets, plus a two-byte separator (", " or ": ") between entries. */
	int64 length = JsonContainerIsScalar(container) ? 0 : 2 * (int64) Max(entries, 1);

	if (level > JOBQ_MAX_JSON_DEPTH)
		return LENGTH_TOO_DEEP;
	for (uint32 i = 0; i < entries; i++)
	{
		JEntry entry = container->children[i];
		uint32 start = end;

		JBE_ADVANCE_OFFSET(end, entry);
		if (JBE_ISSTRING(entry))
			length += escaped_string_length(data + start, end - start);
		else if (JBE_ISNUMERIC(entry))
			length += numeric_text_length(data + INTALIGN(start));
		else if (JBE_ISCONTAINER(entry))
		{
			int64 inner =
				container_text_length((const JsonbContainer *) (data + INTALIGN(start)), level + 1);

			if (inner == LENGTH_TOO_DEEP)
				return LENGTH_TOO_DEEP;
			length += inner;
		}
		else
			length += JBE_ISBOOL_FALSE(entry) ? strlen("false") : strlen("true");
	}
	return length;
}

/*
 * Sum the text lengths of all numbers in a container. There is no recursion check, so the caller
 * must know that the nesting depth is limited.
 */
static int64
sum_numeric_text_lengths(const JsonbContainer *container)
{
	const JEntry *data = container->children + json_count_entries(container);
	const JEntry *offset_entry = container->children;
	uint32 offset = 0;
	int64 length = 0;

	/* For speed, skip object keys and compute offsets lazily. */
	for (const JEntry *entry = data - JsonContainerSize(container); entry < data; entry++)
	{
		const void *value;

		if (JBE_ISSTRING(*entry))
			continue;
		for (; offset_entry < entry; offset_entry++)
			JBE_ADVANCE_OFFSET(offset, *offset_entry);
		value = (const char *) data + INTALIGN(offset);
		if (JBE_ISNUMERIC(*entry))
			length += numeric_text_length(value);
		else if (JBE_ISCONTAINER(*entry))
			length += sum_numeric_text_lengths(value);
	}
	return length;
}

/* Return a value's size in bytes. If it is nested too deeply, just return its jsonb size. */
int64
json_size(const Jsonb *json)
{
	int64 length = container_text_length(&json->root, 1);

	return Max((int64) VARSIZE(json) - VARHDRSZ, length == LENGTH_TOO_DEEP ? 0 : length);
}

/* Like json_size(), for a value that may be compressed or stored out of line. */
int64
json_datum_size(Datum datum)
{
	Jsonb *json = DatumGetJsonbP(datum);
	int64 size = json_size(json);

	if ((Pointer) json != DatumGetPointer(datum))
		pfree(json);
	return size;
}

/*
 * Compute a cheap upper bound on a value's size. Only numbers need to be examined, since any other
 * stored byte expands to at most MAX_ESCAPE_LENGTH bytes of text.
 *
 * A large value is measured exactly. Only such a value can exceed the depth limit, since each level
 * takes at least 8 bytes. In that case, return a size that fails every limit.
 */
int64
json_size_upper_bound(const Jsonb *json)
{
	int64 stored_size = VARSIZE(json) - VARHDRSZ;

	StaticAssertStmt(JSON_LARGE_BYTES <= JOBQ_MAX_JSON_DEPTH * 8, "a deep value must be large");
	if (stored_size >= JSON_LARGE_BYTES)
		return min_int64(max_int64(stored_size, container_text_length(&json->root, 1)),
						 PG_INT32_MAX);
	return stored_size * MAX_ESCAPE_LENGTH + sum_numeric_text_lengths(&json->root);
}

/* Check a value against max_bytes and JOBQ_MAX_JSON_DEPTH. */
static inline JsonCheckResult
check_size_and_depth(const Jsonb *json, int32 max_bytes)
{
	int64 stored_size = VARSIZE(json) - VARHDRSZ;
	int64 length;

	if (json_size_upper_bound(json) < max_bytes)
		return JSON_WITHIN_LIMITS;
	if (stored_size > max_bytes)
		return JSON_TOO_LARGE;
	length = container_text_length(&json->root, 1);
	return length == LENGTH_TOO_DEEP ? JSON_TOO_DEEP
		   : length > max_bytes      ? JSON_TOO_LARGE
									 : JSON_WITHIN_LIMITS;
}

/* Like check_size_and_depth(), but also check that the value can be converted to UTF-8. */
JsonCheckResult
json_check_limits(const Jsonb *json, int32 max_bytes)
{
	JsonCheckResult result = check_size_and_depth(json, max_bytes);
	StringInfoData string;

	if (result != JSON_WITHIN_LIMITS || utf8_always_convertible())
		return result;
	initStringInfo(&string);
	json_append(&string, &json->root);
	result = utf8_is_convertible(string.data, string.len) ? JSON_WITHIN_LIMITS : JSON_NOT_UTF8;
	pfree(string.data);
	return result;
}

/*
 * Raise JQ004 if a value exceeds max_bytes, 22023 if it is nested too deeply, or 22021 if it cannot
 * be converted to UTF-8. argname and queue are used in the error message; pass NULL for queue if
 * the limit is not a queue setting.
 */
void
json_enforce_limits(const Jsonb *json, int32 max_bytes, const char *argname, const char *queue)
{
	JsonCheckResult result = json_check_limits(json, max_bytes);

	if (result == JSON_NOT_UTF8)
		utf8_conversion_error(argname);
	if (result == JSON_TOO_DEEP)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s exceeds the maximum nesting depth of %d", argname,
							   JOBQ_MAX_JSON_DEPTH)));
	if (result == JSON_TOO_LARGE)
		ereport(ERROR,
				(errcode(ERRCODE_JOBQ_PAYLOAD_TOO_LARGE),
				 queue ? errmsg("%s is too large for queue \"%s\"", argname, queue)
					   : errmsg("%s is too large", argname),
				 errdetail("The value is " INT64_FORMAT " bytes%s, but the maximum is %d "
						   "bytes.",
						   json_size(json),
						   json_size(json) > VARSIZE(json) - VARHDRSZ ? " as text" : "", max_bytes),
				 queue ? errhint("Store the data elsewhere and pass a reference to it, or increase "
								 "the queue's max_payload_bytes.")
					   : errhint("Store the data elsewhere and pass a reference to it.")));
}
