/*-------------------------------------------------------------------------
 *
 * json_text.c
 *		Writes the text of JSON values.
 *
 * The output matches jsonb_out(). That function copies each string and then appends it byte by
 * byte, which accounted for half the time of a claim with many jobs or a large payload. This file
 * reads jsonb's on-disk format directly, as json_size.c does.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/fmgrprotos.h"

#include "base/json_text.h"

/* Like appendBinaryStringInfo(), but inline, and without a zero byte at the end. */
static inline void
append_bytes(StringInfo out, const char *data, int bytes)
{
	if (unlikely(bytes >= out->maxlen - out->len))
		enlargeStringInfo(out, bytes);
	memcpy(out->data + out->len, data, bytes);
	out->len += bytes;
}

/* Appends a string in quotes. Leaves no zero byte at the end of out. */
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

/* Appends the key or value of an entry. *offset is where its data begins, and moves to its end. */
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
 * Appends the root of a jsonb value, or an array or object in it. Leaves no zero byte at the end of
 * out. Raises 54000 if out would exceed 1 GB, and 54001 if the value nests too deep for the stack.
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
