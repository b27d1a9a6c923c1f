/*-------------------------------------------------------------------------
 *
 * enqueue_json.c
 *		Reads a JSON object whose keys are arguments of enqueue(). Also has jobq._enqueue() and
 *		jobq._enqueue_json(), which take such an object.
 *
 * The libraries, spawn(), schedules, the relay and the outbox all describe a job in this way. The
 * names and types come from the catalog, so a new argument of enqueue() works for all of them. Each
 * lists only the arguments that it refuses.
 *
 * Strings are parsed like SQL literals, using the session's settings. Code that stores an object or
 * sends it to another server must therefore write intervals with IntervalStyle postgres, as pg_dump
 * does. That format, like JSON's timestamp format, means the same in every session.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/namespace.h"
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
#include "cache/privileges.h"
#include "cache/spi.h"

PG_FUNCTION_INFO_V1(jobq_enqueue_text);
PG_FUNCTION_INFO_V1(jobq_enqueue_json);

/* The arguments of enqueue(). They are read once, because this library fits only one signature. */
static struct
{
	NameData name;
	Oid type;
} enqueue_args[NUM_ENQUEUE_ARGS];

/* Fills in arguments[]. */
static void
load_enqueue_signature(void)
{
	Oid schema = get_namespace_oid("jobq", false);
	CatCList *list = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum("enqueue"));
	char **names = NULL;
	Oid *types = NULL;
	char *modes;

	for (int i = 0; i < list->n_members && names == NULL; i++)
	{
		HeapTuple tuple = &list->members[i]->tuple;
		Form_pg_proc function = (Form_pg_proc) GETSTRUCT(tuple);

		if (function->pronamespace == schema && function->pronargs == NUM_ENQUEUE_ARGS &&
			function->proowner == spi_table_owner())
			(void) get_func_arg_info(tuple, &types, &names, &modes);
	}
	ReleaseSysCacheList(list);
	if (names == NULL)
		elog(ERROR, "could not find function jobq.enqueue");
	for (int i = 0; i < NUM_ENQUEUE_ARGS; i++)
	{
		namestrcpy(&enqueue_args[i].name, names[i]);
		enqueue_args[i].type = types[i];
	}
}

/* Returns the position of an argument. Raises 22023 if there is none, or if it is refused. */
static int
lookup_arg_position(const JsonbValue *key, const char *object_name, uint64 disallowed_args)
{
	char *name = pnstrdup(key->val.string.val, key->val.string.len);
	int argno = 0;

	while (argno < NUM_ENQUEUE_ARGS && strcmp(NameStr(enqueue_args[argno].name), name) != 0)
		argno++;
	if (argno == NUM_ENQUEUE_ARGS || (disallowed_args & ARG_BIT(argno)) != 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("%s must not contain the key \"%s\"", object_name, name),
				 argno == NUM_ENQUEUE_ARGS
					 ? errhint("Keys must be argument names of jobq.enqueue(), such as \"name\" "
							   "or \"priority\".")
					 : errhint("This jobq.enqueue() argument is not supported here.")));
	return argno;
}

/* Converts a JSON value to a type. Raises 22023, or the error of the type, if it does not fit. */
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
	/* A number as a key keeps its form, because a router chooses the shard by that. */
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
 * Sets the arguments that a JSON object names, in a call that enqueue_init_fcinfo() has prepared. A
 * JSON null is a null, except as the payload. what names the object in messages. The caller has
 * called check_call_allowed().
 *
 * Errors: 22023 for a key that is no argument, is in the set refused, or names an argument that the
 * call has already; class 22 for a value that does not fit its argument.
 */
void
enqueue_json_set_args(FunctionCallInfo call, JsonbContainer *object, const char *object_name,
					  uint64 disallowed_args)
{
	JsonbIterator *it = JsonbIteratorInit(object);
	JsonbIteratorToken token;
	JsonbValue key;
	JsonbValue value;

	if (!OidIsValid(enqueue_args[0].type))
		load_enqueue_signature();
	for (int i = 0; i < NUM_ENQUEUE_ARGS; i++)
		if (!call->args[i].isnull)
			disallowed_args |= ARG_BIT(i);
	while ((token = JsonbIteratorNext(&it, &key, true)) != WJB_DONE)
		if (token == WJB_KEY && JsonbIteratorNext(&it, &value, true) == WJB_VALUE)
		{
			int argno = lookup_arg_position(&key, object_name, disallowed_args);

			if (value.type != jbvNull || argno == ARG_PAYLOAD)
				call->args[argno] = (NullableDatum){
					.value = jsonb_value_to_datum(&value, enqueue_args[argno].type,
												  NameStr(enqueue_args[argno].name))};
		}
}

/*
 * Enqueues a job whose queue and payload are in the call, and whose other arguments are in options,
 * which can be NULL. Errors: 22023 if it is no object; those of enqueue_json_set_args() and enqueue().
 */
Datum
enqueue_with_options(FunctionCallInfo call, Jsonb *options, uint64 disallowed_args)
{
	if (options && !JB_ROOT_IS_OBJECT(options))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("options must be a JSON object")));
	if (options)
		enqueue_json_set_args(call, &options->root, "options",
							  disallowed_args | ARG_BIT(ARG_QUEUE) | ARG_BIT(ARG_PAYLOAD));
	return enqueue_one(call, "enqueue", false, NULL);
}

static Jsonb *
parse_jsonb(const text *json)
{
	return DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(text_to_cstring(json))));
}

/*
 * jobq._enqueue(queue, payload, name, options): enqueue() for the libraries. All arguments and the
 * id are texts. The id is 0 if on_conflict 'skip' has left the job out. Returns null if the queue
 * is missing and the user may create it, because an error would abort the transaction of the
 * application.
 */
Datum
jobq_enqueue_text(PG_FUNCTION_ARGS)
{
	LOCAL_FCINFO(call, NUM_ENQUEUE_ARGS);
	char digits[MAXINT8LEN + 1];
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
	id = enqueue_with_options(call, PG_ARGISNULL(3) ? NULL : parse_jsonb(PG_GETARG_TEXT_PP(3)), 0);
	(void) pg_lltoa(call->isnull ? 0 : DatumGetInt64(id), digits);
	PG_RETURN_TEXT_P(cstring_to_text(digits));
}

/* jobq._enqueue_json(queue, payload, options): enqueue() with its other arguments in an object. */
Datum
jobq_enqueue_json(PG_FUNCTION_ARGS)
{
	LOCAL_FCINFO(call, NUM_ENQUEUE_ARGS);
	Datum id;

	(void) check_call_allowed("enqueue", CALL_WRITES);
	enqueue_init_fcinfo(call);
	for (int i = 0; i <= ARG_PAYLOAD; i++)
		call->args[i] = fcinfo->args[i];
	id = enqueue_with_options(call, PG_ARGISNULL(2) ? NULL : PG_GETARG_JSONB_P(2), 0);
	fcinfo->isnull = call->isnull;
	return id;
}
