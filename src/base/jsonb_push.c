/*-------------------------------------------------------------------------
 *
 * jsonb_push.c
 *		Builds a jsonb value, which begins as JsonbInState state = {0}.
 *
 * The value refers to the strings until jsonb_push_finish() copies them. So they must stay unchanged
 * until then.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/numeric.h"

#include "base/jsonb_push.h"

/* Begins or ends an object or an array. */
void
jsonb_push(JsonbInState *state, JsonbIteratorToken token)
{
	push_jsonb_value_compat(state, token, NULL);
}

/* Ends the outermost object or array, and returns a copy of the whole. */
Jsonb *
jsonb_push_finish(JsonbInState *state, JsonbIteratorToken token)
{
	jsonb_push(state, token);
	return JsonbValueToJsonb(state->result);
}

/* Adds a key. The caller adds its value. */
void
jsonb_push_key(JsonbInState *state, const char *key)
{
	JsonbValue v;

	v.type = jbvString;
	v.val.string.val = unconstify(char *, key);
	v.val.string.len = strlen(key);
	push_jsonb_value_compat(state, WJB_KEY, &v);
}

/* Adds a key with a string, or with null if value is NULL. */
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

/* Adds a key with a number. */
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

/* Adds a key with any jsonb value, or with null if value is NULL. */
void
jsonb_push_json(JsonbInState *state, const char *key, Jsonb *value)
{
	jsonb_push_key(state, key);
	push_json(state, WJB_VALUE, value);
}

/* Adds any jsonb value to an array. */
void
jsonb_push_json_element(JsonbInState *state, Jsonb *value)
{
	push_json(state, WJB_ELEM, value);
}

/* Adds a number to an array. */
void
jsonb_push_number_element(JsonbInState *state, int64 value)
{
	JsonbValue v = {.type = jbvNumeric, .val.numeric = int64_to_numeric(value)};

	push_jsonb_value_compat(state, WJB_ELEM, &v);
}
