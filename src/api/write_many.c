/*-------------------------------------------------------------------------
 *
 * write_many.c
 *		jobq._complete_many() and jobq._write_many(): a library worker's most frequent writes.
 *
 * A worker sends its jobs' writes in rounds. Sending a round as one call makes its log lines, steps
 * and completions share a WAL flush. The steps lock jobs before the completions lock group leases,
 * which is against the lock order (see jobs/locks.md), so every wait has a timeout.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/builtins.h"

#include "api/extend.h"
#include "api/finish.h"
#include "base/args.h"
#include "cache/installation.h"
#include "transaction/commit_wait.h"

PG_FUNCTION_INFO_V1(jobq_complete_many_json);
PG_FUNCTION_INFO_V1(jobq_write_many);

#define MAX_WRITE_ARGS 5

typedef struct WriteFunction
{
	const char *name;
	PGFunction function;
	bool returns_status;
	int nargs;
	Oid types[MAX_WRITE_ARGS];
} WriteFunction;

static const WriteFunction write_functions[] = {
	{"_step", jobq_step_with_status, true, 5, {INT8OID, INT8OID, TEXTOID, JSONBOID, BOOLOID}},
	{"log", jobq_log, false, 4, {INT8OID, INT8OID, JSONBOID, INT4OID}},
	{"set_cost", jobq_set_cost, false, 3, {INT8OID, INT8OID, INT4OID}},
};

static void
report_invalid_write(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
			 errmsg("writes must be a JSON array of calls"),
			 errhint("A call is an array with \"log\", \"set_cost\" or \"_step\", followed by "
					 "all of that function's arguments.")));
}

/* Convert a JSON value to a function argument. Raises 22023 if it has another type. */
static Datum
json_to_argument(JsonbValue *value, Oid type)
{
	if (type == JSONBOID)
		return JsonbPGetDatum(JsonbValueToJsonb(value));
	if (value->type != (type == TEXTOID ? jbvString : type == BOOLOID ? jbvBool : jbvNumeric))
		report_invalid_write();
	if (type == TEXTOID)
		return PointerGetDatum(
			cstring_to_text_with_len(value->val.string.val, value->val.string.len));
	if (type == BOOLOID)
		return BoolGetDatum(value->val.boolean);
	return DirectFunctionCall1(type == INT8OID ? numeric_int8 : numeric_int4,
							   NumericGetDatum(value->val.numeric));
}

/* Return the function that a call names. Raises 22023 if the call has the wrong form. */
static const WriteFunction *
find_write_function(const JsonbValue *write)
{
	JsonbContainer *call = write->type == jbvBinary ? write->val.binary.data : NULL;
	JsonbValue *name =
		call && JsonContainerIsArray(call) ? getIthJsonbValueFromContainer(call, 0) : NULL;

	for (int i = 0; name && name->type == jbvString && i < lengthof(write_functions); i++)
		if (name->val.string.len == strlen(write_functions[i].name) &&
			memcmp(name->val.string.val, write_functions[i].name, name->val.string.len) == 0 &&
			JsonContainerSize(call) == 1 + write_functions[i].nargs)
			return &write_functions[i];
	report_invalid_write();
	pg_unreachable();
}

/* Append [position, status] to the response, unless the status is ok. */
static void
append_exception(StringInfo response, int position, const char *status)
{
	if (strcmp(status, "ok") != 0)
		appendStringInfo(response, "%s[%d, \"%s\"]", response->len == 0 ? "[" : ", ", position,
						 status);
}

/* Make the calls in a JSON array, in order, and return their number. */
static int
apply_writes(Jsonb *writes, StringInfo response)
{
	LOCAL_FCINFO(call, MAX_WRITE_ARGS);

	if (!JB_ROOT_IS_ARRAY(writes) || JB_ROOT_IS_SCALAR(writes))
		report_invalid_write();
	for (int i = 0; i < JB_ROOT_COUNT(writes); i++)
	{
		JsonbValue *write = getIthJsonbValueFromContainer(&writes->root, i);
		const WriteFunction *callee = find_write_function(write);
		Datum result;

		CHECK_FOR_INTERRUPTS();
		InitFunctionCallInfoData(*call, NULL, callee->nargs, InvalidOid, NULL, NULL);
		for (int arg = 0; arg < callee->nargs; arg++)
			call->args[arg] =
				(NullableDatum) {.value = json_to_argument(
									 getIthJsonbValueFromContainer(write->val.binary.data, arg + 1),
									 callee->types[arg])};
		result = callee->function(call);
		if (callee->returns_status)
			append_exception(response, i + 1, TextDatumGetCString(result));
	}
	return JB_ROOT_COUNT(writes);
}

/*
 * Apply the writes, which may be NULL, and then the completions. The lock_timeout argument
 * overrides the GUC of the same name during this call and at commit.
 */
static Datum
write_and_complete(FunctionCallInfo fcinfo, Jsonb *writes)
{
	int save_lock_timeout = LockTimeout;
	int timeout = arg_int32_range(fcinfo, 3, "lock_timeout", save_lock_timeout, 1, INT_MAX);
	StringInfoData response;

	initStringInfo(&response);
	LockTimeout = timeout;
	PG_TRY();
	{
		int nwrites = writes ? apply_writes(writes, &response) : 0;
		int n;
		LeaseItem *items = finish_complete_many(fcinfo, &n);

		for (int i = 0; i < n; i++)
			append_exception(&response, nwrites + i + 1, lease_item_status_name(items[i].status));
	}
	PG_FINALLY();
	{
		LockTimeout = save_lock_timeout;
	}
	PG_END_TRY();
	commit_wait_set_timeout(timeout);

	if (response.len == 0)
		PG_RETURN_NULL();
	appendStringInfoChar(&response, ']');
	PG_RETURN_TEXT_P(cstring_to_text_with_len(response.data, response.len));
}

/* _complete_many(job_ids, tokens, results, lock_timeout): see the SQL comment. */
Datum
jobq_complete_many_json(PG_FUNCTION_ARGS)
{
	return write_and_complete(fcinfo, NULL);
}

/* _write_many(job_ids, tokens, results, lock_timeout, writes): see the SQL comment. */
Datum
jobq_write_many(PG_FUNCTION_ARGS)
{
	(void) check_call_allowed("_write_many", CALL_USES_TOKEN);
	arg_not_null(fcinfo, 4, "writes");
	return write_and_complete(fcinfo, PG_GETARG_JSONB_P(4));
}
