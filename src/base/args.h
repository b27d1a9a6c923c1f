/* args.h: checks of arguments that several SQL functions share */
#ifndef JOBQ_ARGS_H
#define JOBQ_ARGS_H

#include "datatype/timestamp.h"
#include "fmgr.h"
#include "utils/array.h"
#include "utils/jsonb.h"
#include "utils/jsonb.h"

#include "base/compat.h"
#include "base/lanes.h"

/* What happens if the name or key of a new object is taken: the argument on_conflict. */
typedef enum OnConflict
{
	CONFLICT_KEEP,    /* the existing object stays as it is */
	CONFLICT_SKIP,    /* the same, and the call returns no id */
	CONFLICT_REPLACE, /* it gets the new content */
	CONFLICT_ERROR
} OnConflict;

JOBQ_NORETURN extern void arg_null_error(const char *what);
extern void arg_check_scope(FunctionCallInfo fcinfo, int argno, const char *what, const char *hint);
extern text *arg_name_or_none(FunctionCallInfo fcinfo, int argno, const char *what,
							  const char *hint);
extern text *check_text(text *value, const char *what, int max_bytes);
extern text *arg_text(FunctionCallInfo fcinfo, int argno, const char *what, int max_bytes);
extern int64 arg_int64(FunctionCallInfo fcinfo, int argno, const char *what);
extern int32 arg_int32_range(FunctionCallInfo fcinfo, int argno, const char *what, int32 otherwise,
							 int32 min, int32 max);
extern int64 arg_interval(FunctionCallInfo fcinfo, int argno, const char *what, int64 otherwise,
						  int64 min, int64 max);
extern GroupChoice arg_groups(FunctionCallInfo fcinfo, int argno);
extern TimestampTz arg_run_at(FunctionCallInfo fcinfo, int argno, TimestampTz now);
extern char **array_words(ArrayType *array, const char *what, int *n);
extern int arg_queues(FunctionCallInfo fcinfo, int argno, text **names);
extern Datum *arg_each(FunctionCallInfo fcinfo, int argno, const char *what, int n, bool **nulls);
extern int64 *arg_bigints(FunctionCallInfo fcinfo, int argno, const char *what, int64 null_value,
						  int *n);
extern int64 *arg_id_set(FunctionCallInfo fcinfo, int argno, const char *what, int *n);
extern Jsonb *arg_object(FunctionCallInfo fcinfo, int argno, const char *what);
extern OnConflict arg_on_conflict(FunctionCallInfo fcinfo, int argno, OnConflict otherwise,
								  bool may_skip);
extern const char *function_arguments(const char *signature);
extern Oid function_by_signature(const char *signature, bool missing_ok);
extern char *function_signature(Oid function);
extern void function_check_owner(Oid function, Oid role);

/* Raises 22004 if the argument is null. */
static inline void
arg_not_null(FunctionCallInfo fcinfo, int argno, const char *what)
{
	if (PG_ARGISNULL(argno))
		arg_null_error(what);
}

/* Returns true if the texts have the same bytes, or if both are NULL. */
static inline bool
same_text(const text *a, const text *b)
{
	if (a == NULL || b == NULL)
		return a == b;
	return VARSIZE_ANY_EXHDR(a) == VARSIZE_ANY_EXHDR(b) &&
		   memcmp(VARDATA_ANY(a), VARDATA_ANY(b), VARSIZE_ANY_EXHDR(a)) == 0;
}

#endif
