/*-------------------------------------------------------------------------
 *
 * json_text.c
 *		Fast jsonb-to-text serialization.
 *
 * The output is identical to that of jsonb_out(), which copies each string and then appends it byte
 * by byte. That accounted for half the cost of claiming many jobs or a large payload, so we read
 * jsonb's on-disk format directly instead, as json_size.c does.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/fmgrprotos.h"

#include "base/json_text.h"

/* Like appendBinaryStringInfo(), but inlined, and doesn't null-terminate the buffer. */
static inline void
append_bytes(StringInfo out, const char *data, int bytes)
{
	if (unlikely(bytes >= out->maxlen - out->len))
		enlargeStringInfo(out, bytes);
	memcpy(out->data + out->len, data, bytes);
	out->len += bytes;
}

/* Append a quoted and escaped string. Does not null-terminate the buffer. */
void
json_append_string(StringInfo out, const char *string, uint32 bytes)
{
	const char *end = string + bytes;

	append_bytes(out, "\"", 1);
	for (;;)
	{
		const char *special = json_next_escape(string, end);
		char escape[2] = {'\\'};

		append_bytes(out, string, (int) (special - string));
		if (special == end)
			break;
		escape[1] = json_escape_letter(*special);
		append_bytes(out, escape, sizeof(escape));
		if (escape[1] == 'u')
			appendStringInfo(out, "%04x", *special);
		string = special + 1;
	}
	append_bytes(out, "\"", 1);
}

/* Append the key or value whose data starts at *offset, and advance *offset past it. */
static inline void
append_entry(StringInfo out, JEntry entry, const char *data, uint32 *offset)
{
	uint32 start = *offset;

	JBE_ADVANCE_OFFSET(*offset, entry);
	if (JBE_ISSTRING(entry))
		json_append_string(out, data + start, *offset - start);
	else if (JBE_ISCONTAINER(entry))
		json_append(out, (const JsonbContainer *) (data + INTALIGN(start)));
	else if (JBE_ISNUMERIC(entry))
	{
		Datum number = DirectFunctionCall1(numeric_out, PointerGetDatum(data + INTALIGN(start)));

		appendStringInfoString(out, DatumGetCString(number));
		pfree(DatumGetPointer(number));
	}
	else
		appendStringInfoString(out, JBE_ISNULL(entry)        ? "null"
									: JBE_ISBOOL_TRUE(entry) ? "true"
															 : "false");
}

/*
 * Append a jsonb container (the root, or a nested array or object) as text. Does not null-terminate
 * the buffer. Raises 54000 if the output would exceed 1 GB, or 54001 if we exceed the stack depth
 * limit.
 */
void
json_append(StringInfo out, const JsonbContainer *container)
{
	bool is_object = JsonContainerIsObject(container);
	uint32 n = JsonContainerSize(container);
	const JEntry *values = container->children + (is_object ? n : 0);
	const char *data = (const char *) (container->children + json_count_entries(container));
	uint32 key_offset = 0;
	uint32 value_offset = is_object ? getJsonbOffset(container, (int) n) : 0;

	check_stack_depth();
	if (JsonContainerIsScalar(container))
	{
		append_entry(out, values[0], data, &value_offset);
		return;
	}
	append_bytes(out, is_object ? "{" : "[", 1);
	for (uint32 i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (i > 0)
			append_bytes(out, ", ", 2);
		if (is_object)
		{
			append_entry(out, container->children[i], data, &key_offset);
			append_bytes(out, ": ", 2);
		}
		append_entry(out, values[i], data, &value_offset);
	}
	append_bytes(out, is_object ? "}" : "]", 1);
}
