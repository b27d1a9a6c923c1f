/*-------------------------------------------------------------------------
 *
 * enqueue_json.c
 *		Converts JSON options to enqueue() arguments; jobq._enqueue() and its variants.
 *
 * The client libraries, spawn(), schedules and the outbox all describe a job as a JSON object whose
 * keys are enqueue() argument names. We get the names and types from the catalog, but only for the
 * first NUM_ENQUEUE_ARGS arguments, so a new one is accepted once it has an ARG_ constant in
 * enqueue_template.h. Each caller lists only the arguments that it disallows.
 *
 * Strings are parsed like SQL literals, using the session's settings. Code that stores an object or
 * sends it to another server must therefore write intervals with IntervalStyle postgres, as pg_dump
 * does. That format, like JSON's timestamp format, means the same in every session.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/lsyscache.h"
#include "utils/numeric.h"
#include "utils/syscache.h"

#include "api/enqueue.h"
#include "api/enqueue_json.h"
#include "cache/extension_members.h"
#include "cache/privileges.h"

PG_FUNCTION_INFO_V1(jobq_enqueue_text);
PG_FUNCTION_INFO_V1(jobq_try_enqueue);
PG_FUNCTION_INFO_V1(jobq_enqueue_json);

/*
 * enqueue()'s argument names and types. Until the extension has been updated, there can be fewer
 * than NUM_ENQUEUE_ARGS.
 */
static struct
{
	NameData name;
	Oid type;
} enqueue_args[NUM_ENQUEUE_ARGS];
static int num_enqueue_args;
static uint32 signature_generation = 0; /* installation_generation when they were loaded */

/* Load enqueue_args[] from the catalog, unless they are up to date. */
static void
load_enqueue_signature(void)
{
	uint32 generation = installation_generation; /* to detect a concurrent update */
	CatCList *list;
	char **names = NULL;
	Oid *types = NULL;
	char *modes;
	int nargs = 0;

	if (signature_generation == generation)
		return;
	list = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum("enqueue"));
	for (int i = 0; i < list->n_members && names == NULL; i++)
	{
		HeapTuple tuple = &list->members[i]->tuple;

		if (extension_has_member(ProcedureRelationId, ((Form_pg_proc) GETSTRUCT(tuple))->oid))
			nargs = get_func_arg_info(tuple, &types, &names, &modes);
	}
	ReleaseSysCacheList(list);
	if (names == NULL)
		elog(ERROR, "could not find function jobq.enqueue");
	num_enqueue_args = Min(nargs, NUM_ENQUEUE_ARGS);
	for (int i = 0; i < num_enqueue_args; i++)
	{
		namestrcpy(&enqueue_args[i].name, names[i]);
		enqueue_args[i].type = types[i];
	}
	signature_generation = generation;
}

/* Return the named argument's position. Raises 22023 if it is unknown or disallowed. */
static int
lookup_arg_position(const JsonbValue *key, const char *object_name, uint64 disallowed_args)
{
	char *name = pnstrdup(key->val.string.val, key->val.string.len);
	int argno = 0;

	while (argno < num_enqueue_args && strcmp(NameStr(enqueue_args[argno].name), name) != 0)
		argno++;
	if (argno == num_enqueue_args || (disallowed_args & ARG_BIT(argno)) != 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("%s must not contain the key \"%s\"", object_name, name),
				 argno == num_enqueue_args
					 ? errhint("Keys must be argument names of jobq.enqueue(), such as \"name\" "
							   "or \"priority\".")
					 : errhint("This jobq.enqueue() argument is not supported here.")));
	return argno;
}

/* Convert a JSON value to the given type. Raises 22023 or the input function's error on failure. */
static Datum
jsonb_value_to_datum(JsonbValue *value, Oid type, const char *name)
{
	Oid element_type;
	Oid typinput;
	Oid typioparam;
	char *string;

	if (type == JSONBOID)
		return JsonbPGetDatum(JsonbValueToJsonb(value));
	if (value->type == jbvBinary && JsonContainerIsArray(value->val.binary.data) &&
		OidIsValid(element_type = get_element_type(type)))
	{
		ArrayBuildState *array = initArrayResult(element_type, CurrentMemoryContext, false);

		for (int i = 0; i < JsonContainerSize(value->val.binary.data); i++)
		{
			JsonbValue *element = getIthJsonbValueFromContainer(value->val.binary.data, i);

			CHECK_FOR_INTERRUPTS();
			(void) accumArrayResult(array, jsonb_value_to_datum(element, element_type, name), false,
									element_type, CurrentMemoryContext);
		}
		return makeArrayResult(array, CurrentMemoryContext);
	}
	if (value->type == jbvBool && type == BOOLOID)
		return BoolGetDatum(value->val.boolean);
	/* Don't normalize a number used as a text key, so that 1.0 is the same key as '1.0'. */
	if (value->type == jbvString)
		string = pnstrdup(value->val.string.val, value->val.string.len);
	else if (value->type == jbvNumeric && type == TEXTOID)
		string =
			DatumGetCString(DirectFunctionCall1(numeric_out, NumericGetDatum(value->val.numeric)));
	else if (value->type == jbvNumeric)
		string = numeric_normalize(value->val.numeric);
	else
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must be a string or a number", name)));
	getTypeInputInfo(type, &typinput, &typioparam);
	return OidInputFunctionCall(typinput, string, typioparam, -1);
}

