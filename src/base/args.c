/*-------------------------------------------------------------------------
 *
 * args.c
 *		Checks of arguments that several SQL functions share. "what" is always the name of the
 *		argument for the error message.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/regproc.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"
#include "utils/varlena.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/lanes.h"
#include "base/limits.h"
#include "base/utf8.h"

/* Reports that a value which is required is null. */
void
arg_null_error(const char *argname)
{
	ereport(ERROR,
			(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("%s must not be null", argname)));
}

/*
 * Returns the text if it has 1 .. max_bytes bytes. Raises 22023 otherwise, and 22021 if it has no
 * form in UTF-8.
 */
text *
check_text_arg(text *value, const char *argname, int max_bytes)
{
	int bytes = VARSIZE_ANY_EXHDR(value);

	if (bytes == 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must not be empty", argname)));
	if (bytes > max_bytes)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("%s is too long", argname),
						errdetail("The value is %d bytes long, but the maximum is %d bytes.", bytes,
								  max_bytes)));
	if (!utf8_always_convertible() && !utf8_is_convertible(VARDATA_ANY(value), bytes))
		utf8_conversion_error(argname);
	return value;
}

/* Returns a text argument, or NULL. Raises the errors of check_text_arg(). */
text *
arg_text(FunctionCallInfo fcinfo, int argno, const char *argname, int max_bytes)
{
	return PG_ARGISNULL(argno) ? NULL
							   : check_text_arg(PG_GETARG_TEXT_PP(argno), argname, max_bytes);
}

/* Returns a bigint argument. Raises 22004 if it is null. */
int64
arg_int64(FunctionCallInfo fcinfo, int argno, const char *argname)
{
	arg_not_null(fcinfo, argno, argname);
	return PG_GETARG_INT64(argno);
}

/*
 * Raises 22004 if an argument that narrows a change is null. A null often comes from a query that
 * has found nothing, so it must not mean "all". The hint says how to ask for that.
 */
void
arg_require_filter(FunctionCallInfo fcinfo, int argno, const char *argname, const char *hint)
{
	if (PG_ARGISNULL(argno))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("%s must not be null", argname), errhint("%s", hint)));
}

/* Does the same for a name, and returns it. Returns NULL for '', which is not a valid name. */
text *
arg_name_or_none(FunctionCallInfo fcinfo, int argno, const char *argname, const char *hint)
{
	text *name;

	arg_require_filter(fcinfo, argno, argname, hint);
	name = PG_GETARG_TEXT_PP(argno);
	return VARSIZE_ANY_EXHDR(name) == 0 ? NULL : check_text_arg(name, argname, JOBQ_MAX_NAME);
}

/*
 * Returns an int argument, or the value otherwise if it is null. Raises 22023 if it is out of
 * range.
 */
int32
arg_int32_range(FunctionCallInfo fcinfo, int argno, const char *argname, int32 default_value,
				int32 min, int32 max)
{
	int32 value;

	if (PG_ARGISNULL(argno))
		return default_value;
	value = PG_GETARG_INT32(argno);
	if (value < min || value > max)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must be between %d and %d", argname, min, max)));
	return value;
}

/*
 * Returns an interval argument in microseconds, or the value otherwise if it is null. Raises 22023
 * if it is out of range.
 */
int64
arg_interval(FunctionCallInfo fcinfo, int argno, const char *argname, int64 default_value,
			 int64 min, int64 max)
{
	if (PG_ARGISNULL(argno))
		return default_value;
	return interval_to_usecs(PG_GETARG_INTERVAL_P(argno), argname, min, max);
}

/* Reads the argument groups of the functions that take jobs. Raises 22023 for an unknown word. */
GroupFilter
arg_group_filter(FunctionCallInfo fcinfo, int argno)
{
	char *value;

	if (PG_ARGISNULL(argno))
		return GROUPS_ALL;
	value = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	if (strcmp(value, "small") != 0 && strcmp(value, "big") != 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("invalid value for groups: \"%s\"", value),
						errhint("Valid values are \"small\" and \"big\". Pass NULL to dequeue any "
								"job.")));
	return strcmp(value, "small") == 0 ? GROUPS_SMALL : GROUPS_BIG;
}

/* Returns the argument run_at. Raises 22023 if it is infinite or too far away. */
TimestampTz
arg_run_at(FunctionCallInfo fcinfo, int argno, TimestampTz now)
{
	TimestampTz run_at = PG_GETARG_TIMESTAMPTZ(argno);

	if (TIMESTAMP_NOT_FINITE(run_at))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("run_at must be finite")));
	if (run_at > timestamp_add(now, JOBQ_MAX_DELAY_USECS))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("run_at is too far in the future"),
						errdetail("The maximum delay is " INT64_FORMAT " days.",
								  JOBQ_MAX_DELAY_USECS / USECS_PER_DAY)));
	return run_at;
}

