/*-------------------------------------------------------------------------
 *
 * jsonb_push.c
 *		Helpers for building jsonb values.
 *
 * Start with a zero-initialized JsonbInState. Strings are not copied until jsonb_push_finish(), so
 * the caller must not modify or free them before then.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/json.h"
#include "utils/numeric.h"
#include "utils/timestamp.h"

#include "base/jsonb_push.h"

/* Open or close an object or array. */
void
jsonb_push(JsonbInState *state, JsonbIteratorToken token)
{
	push_jsonb_value_compat(state, token, NULL);
}

/* Close the outermost object or array, and return the finished jsonb value. */
Jsonb *
jsonb_push_finish(JsonbInState *state, JsonbIteratorToken token)
{
	jsonb_push(state, token);
	return JsonbValueToJsonb(state->result);
}

/* Add an object key. The caller must push its value next. */
void
jsonb_push_key(JsonbInState *state, const char *key)
{
	JsonbValue v;

	v.type = jbvString;
	v.val.string.val = unconstify(char *, key);
	v.val.string.len = strlen(key);
	push_jsonb_value_compat(state, WJB_KEY, &v);
}

/* Add a string field. A NULL value becomes a JSON null. */
void
jsonb_push_string(JsonbInState *state, const char *key, const char *value)
{
	JsonbValue v;

	jsonb_push_key(state, key);
	v.type = jbvNull;
	if (value)
	{
		v.type = jbvString;
		v.val.string.val = unconstify(char *, value);
		v.val.string.len = strlen(value);
	}
	push_jsonb_value_compat(state, WJB_VALUE, &v);
}

/*
 * Format a time for stored JSON. Unlike to_jsonb(), this always uses UTC, so the text doesn't
 * depend on the time zone of the session that happened to write it. The result is palloc'd.
 */
char *
json_format_time(TimestampTz time)
{
	const int utc_offset = 0;

	return JsonEncodeDateTime(NULL, TimestampTzGetDatum(time), TIMESTAMPTZOID, &utc_offset);
}

/* Add an integer field. */
void
jsonb_push_number(JsonbInState *state, const char *key, int64 value)
{
	JsonbValue v;

	jsonb_push_key(state, key);
	v.type = jbvNumeric;
	v.val.numeric = int64_to_numeric(value);
	push_jsonb_value_compat(state, WJB_VALUE, &v);
}

static void
push_json(JsonbInState *state, JsonbIteratorToken token, Jsonb *value)
{
	JsonbValue v;

	if (value == NULL)
		v.type = jbvNull;
	else if (JB_ROOT_IS_SCALAR(value))
		v = *getIthJsonbValueFromContainer(&value->root, 0);
	else
	{
		v.type = jbvBinary;
		v.val.binary.data = &value->root;
		v.val.binary.len = VARSIZE_ANY_EXHDR(value);
	}
	push_jsonb_value_compat(state, token, &v);
}

/* Add a field with an arbitrary jsonb value. A NULL value becomes a JSON null. */
void
jsonb_push_json(JsonbInState *state, const char *key, Jsonb *value)
{
	jsonb_push_key(state, key);
	push_json(state, WJB_VALUE, value);
}

/* Append an arbitrary jsonb value to the current array. */
void
jsonb_push_json_element(JsonbInState *state, Jsonb *value)
{
	push_json(state, WJB_ELEM, value);
}

/* Append an integer to the current array. */
void
jsonb_push_number_element(JsonbInState *state, int64 value)
{
	JsonbValue v = {.type = jbvNumeric, .val.numeric = int64_to_numeric(value)};

	push_jsonb_value_compat(state, WJB_ELEM, &v);
}
