/*-------------------------------------------------------------------------
 *
 * lists.c
 *		list_jobs(), _list_groups(), _list_errors(), _list_failures(), _search() and _timeline().
 *
 * The queries themselves are SQL functions, defined in lists.sql, failures.sql and steps.sql under
 * src/sql. They read tables that users can't access directly, so each wrapper in this file
 * validates its arguments, checks privileges, and then has run_list_query() run the query as the
 * table owner.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/heaptoast.h"
#include "catalog/pg_type.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "base/limits.h"
#include "base/result.h"
#include "base/subtransaction.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "monitoring/job_info.h"
#include "monitoring/problem_failures.h"
#include "store/error_kind.h"

#define DEFAULT_PAGE_ROWS 50
#define MAX_PAGE_ROWS 1000
#define MAX_FAILURE_PAGE_ROWS 20000
#define MAX_TEXT_FILTER_BYTES 1000
#define MAX_JSON_FILTER_BYTES 2000 /* measured in jsonb format */

/* Argument positions in list_jobs(). ARG_STATE also applies to _list_groups(). */
#define ARG_STATE 1
#define ARG_HAS 5
#define ARG_HAS_TEXT 6
#define ARG_ERROR_KIND 7
#define ARG_MAX_JOBS 8
#define ARG_HAS_FIELDS 9 /* this and the following are only in _list_jobs() */
#define ARG_PROBLEM 10

/* Position of the job_page() parameter that follows the arguments of _list_jobs(). */
#define PARAM_REPORTED_DEAD_JOBS 14

/* Result columns of job_page(). */
enum
{
	PAGE_JOB_ID = 1,
	PAGE_TOKEN,
	PAGE_ENQUEUED_AT,
	PAGE_NEXT
};

/* A query to be executed by run_list_query(). */
typedef struct ListQuery
{
	ReturnSetInfo *rsinfo;
	SpiStatement *statement;
	Datum values[SPI_MAX_ARGS]; /* query parameters */
	char nulls[SPI_MAX_ARGS];
	void (*add_row)(ReturnSetInfo *result, uint64 row); /* emits one SPI result row */
} ListQuery;

/*
 * Emit an SPI result row unchanged. TOASTed values must be fetched now, because we release our
 * table locks before the result is read.
 */
static void
emit_spi_row(ReturnSetInfo *rsinfo, uint64 row)
{
	tuplestore_puttuple(rsinfo->setResult,
						toast_flatten_tuple(SPI_tuptable->vals[row], SPI_tuptable->tupdesc));
}

/* Set up a query whose parameters are the function's arguments. Any extra parameters are null. */
static ListQuery
begin_list_query(FunctionCallInfo fcinfo, const char *function_name, SpiStatement *statement)
{
	ListQuery query = {(ReturnSetInfo *) fcinfo->resultinfo, statement, .add_row = emit_spi_row};

	(void) check_call_allowed(function_name, CALL_READS);
	result_set_init(fcinfo);
	memset(query.nulls, 'n', sizeof(query.nulls));
	for (int i = 0; i < PG_NARGS(); i++)
	{
		query.values[i] = PG_GETARG_DATUM(i);
		query.nulls[i] = PG_ARGISNULL(i) ? 'n' : ' ';
	}
	return query;
}

/*
 * Like begin_list_query(), but for a function that takes a queue name as its first argument and a
 * page size at position size_arg. The queue name is replaced with the queue's ID. Raises an error
 * if the current user can't read the queue.
 */
static ListQuery
begin_paged_query(FunctionCallInfo fcinfo, const char *function_name, SpiStatement *statement,
				  int size_arg, const char *size_name, int max_size)
{
	ListQuery query = begin_list_query(fcinfo, function_name, statement);

	query.values[0] =
		Int32GetDatum(privileges_require_queue_arg(fcinfo, 0, PRIVILEGES_TO_READ)->id);
	query.values[size_arg] =
		Int32GetDatum(arg_int32_range(fcinfo, size_arg, size_name, DEFAULT_PAGE_ROWS, 1, max_size));
	query.nulls[size_arg] = ' ';
	return query;
}

