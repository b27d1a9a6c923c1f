/*-------------------------------------------------------------------------
 *
 * args.c
 *		Argument validation shared by the SQL functions.
 *
 * Throughout this file, argname is the argument name to use in error messages.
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

/* Report that a required argument is NULL. */
void
arg_null_error(const char *argname)
{
	ereport(ERROR,
			(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("%s must not be null", argname)));
}

/*
 * Validate a text argument and return it. Raises 22023 if it is empty or longer than max_bytes, or
 * 22021 if it cannot be converted to UTF-8.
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

/* Fetch an optional text argument and validate it with check_text_arg(). May return NULL. */
text *
arg_text(FunctionCallInfo fcinfo, int argno, const char *argname, int max_bytes)
{
	return arg_is_null(fcinfo, argno)
			   ? NULL
			   : check_text_arg(PG_GETARG_TEXT_PP(argno), argname, max_bytes);
}

/* Fetch a required bigint argument. Raises 22004 if it is NULL. */
int64
arg_int64(FunctionCallInfo fcinfo, int argno, const char *argname)
{
	arg_not_null(fcinfo, argno, argname);
	return PG_GETARG_INT64(argno);
}

/*
 * Raise 22004 if a filter argument is NULL. A NULL often comes from a subquery that found no rows,
 * so it would be dangerous to treat it as "match everything". hint should explain how to request
 * that explicitly.
 */
void
arg_require_filter(FunctionCallInfo fcinfo, int argno, const char *argname, const char *hint)
{
	if (arg_is_null(fcinfo, argno))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("%s must not be null", argname), errhint("%s", hint)));
}

/*
 * Fetch a name argument, rejecting SQL NULL as arg_require_filter() does. The empty string, which
 * is never a valid name, is returned as a NULL pointer.
 */
text *
arg_name_or_none(FunctionCallInfo fcinfo, int argno, const char *argname, const char *hint)
{
	text *name;

	arg_require_filter(fcinfo, argno, argname, hint);
	name = PG_GETARG_TEXT_PP(argno);
	return VARSIZE_ANY_EXHDR(name) == 0 ? NULL : check_text_arg(name, argname, JOBQ_MAX_NAME);
}

/* Fetch an integer argument, or default_value if it is NULL. Raises 22023 if out of range. */
int32
arg_int32_range(FunctionCallInfo fcinfo, int argno, const char *argname, int32 default_value,
				int32 min, int32 max)
{
	int32 value;

	if (arg_is_null(fcinfo, argno))
		return default_value;
	value = PG_GETARG_INT32(argno);
	if (value < min || value > max)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must be between %d and %d", argname, min, max)));
	return value;
}

/*
 * Fetch an interval argument as microseconds, or default_value if it is NULL. Raises 22023 if out
 * of range.
 */
int64
arg_interval(FunctionCallInfo fcinfo, int argno, const char *argname, int64 default_value,
			 int64 min, int64 max)
{
	if (arg_is_null(fcinfo, argno))
		return default_value;
	return interval_to_usecs(PG_GETARG_INTERVAL_P(argno), argname, min, max);
}

/*
 * Like arg_interval(), but for a period that starts now, such as a delay or TTL. Its months and
 * years follow the calendar, and it can last up to JOBQ_MAX_DELAY_USECS.
 */
int64
arg_period(FunctionCallInfo fcinfo, int argno, const char *argname, int64 default_value, int64 min)
{
	if (arg_is_null(fcinfo, argno))
		return default_value;
	return interval_to_usecs_from(clock_now(), PG_GETARG_INTERVAL_P(argno), argname, min,
								  JOBQ_MAX_DELAY_USECS);
}

/* Parse the "groups" argument of the dequeue functions. Raises 22023 if it is invalid. */
GroupFilter
arg_group_filter(FunctionCallInfo fcinfo, int argno)
{
	char *value;

	if (arg_is_null(fcinfo, argno))
		return GROUPS_ALL;
	value = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	if (strcmp(value, "small") != 0 && strcmp(value, "big") != 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("invalid value for groups: \"%s\"", value),
						errhint("Valid values are \"small\" and \"big\". Pass NULL to dequeue any "
								"job.")));
	return strcmp(value, "small") == 0 ? GROUPS_SMALL : GROUPS_BIG;
}

/* Fetch the run_at argument. Raises 22023 if it is infinite or too far in the future. */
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
 * Convert a text array to an array of C strings, and set *n to its length. Raises 22004 if any
 * element is NULL.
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
 * Extract the "queues" array argument into names[] and return its length. Raises 22004 if the array
 * or an element is NULL, or 22023 unless it has 1 to JOBQ_MAX_DEQUEUE_QUEUES elements.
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
							   JOBQ_MAX_DEQUEUE_QUEUES),
						n > JOBQ_MAX_DEQUEUE_QUEUES
							? errhint("Use a pattern, such as \"mail*\", to match more queues.")
							: 0));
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
 * Fetch a bigint[] argument as a C array, and set *n to its length. NULL elements are replaced with
 * null_value, and a NULL array is treated as empty. Raises 22023 if the array is multidimensional
 * or longer than JOBQ_MAX_ARRAY_LENGTH.
 */
int64 *
arg_int64_array(FunctionCallInfo fcinfo, int argno, const char *argname, int64 null_value, int *n)
{
	ArrayType *array;
	Datum *elements;
	bool *nulls;
	int64 *result;

	*n = 0;
	if (arg_is_null(fcinfo, argno))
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
 * Deconstruct an array argument that runs parallel to job_ids, which has n elements. Returns the
 * values and sets *nulls. A NULL array is treated as n NULL elements. Raises 22023 if the array is
 * multidimensional or has the wrong length.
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

	if (arg_is_null(fcinfo, argno))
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

/* Like arg_int64_array(), but sort the IDs in ascending order and remove duplicates and NULLs. */
int64 *
arg_sorted_unique_ids(FunctionCallInfo fcinfo, int argno, const char *argname, int *n)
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

/* Parse an on_conflict argument, using default_value if it is NULL. Raises 22023 if invalid. */
OnConflict
arg_on_conflict(FunctionCallInfo fcinfo, int argno, OnConflict default_value, bool allow_skip)
{
	char *value;

	if (arg_is_null(fcinfo, argno))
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

/* Fetch an optional jsonb argument. Raises 22023 if it is neither NULL nor a JSON object. */
Jsonb *
arg_json_object(FunctionCallInfo fcinfo, int argno, const char *argname)
{
	Jsonb *object = arg_is_null(fcinfo, argno) ? NULL : PG_GETARG_JSONB_P(argno);

	if (object && !JB_ROOT_IS_OBJECT(object))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must be a JSON object", argname)));
	return object;
}

/*
 * Return a pointer to the opening parenthesis in a signature such as "f(integer)", or to the end of
 * the string if there is no argument list.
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
 * Look up a function by a signature such as "f(integer)". If it does not exist, return InvalidOid
 * if missing_ok, else raise 42883.
 *
 * Raises 42602 for a malformed signature. We check the syntax ourselves because, since PostgreSQL
 * 16, to_regprocedure() doesn't distinguish bad syntax from a missing function.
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
 * Return a function's signature in the form stored in our tables, or its OID as text if it has been
 * dropped. The result is independent of session settings, so signatures can be compared as strings.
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
 * Raise 42501 unless the function's owner has the privileges of the role that will run it.
 *
 * Otherwise the owner could gain those privileges by redefining the function, as could any role
 * that reuses the name of a dropped function. SECURITY DEFINER is no protection, because the
 * function could queue a deferred trigger, which would then fire as the calling role.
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
