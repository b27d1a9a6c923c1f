/*-------------------------------------------------------------------------
 *
 * json_size.c
 *		Enforces the limits on JSON values, in both their jsonb and text forms.
 *
 * Clients get a value as text, which can be much longer than the jsonb. The number 1e131071 takes
 * 12 bytes and has 131,072 digits. So the size of a value is that of its jsonb or that of its text,
 * whichever is greater.
 *
 * Each enqueue measures its payload. So this file computes the length of the text without making
 * it, from the format of jsonb and numeric on disk. This format cannot change, because pg_upgrade
 * keeps the data files.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/compat.h"
#include "base/errcodes.h"
#include "base/json_size.h"
#include "base/json_text.h"
#include "base/utf8.h"

/* The longest text of a byte in a string, as in \u0001. */
#define MAX_ESCAPE_LENGTH 6

/* What the text of a value that nests too deep counts as. */
#define LENGTH_TOO_DEEP PG_INT64_MAX

/* Returns the nth word of a number, which need not be aligned. */
static inline int16
read_numeric_word(const char *data, int n)
{
	int16 word;

	memcpy(&word, data + n * sizeof(word), sizeof(word));
	return word;
}

/*
 * Returns the length of the text of a number. Its first word has the sign and the number of decimal
 * places. The weight follows, or is in that word, too (numeric.c). Then come the digits in base
 * 10,000, of which weight + 1 are before the decimal point.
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

	/* Zero has no digits. */
	if (weight >= 0 && VARSIZE_ANY_EXHDR(numeric) > digits * sizeof(int16))
	{
		int first = read_numeric_word(data, digits);

		length += 4 * weight + (first >= 10) + (first >= 100) + (first >= 1000);
	}
	if (header & (is_short ? 0x2000 : 0x4000))
		length++; /* the minus sign */
	return places > 0 ? length + 1 + places : length;
}

/* Returns the length of the text of a string, as escape_json() writes it. */
static inline int64
escaped_string_length(const char *string, uint32 bytes)
{
	const char *end = string + bytes;
	int64 length = (int64) bytes + 2;

	for (; (string = json_next_escape(string, end)) < end; string++)
		length += json_escape_letter(*string) == 'u' ? MAX_ESCAPE_LENGTH - 1 : 1;
	return length;
}

/* Returns the length of the text of an array or object at this level, or LENGTH_TOO_DEEP. */
static int64
container_text_length(const JsonbContainer *container, int level)
{
	uint32 entries = json_count_entries(container);
	const char *data = (const char *) &container->children[entries];
	uint32 end = 0;

	/* Two brackets, and two bytes between the entries: a comma or a colon, and a space. */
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

/* Returns the length of the text of all numbers in an array or object that is not deep. */
static int64
sum_numeric_text_lengths(const JsonbContainer *container)
{
	const JEntry *data = container->children + json_count_entries(container);
	const JEntry *offset_entry = container->children;
	uint32 offset = 0;
	int64 length = 0;

	/* This skips the keys of an object, and computes only the offsets that it needs. */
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

/* Returns the size of a value in bytes. One that nests too deep has the size of its jsonb. */
int64
json_size(const Jsonb *json)
{
	int64 length = container_text_length(&json->root, 1);

	return Max((int64) VARSIZE(json) - VARHDRSZ, length == LENGTH_TOO_DEEP ? 0 : length);
}

/*
 * Returns a number that the size of a value does not exceed, after a look at its numbers only. No
 * other byte has a longer text than an escaped one. Returns more than any limit if the value could
 * nest too deep: a level takes at least 8 bytes.
 */
int64
json_size_upper_bound(const Jsonb *json)
{
	int64 stored_size = VARSIZE(json) - VARHDRSZ;

	if (stored_size >= JOBQ_MAX_JSON_DEPTH * 8)
		return PG_INT32_MAX;
	return stored_size * MAX_ESCAPE_LENGTH + sum_numeric_text_lengths(&json->root);
}

/* Returns whether a value has at most max_bytes, and at most JOBQ_MAX_JSON_DEPTH levels. */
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

/* Like check_size_and_depth(), but also checks that the text of the value has a form in UTF-8. */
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
 * Raises JQ004 if a value has more than max_bytes, 22023 if it nests too deep, and 22021 if it has
 * no form in UTF-8. what is the name of the argument. queue is the name of the queue whose limit
 * this is, or NULL.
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
