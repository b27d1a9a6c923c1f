/* args.h: argument validation shared by the SQL functions */
#ifndef JOBQ_ARGS_H
#define JOBQ_ARGS_H

#include "datatype/timestamp.h"
#include "fmgr.h"
#include "utils/array.h"
#include "utils/jsonb.h"
#include "utils/jsonb.h"

#include "base/compat.h"
#include "base/lanes.h"

/* Values of the on_conflict argument: what to do if a name or key is already in use. */
typedef enum OnConflict
{
	CONFLICT_KEEP,    /* leave the existing object unchanged */
	CONFLICT_SKIP,    /* like CONFLICT_KEEP, but don't return its ID */
	CONFLICT_REPLACE, /* overwrite the existing object */
	CONFLICT_ERROR
} OnConflict;

JOBQ_NORETURN extern void arg_null_error(const char *argname);
extern void arg_require_filter(FunctionCallInfo fcinfo, int argno, const char *argname,
							   const char *hint);
extern text *arg_name_or_none(FunctionCallInfo fcinfo, int argno, const char *argname,
							  const char *hint);
extern text *check_text_arg(text *value, const char *argname, int max_bytes);
extern text *arg_text(FunctionCallInfo fcinfo, int argno, const char *argname, int max_bytes);
extern int64 arg_int64(FunctionCallInfo fcinfo, int argno, const char *argname);
extern int32 arg_int32_range(FunctionCallInfo fcinfo, int argno, const char *argname,
							 int32 default_value, int32 min, int32 max);
extern int64 arg_interval(FunctionCallInfo fcinfo, int argno, const char *argname,
						  int64 default_value, int64 min, int64 max);
extern int64 arg_period(FunctionCallInfo fcinfo, int argno, const char *argname,
						int64 default_value, int64 min);
extern GroupFilter arg_group_filter(FunctionCallInfo fcinfo, int argno);
extern TimestampTz arg_run_at(FunctionCallInfo fcinfo, int argno, TimestampTz now);
extern char **text_array_to_cstrings(ArrayType *array, const char *argname, int *n);
extern int arg_queue_names(FunctionCallInfo fcinfo, int argno, text **names);
extern Datum *arg_per_job_array(FunctionCallInfo fcinfo, int argno, const char *argname, int n,
								bool **nulls);
extern int64 *arg_int64_array(FunctionCallInfo fcinfo, int argno, const char *argname,
							  int64 null_value, int *n);
extern int64 *arg_sorted_unique_ids(FunctionCallInfo fcinfo, int argno, const char *argname,
									int *n);
extern Jsonb *arg_json_object(FunctionCallInfo fcinfo, int argno, const char *argname);
extern OnConflict arg_on_conflict(FunctionCallInfo fcinfo, int argno, OnConflict default_value,
								  bool allow_skip);
extern const char *signature_find_args(const char *signature);
extern Oid function_by_signature(const char *signature, bool missing_ok);
extern char *function_signature(Oid function);
extern void function_check_owner(Oid function, Oid role);

/*
 * Like PG_ARGISNULL(), but also true for an argument that the SQL function lacks until the
 * extension is updated. All the arg_ functions treat such an argument as NULL.
 */
static inline bool
arg_is_null(FunctionCallInfo fcinfo, int argno)
{
	return argno >= PG_NARGS() || PG_ARGISNULL(argno);
}

/* Return a text argument without checking it, or NULL. */
static inline text *
optional_text_arg(FunctionCallInfo fcinfo, int argno)
{
	return arg_is_null(fcinfo, argno) ? NULL : PG_GETARG_TEXT_PP(argno);
}

/* Raise 22004 if the argument is NULL. */
static inline void
arg_not_null(FunctionCallInfo fcinfo, int argno, const char *argname)
{
	if (arg_is_null(fcinfo, argno))
		arg_null_error(argname);
}

/* Compare two text values bytewise. Two NULL pointers are considered equal. */
static inline bool
text_equals(const text *a, const text *b)
{
	if (a == NULL || b == NULL)
		return a == b;
	return VARSIZE_ANY_EXHDR(a) == VARSIZE_ANY_EXHDR(b) &&
		   memcmp(VARDATA_ANY(a), VARDATA_ANY(b), VARSIZE_ANY_EXHDR(a)) == 0;
}

#endif