static bool
read_rows(void *arg)
{
	static const char *const disabled_gucs[] = {"enable_sort", "enable_incremental_sort",
												"enable_mergejoin"};
	ListQuery *query = arg;
	SpiScope scope;
	uint64 n;

	spi_begin(&scope);
	spi_force_index_scans();
	for (int i = 0; i < lengthof(disabled_gucs); i++)
		spi_set_option(disabled_gucs[i], "off");
	query->statement->generic_plan = true;
	n = spi_run_read_only(query->statement, query->values, query->nulls);
	for (uint64 row = 0; row < n; row++)
		query->add_row(query->rsinfo, row);
	spi_end(&scope);
	return false;
}

/*
 * Run a query as the owner of jobq's tables, and emit its rows.
 *
 * We cache a single generic plan, and force it to use the indexes regardless of statistics. The
 * query runs in a subtransaction, which we roll back to release its locks. Otherwise, any open
 * transaction that had listed jobs would prevent the scheduler from truncating the history tables.
 */
static Datum
run_list_query(ListQuery *query)
{
	ErrorData *error;

	(void) subtransaction_run(read_rows, query, &error);
	if (error)
		ReThrowError(error);
	return (Datum) 0;
}

/*
 * Return the "state" argument. Raises 22023 unless it is one of the choices, which are given in the
 * form "a, b or c" so that they can also be used in the hint.
 */
static const char *
get_state_arg(FunctionCallInfo fcinfo, const char *choices)
{
	const char *state = text_to_cstring(PG_GETARG_TEXT_PP(ARG_STATE));

	for (char *word = strtok(pstrdup(choices), ", "); word; word = strtok(NULL, ", "))
		if (strcmp(word, state) == 0 && strcmp(word, "or") != 0)
			return state;
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid state \"%s\"", state),
					errhint("Use %s.", choices)));
}

/*
 * Raise 22023 if a JSON filter from the dashboard is too large. The memory used by @> grows with
 * the product of its operands' sizes, and dashboard users may not be trusted with SQL access.
 */
static void
check_filter_size(FunctionCallInfo fcinfo, int argno)
{
	if (!PG_ARGISNULL(argno) && VARSIZE(PG_GETARG_JSONB_P(argno)) > MAX_JSON_FILTER_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("payload filter is too large"),
				 errhint("Filter on fewer fields or shorter values.")));
}

/*
 * Expand a job_page() row to the columns of job(), and emit it. We do the lookup here because job()
 * doesn't accept a lease token, and so would scan all leases for every active job.
 */
static void
emit_job_row(ReturnSetInfo *rsinfo, uint64 row)
{
	Datum values[NUM_JOB_COLUMNS + 1] = {0};
	bool nulls[NUM_JOB_COLUMNS + 1];
	bool no_job;
	bool no_token;
	Datum id = spi_value(row, PAGE_JOB_ID, &no_job);
	Datum token = spi_value(row, PAGE_TOKEN, &no_token);
	JobInfo *job = NULL;

	memset(nulls, true, sizeof(nulls));
	values[JOB_CREATED] = spi_value(row, PAGE_ENQUEUED_AT, &nulls[JOB_CREATED]);
	if (!no_job)
		job = job_info_find_unchecked(DatumGetInt64(id), no_token ? 0 : DatumGetInt64(token),
									  GetActiveSnapshot());
	if (job)
	{
		memcpy(values, job->values, sizeof(job->values));
		memcpy(nulls, job->nulls, sizeof(job->nulls));
	}
	/* New columns go last, so the cursor precedes JOB_ROUND. */
	values[JOB_ROUND + 1] = values[JOB_ROUND];
	nulls[JOB_ROUND + 1] = nulls[JOB_ROUND];
	values[JOB_ROUND] = spi_value(row, PAGE_NEXT, &nulls[JOB_ROUND]);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	if (job)
		job_info_free(job);
}