/*
 * Returns the elements of a text array as C strings, and sets *n to their number. Raises 22004 if
 * one of them is null.
 */
char **
text_array_to_cstrings(ArrayType *array, const char *argname, int *n)
{
	Datum *elements;
	bool *nulls;
	char **strings;

	deconstruct_array(array, TEXTOID, -1, false, TYPALIGN_INT, &elements, &nulls, n);
	strings = palloc(Max(*n, 1) * sizeof(char *));
	for (int i = 0; i < *n; i++)
	{
		if (nulls[i])
			ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
							errmsg("%s must not contain nulls", argname)));
		strings[i] = TextDatumGetCString(elements[i]);
	}
	return strings;
}

/*
 * Sets names to the elements of the argument queues, and returns their number, which is 1 ..
 * JOBQ_MAX_DEQUEUE_QUEUES. Raises 22004 for nulls and 22023 for another number.
 */
int
arg_queue_names(FunctionCallInfo fcinfo, int argno, text **names)
{
	ArrayType *array;
	Datum *elements;
	bool *nulls;
	int n;

	arg_not_null(fcinfo, argno, "queues");
	array = PG_GETARG_ARRAYTYPE_P(argno);
	deconstruct_array(array, TEXTOID, -1, false, TYPALIGN_INT, &elements, &nulls, &n);
	if (ARR_NDIM(array) != 1 || n > JOBQ_MAX_DEQUEUE_QUEUES)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("queues must be a one-dimensional array with 1 to %d names",
							   JOBQ_MAX_DEQUEUE_QUEUES)));
	for (int i = 0; i < n; i++)
	{
		if (nulls[i])
			ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
							errmsg("queues must not contain nulls")));
		names[i] = DatumGetTextPP(elements[i]);
	}
	return n;
}

/*
 * Returns the elements of a bigint[] argument, with null_value for those that are null, and sets *n
 * to their number. A null array counts as empty. Raises 22023 if the array has more than one
 * dimension or more than JOBQ_MAX_ARRAY_LENGTH elements.
 */
int64 *
arg_int64_array(FunctionCallInfo fcinfo, int argno, const char *argname, int64 null_value, int *n)
{
	ArrayType *array;
	Datum *elements;
	bool *nulls;
	int64 *result;

	*n = 0;
	if (PG_ARGISNULL(argno))
		return NULL;
	array = PG_GETARG_ARRAYTYPE_P(argno);
	if (ARR_NDIM(array) > 1)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must be a one-dimensional array", argname)));
	deconstruct_array(array, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE, &elements,
					  &nulls, n);
	if (*n > JOBQ_MAX_ARRAY_LENGTH)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("%s must not have more than %d elements", argname, JOBQ_MAX_ARRAY_LENGTH)));
	result = palloc(Max(*n, 1) * sizeof(int64));
	for (int i = 0; i < *n; i++)
		result[i] = nulls[i] ? null_value : DatumGetInt64(elements[i]);
	pfree(elements);
	pfree(nulls);
	return result;
}

/*
 * Returns the elements of an array argument that has one for each of the n elements of job_ids, and
 * sets *nulls. If the argument is null, all elements are. Raises 22023 if the array has another
 * length or more than one dimension.
 */
Datum *
arg_per_job_array(FunctionCallInfo fcinfo, int argno, const char *argname, int n, bool **nulls)
{
	ArrayType *array;
	Datum *elements;
	int16 typlen;
	bool typbyval;
	char typalign;
	int nelems;

	if (PG_ARGISNULL(argno))
	{
		*nulls = palloc(Max(n, 1) * sizeof(bool));
		memset(*nulls, true, n);
		return NULL;
	}
	array = PG_GETARG_ARRAYTYPE_P(argno);
	get_typlenbyvalalign(ARR_ELEMTYPE(array), &typlen, &typbyval, &typalign);
	deconstruct_array(array, ARR_ELEMTYPE(array), typlen, typbyval, typalign, &elements, nulls,
					  &nelems);
	if (ARR_NDIM(array) > 1)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must be a one-dimensional array", argname)));
	if (nelems != n)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("job_ids has %d elements but %s has %d", n, argname, nelems)));
	return elements;
}

static int
compare_ids(const void *a, const void *b)
{
	int64 x = *(const int64 *) a;
	int64 y = *(const int64 *) b;

	return x < y ? -1 : x > y;
}

/*
 * Returns the ids in a bigint[] argument in ascending order, without duplicates and nulls, and sets
 * *n to their number. Raises the errors of arg_int64_array().
 */