/*
 * Set arguments from the keys of a JSON object. JSON null becomes SQL null, except for the payload.
 * object_name is used in error messages. The caller must have called check_call_allowed() and
 * enqueue_init_fcinfo().
 *
 * Errors: 22023 if a key is unknown, is in disallowed_args, or names an argument that is already
 * set; a class 22 error if a value is invalid for its argument's type.
 */
void
enqueue_json_set_args(FunctionCallInfo call, JsonbContainer *object, const char *object_name,
					  uint64 disallowed_args)
{
	JsonbIterator *it = JsonbIteratorInit(object);
	JsonbIteratorToken token;
	JsonbValue key;
	JsonbValue value;

	load_enqueue_signature();
	for (int i = 0; i < NUM_ENQUEUE_ARGS; i++)
		if (!call->args[i].isnull)
			disallowed_args |= ARG_BIT(i);
	while ((token = JsonbIteratorNext(&it, &key, true)) != WJB_DONE)
		if (token == WJB_KEY && JsonbIteratorNext(&it, &value, true) == WJB_VALUE)
		{
			int argno = lookup_arg_position(&key, object_name, disallowed_args);

			if (value.type != jbvNull || argno == ARG_PAYLOAD)
				call->args[argno] = (NullableDatum) {
					.value = jsonb_value_to_datum(&value, enqueue_args[argno].type,
												  NameStr(enqueue_args[argno].name))};
		}
}

/*
 * Enqueue a job, taking the queue and payload from "call" and the remaining arguments from
 * "options", which may be NULL. For "declined", see enqueue_or_decline().
 *
 * Errors: 22023 if options is not an object. See also enqueue_json_set_args() and enqueue().
 */
static Datum
enqueue_with_options(FunctionCallInfo call, Jsonb *options, bool *declined)
{
	if (options && !JB_ROOT_IS_OBJECT(options))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("options must be a JSON object")));
	if (options)
		enqueue_json_set_args(call, &options->root, "options",
							  ARG_BIT(ARG_QUEUE) | ARG_BIT(ARG_PAYLOAD));
	return enqueue_or_decline(call, declined);
}

static Jsonb *
parse_jsonb(const text *json)
{
	return DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(text_to_cstring(json))));
}

/* Common code for _enqueue() and _try_enqueue(). */
static Datum
enqueue_text(FunctionCallInfo fcinfo, bool may_decline)
{
	LOCAL_FCINFO(call, NUM_ENQUEUE_ARGS);
	char digits[MAXINT8LEN + 1] = "";
	bool declined = false;
	Datum id;

	(void) check_call_allowed("enqueue", CALL_WRITES);
	arg_not_null(fcinfo, ARG_QUEUE, "queue");
	if (queue_find(PG_GETARG_TEXT_PP(ARG_QUEUE)) == NULL &&
		privileges_may_create_queue(GetUserId()))
		PG_RETURN_NULL();
	enqueue_init_fcinfo(call);
	for (int i = 0; i <= ARG_NAME; i++)
		call->args[i] = fcinfo->args[i];
	if (!PG_ARGISNULL(ARG_PAYLOAD))
		call->args[ARG_PAYLOAD].value = JsonbPGetDatum(parse_jsonb(PG_GETARG_TEXT_PP(ARG_PAYLOAD)));
	id = enqueue_with_options(call, PG_ARGISNULL(3) ? NULL : parse_jsonb(PG_GETARG_TEXT_PP(3)),
							  may_decline ? &declined : NULL);
	if (!declined)
		(void) pg_lltoa(call->isnull ? 0 : DatumGetInt64(id), digits);
	PG_RETURN_TEXT_P(cstring_to_text(digits));
}

/*
 * jobq._enqueue(queue, payload, name, options): a variant of enqueue() for the client libraries,
 * with text arguments and a text result.
 *
 * Returns the job ID, or 0 if the job was skipped by on_conflict => 'skip'. If the queue does not
 * exist but the user may create it, we return null, since an error would abort the application's
 * transaction.
 */
Datum
jobq_enqueue_text(PG_FUNCTION_ARGS)
{
	return enqueue_text(fcinfo, false);
}

/* jobq._try_enqueue(): like _enqueue(), but return an empty string if the job is declined. */
Datum
jobq_try_enqueue(PG_FUNCTION_ARGS)
{
	return enqueue_text(fcinfo, true);
}

/* jobq._enqueue_json(queue, payload, options): like enqueue(), with options in a JSON object. */
Datum
jobq_enqueue_json(PG_FUNCTION_ARGS)
{
	LOCAL_FCINFO(call, NUM_ENQUEUE_ARGS);
	Datum id;

	(void) check_call_allowed("enqueue", CALL_WRITES);
	enqueue_init_fcinfo(call);
	for (int i = 0; i <= ARG_PAYLOAD; i++)
		call->args[i] = fcinfo->args[i];
	id = enqueue_with_options(call, PG_ARGISNULL(2) ? NULL : PG_GETARG_JSONB_P(2), NULL);
	fcinfo->isnull = call->isnull;
	return id;
}