/*
 * list_jobs(queue, state, start_after, name, group_key, has, has_text, error_kind, max_jobs):
 * return one page of a queue's jobs. This also implements _list_jobs(), which has more filters.
 *
 * Raises 42501 or 42704 for an inaccessible queue, and 22004 or 22023 for a null or invalid
 * argument.
 */
PG_FUNCTION_INFO_V1(jobq_list_jobs);
Datum
jobq_list_jobs(PG_FUNCTION_ARGS)
{
	static SpiStatement statement = {
		.sql = "SELECT * FROM jobq_internal.job_page($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11,"
			   " $12, $13, $14, $15)",
		.nargs = 15,
		.argtypes = {INT4OID, TEXTOID, TEXTOID, TEXTOID, TEXTOID, JSONBOID, TEXTOID, TEXTOID,
					 INT4OID, JSONBOID, TEXTOID, TEXTARRAYOID, BOOLOID, TEXTOID, INT8ARRAYOID}};
	ListQuery query =
		begin_paged_query(fcinfo, "list_jobs", &statement, ARG_MAX_JOBS, "max_jobs", MAX_PAGE_ROWS);
	text *problem = arg_text(fcinfo, ARG_PROBLEM, "problem", JOBQ_MAX_NAME);
	const char *state;

	if (query.rsinfo->setDesc->natts != NUM_JOB_COLUMNS + 1)
		elog(ERROR, "list_jobs() must return %d columns", NUM_JOB_COLUMNS + 1);
	arg_not_null(fcinfo, ARG_STATE, "state");
	state = get_state_arg(fcinfo, "ready, delayed, suspended, pending, active, dead, completed, "
								  "cancelled, expired, finished or all");
	(void) arg_text(fcinfo, ARG_HAS_TEXT, "has_text", MAX_TEXT_FILTER_BYTES);
	if (PG_NARGS() > ARG_HAS_FIELDS)
	{
		check_filter_size(fcinfo, ARG_HAS);
		check_filter_size(fcinfo, ARG_HAS_FIELDS);
	}
	if (!PG_ARGISNULL(ARG_ERROR_KIND) && strcmp(state, "dead") != 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("error_kind can only be used with state \"dead\"")));
	if (problem && strcmp(text_to_cstring(problem), "dead_jobs") == 0)
	{
		query.values[PARAM_REPORTED_DEAD_JOBS] =
			problem_list_reported_dead_jobs(DatumGetInt32(query.values[0]));
		query.nulls[PARAM_REPORTED_DEAD_JOBS] = ' ';
	}
	query.add_row = emit_job_row;
	return run_list_query(&query);
}

/*
 * _list_groups(queue, state, start_after, begins, max_groups): return one page of a queue's groups.
 * Raises the same errors as list_jobs().
 */
PG_FUNCTION_INFO_V1(jobq_list_groups);
Datum
jobq_list_groups(PG_FUNCTION_ARGS)
{
	static SpiStatement statement = {
		.sql = "SELECT * FROM jobq_internal.group_page($1, $2, $3, $4, $5)",
		.nargs = 5,
		.argtypes = {INT4OID, TEXTOID, TEXTOID, TEXTOID, INT4OID}};
	ListQuery query =
		begin_paged_query(fcinfo, "_list_groups", &statement, 4, "max_groups", MAX_PAGE_ROWS);

	if (!PG_ARGISNULL(ARG_STATE))
		(void) get_state_arg(fcinfo, "ready, wait, leased, migrating, full, blocked or idle");
	return run_list_query(&query);
}

/*
 * _list_errors(queue, start_after, max_errors): return one page of the error kinds found among a
 * queue's dead jobs. Raises the same errors as list_jobs().
 */