int64 *
arg_id_set(FunctionCallInfo fcinfo, int argno, const char *argname, int *n)
{
	int nelems;
	int64 *ids = arg_int64_array(fcinfo, argno, argname, PG_INT64_MIN, &nelems);

	*n = 0;
	if (nelems > 1)
		qsort(ids, nelems, sizeof(int64), compare_ids);
	for (int i = 0; i < nelems; i++)
		if (ids[i] != PG_INT64_MIN && (*n == 0 || ids[i] != ids[*n - 1]))
			ids[(*n)++] = ids[i];
	return ids;
}

/*
 * Returns the value of an argument on_conflict, or otherwise if it is null. Raises 22023 if it is
 * not valid.
 */
OnConflict
arg_on_conflict(FunctionCallInfo fcinfo, int argno, OnConflict default_value, bool allow_skip)
{
	char *value;

	if (PG_ARGISNULL(argno))
		return default_value;
	value = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	if (strcmp(value, "keep") == 0)
		return CONFLICT_KEEP;
	if (strcmp(value, "replace") == 0)
		return CONFLICT_REPLACE;
	if (allow_skip && strcmp(value, "skip") == 0)
		return CONFLICT_SKIP;
	if (strcmp(value, "error") != 0)
		ereport(
			ERROR,
			(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
			 errmsg("invalid value for on_conflict: \"%s\"", value),
			 errhint(allow_skip ? "Valid values are \"keep\", \"skip\", \"replace\", and \"error\"."
								: "Valid values are \"keep\", \"replace\", and \"error\".")));
	return CONFLICT_ERROR;
}

/* Returns an argument that is a JSON object, or NULL. Raises 22023 for another JSON value. */
Jsonb *
arg_json_object(FunctionCallInfo fcinfo, int argno, const char *argname)
{
	Jsonb *object = PG_ARGISNULL(argno) ? NULL : PG_GETARG_JSONB_P(argno);

	if (object && !JB_ROOT_IS_OBJECT(object))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must be a JSON object", argname)));
	return object;
}

/*
 * Returns where the arguments of a function begin in a text such as "f(integer)", or the end of the
 * text if it is only a name.
 */
const char *
signature_find_args(const char *signature)
{
	bool quoted = false;

	for (; *signature != '\0' && (quoted || *signature != '('); signature++)
		quoted ^= *signature == '"';
	return signature;
}

/*
 * Returns the function with a signature such as "f(integer)". If it does not exist, returns
 * InvalidOid if missing_ok, else raises 42883. Raises 42602 if this is no signature. From version
 * 16 on, to_regprocedure() would take it for a function that does not exist.
 */
Oid
function_by_signature(const char *signature, bool missing_ok)
{
	const char *arguments = signature_find_args(signature);
	LOCAL_FCINFO(fcinfo, 1);
	Datum oid;

	(void) textToQualifiedNameList(cstring_to_text_with_len(signature, arguments - signature));
	if (strchr(arguments, ')') == NULL)
		ereport(ERROR, (errcode(ERRCODE_INVALID_NAME), errmsg("invalid name syntax")));
	InitFunctionCallInfoData(*fcinfo, NULL, 1, InvalidOid, NULL, NULL);
	fcinfo->args[0].value = CStringGetTextDatum(signature);
	fcinfo->args[0].isnull = false;
	oid = to_regprocedure(fcinfo);
	if (fcinfo->isnull && !missing_ok)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_FUNCTION),
						errmsg("function %s does not exist", signature)));
	return fcinfo->isnull ? InvalidOid : DatumGetObjectId(oid);
}

/*
 * Returns the signature by which the tables name a function, or its oid if it was dropped. The
 * text does not depend on the settings of the session, so signatures can be compared.
 */
char *
function_signature(Oid function)
{
	int level = NewGUCNestLevel();
	char *signature;

	(void) set_config_option("quote_all_identifiers", "off", PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_SAVE, true, 0, false);
	signature = format_procedure_qualified(function);
	AtEOXact_GUC(true, level);
	return signature;
}

/*
 * Raises 42501 if the owner of a function does not have the privileges of the role that will run
 * it. The owner could replace the function, and do anything with these privileges. The same is true
 * of any role that creates a function under the name of one that was dropped. SECURITY DEFINER does
 * not help: the function can leave a deferred trigger, which then runs as the role.
 */
void
function_check_owner(Oid function, Oid role)
{
	HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Form_pg_proc form;

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for function %u", function);
	form = (Form_pg_proc) GETSTRUCT(tuple);
	if (!has_privs_of_role(form->proowner, role))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("function %s cannot run as role \"%s\"", format_procedure(function),
							   GetUserNameFromId(role, false)),
						errdetail("The function's owner, \"%s\", does not have that role's "
								  "privileges.",
								  GetUserNameFromId(form->proowner, false)),
						errhint("Have the function's owner register it, or wrap it in a function "
								"that you own.")));
	ReleaseSysCache(tuple);
}