PG_FUNCTION_INFO_V1(jobq_list_errors);
Datum
jobq_list_errors(PG_FUNCTION_ARGS)
{
	static SpiStatement statement = {.sql = "SELECT * FROM jobq_internal.error_page($1, $2, $3)",
									 .nargs = 3,
									 .argtypes = {INT4OID, TEXTOID, INT4OID}};
	ListQuery query =
		begin_paged_query(fcinfo, "_list_errors", &statement, 2, "max_errors", MAX_PAGE_ROWS);

	return run_list_query(&query);
}

/*
 * _list_failures(queue, start_at, stop_at, start_after, max_failures): return one page of a queue's
 * failed attempts. Raises the same errors as list_jobs().
 */
PG_FUNCTION_INFO_V1(jobq_list_failures);
Datum
jobq_list_failures(PG_FUNCTION_ARGS)
{
	static SpiStatement statement = {
		.sql = "SELECT * FROM jobq_internal.failure_page($1, $2, $3, $4, $5)",
		.nargs = 5,
		.argtypes = {INT4OID, TIMESTAMPTZOID, TIMESTAMPTZOID, TEXTOID, INT4OID}};
	ListQuery query = begin_paged_query(fcinfo, "_list_failures", &statement, 4, "max_failures",
										MAX_FAILURE_PAGE_ROWS);

	arg_not_null(fcinfo, 1, "start_at");
	arg_not_null(fcinfo, 2, "stop_at");
	return run_list_query(&query);
}

/* _timeline(job_id): return a job's timeline, or no rows if the job is missing or unreadable. */
PG_FUNCTION_INFO_V1(jobq_timeline);
Datum
jobq_timeline(PG_FUNCTION_ARGS)
{
	static SpiStatement statement = {
		.sql = "SELECT * FROM jobq_internal.timeline_rows($1)", .nargs = 1, .argtypes = {INT8OID}};
	ListQuery query = begin_list_query(fcinfo, "_timeline", &statement);
	JobInfo *job = PG_ARGISNULL(0) ? NULL : job_info_find(PG_GETARG_INT64(0), GetActiveSnapshot());

	if (job == NULL)
		return (Datum) 0;
	job_info_free(job);
	return run_list_query(&query);
}

/* Return the IDs of all queues on which the user has any of the privileges, as an int4 array. */
static Datum
get_queue_ids_with_privilege(uint32 privileges)
{
	ArrayBuildState *found = initArrayResult(INT4OID, CurrentMemoryContext, false);
	int32 *ids;
	int n = queue_list_ids(CurrentMemoryContext, &ids);

	for (int i = 0; i < n; i++)
		if (privileges_held_on_queue_id(ids[i], privileges))
			accumArrayResult(found, Int32GetDatum(ids[i]), false, INT4OID, CurrentMemoryContext);
	return makeArrayResult(found, CurrentMemoryContext);
}

/*
 * _search(word): return the objects that match a search term and are visible to the current user.
 * Job IDs are looked up here rather than in SQL, because a job's visibility also depends on who
 * enqueued it.
 *
 * Raises 22004 if the term is null, and 22023 if it is too long.
 */
PG_FUNCTION_INFO_V1(jobq_search);
Datum
jobq_search(PG_FUNCTION_ARGS)
{
	static SpiStatement statement = {.sql = "SELECT * FROM jobq_internal.search_rows($1, $2, $3)",
									 .nargs = 3,
									 .argtypes = {TEXTOID, INT4ARRAYOID, INT4ARRAYOID}};
	ListQuery query = begin_list_query(fcinfo, "_search", &statement);
	JobInfo *job;
	char *word;
	char *end;
	int64 id;

	arg_not_null(fcinfo, 0, "word");
	word = text_to_cstring(arg_text(fcinfo, 0, "word", JOBQ_MAX_NAME));
	id = strtoll(word, &end, 10);
	job = *end ? NULL : job_info_find(id, GetActiveSnapshot());
	if (job)
	{
		Datum values[] = {CStringGetTextDatum("job"), job->values[JOB_QUEUE], query.values[0],
						  Int64GetDatum(id)};
		bool nulls[] = {false, job->nulls[JOB_QUEUE], false, false};

		tuplestore_putvalues(query.rsinfo->setResult, query.rsinfo->setDesc, values, nulls);
		job_info_free(job);
	}
	query.values[1] = get_queue_ids_with_privilege(PRIVILEGES_TO_LIST);
	query.values[2] = get_queue_ids_with_privilege(PRIVILEGES_TO_READ);
	query.nulls[1] = query.nulls[2] = ' ';
	return run_list_query(&query);
}

/*
 * page_cursor(part, key, at, a, b): encode a page cursor as "part,a,b,key". If the timestamp "at"
 * is not null, it is stored instead of "a".
 */
PG_FUNCTION_INFO_V1(jobq_page_cursor);
Datum
jobq_page_cursor(PG_FUNCTION_ARGS)
{
	int argno = PG_ARGISNULL(2) ? 3 : 2;

	PG_RETURN_TEXT_P(cstring_to_text(psprintf(
		"%d," INT64_FORMAT "," INT64_FORMAT ",%s", PG_GETARG_INT32(0),
		PG_ARGISNULL(argno) ? 0 : PG_GETARG_INT64(argno), PG_ARGISNULL(4) ? 0 : PG_GETARG_INT64(4),
		PG_ARGISNULL(1) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(1)))));
}

/*
 * Decode a page cursor, storing its three numbers in numbers[] and returning its key. Raises 22023
 * unless start_after consists of this list's name followed by a valid cursor. Accepting a cursor
 * from a different list would silently skip rows.
 */
static char *
parse_page_cursor(char *start_after, const char *list, int64 *numbers)
{
	bool valid = strncmp(start_after, list, strlen(list)) == 0;
	char *end = valid ? start_after + strlen(list) : NULL;

	for (int i = 0; i < 3 && valid; i++)
	{
		const char *start = end;

		numbers[i] = strtoll(start, &end, 10);
		valid = end != start && *end++ == ',';
	}
	if (!valid)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("invalid value for start_after: \"%s\"", start_after),
						errhint("Pass the value of the \"next\" column from a previous call with "
								"the same queue and state.")));
	return end;
}

/*
 * remaining_parts(parts, list, start_after): return a (part, key, at, a, b) row for each part of a
 * paginated list that the cursor hasn't passed yet. The last four columns give the position to
 * resume from, and are null for parts that must be read from the beginning.
 */
PG_FUNCTION_INFO_V1(jobq_remaining_parts);
Datum
jobq_remaining_parts(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	int64 cursor[3] = {-1};
	char *list = PG_ARGISNULL(1) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(1));
	char *key = PG_ARGISNULL(2)
					? ""
					: parse_page_cursor(text_to_cstring(PG_GETARG_TEXT_PP(2)), list, cursor);
	int n;
	int64 *parts = arg_int64_array(fcinfo, 0, "parts", -1, &n);

	result_set_init(fcinfo);
	for (int i = 0; i < n; i++)
	{
		bool from_start = parts[i] > cursor[0];
		Datum values[] = {Int32GetDatum(parts[i]), CStringGetTextDatum(key),
						  TimestampTzGetDatum(cursor[1]), Int64GetDatum(cursor[1]),
						  Int64GetDatum(cursor[2])};
		bool nulls[] = {false, from_start, from_start, from_start, from_start};

		if (parts[i] >= cursor[0])
			tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}

/*
 * _error_kind(error): normalize an error message so that similar errors can be grouped. Returns the
 * first line, without any words that are likely to vary from job to job.
 */
PG_FUNCTION_INFO_V1(jobq_error_kind);
Datum
jobq_error_kind(PG_FUNCTION_ARGS)
{
	if (PG_ARGISNULL(0))
		PG_RETURN_NULL();
	PG_RETURN_TEXT_P(store_error_kind(PG_GETARG_TEXT_PP(0)));
}
