/*-------------------------------------------------------------------------
 *
 * batches.c
 *		jobq.batch() and jobq.members(), which report batch progress and member outcomes.
 *
 * We don't maintain a progress counter, because updating it would serialize the members' commits.
 * Instead, both functions query the member_full view under a single snapshot.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/snapmgr.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "jobs/workflows/dependency.h"
#include "monitoring/job_info.h"
#include "store/job_outcome.h"

PG_FUNCTION_INFO_V1(jobq_batch);
PG_FUNCTION_INFO_V1(jobq_members);
PG_FUNCTION_INFO_V1(jobq_is_finishing);

#define NUM_BATCH_COLUMNS 6

/* Result columns of members(). Its query also fetches queue_id and enqueued_by after these. */
enum
{
	MEMBER_JOB_ID,
	MEMBER_NAME,
	MEMBER_STATE,
	MEMBER_RESULT,
	MEMBER_ERROR,
	MEMBER_FINISHED_AT,
	NUM_MEMBER_COLUMNS
};

/*
 * Common setup for batch() and members(). Returns the batch ID from the first argument. Raises
 * 22004 if it is null, and 42704 if the batch's callback job doesn't exist or the current user
 * can't read it.
 */
static int64
begin_batch_call(FunctionCallInfo fcinfo, const char *function_name)
{
	JobInfo *callback;
	int64 id;

	(void) check_call_allowed(function_name, CALL_READS);
	id = arg_int64(fcinfo, 0, "batch");
	callback = job_info_find(id, GetActiveSnapshot());
	if (callback == NULL)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("batch " INT64_FORMAT " does not exist", id),
						errhint("Pass the ID returned by jobq.open_batch(). A batch is deleted "
								"along with its callback job.")));
	job_info_free(callback);
	result_set_init(fcinfo);
	return id;
}

/* Fetch the first n columns of an SPI result row. */
static void
read_row(uint64 row, int n, Datum *values, bool *nulls)
{
	for (int i = 0; i < n; i++)
		values[i] = spi_value(row, i + 1, &nulls[i]);
}

/* batch(batch): report whether a batch is open, and count its members by state. */
Datum
jobq_batch(PG_FUNCTION_ARGS)
{
	static SpiStatement count = {
		.sql = "SELECT EXISTS (SELECT FROM jobq_internal.dependency"
			   " WHERE job_id = $1"
			   " AND on_job = $1), count(*), count(*) FILTER (WHERE state = 'waiting'),"
			   " count(*) FILTER (WHERE state = 'completed'),"
			   " count(*) FILTER (WHERE state = 'dead'),"
			   " count(*) FILTER (WHERE state IN ('cancelled', 'expired', 'deleted'))"
			   " FROM jobq_internal.member_full WHERE batch = $1 AND NOT in_after",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT8OID}};
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Datum id = Int64GetDatum(begin_batch_call(fcinfo, "batch"));
	Datum values[NUM_BATCH_COLUMNS];
	bool nulls[NUM_BATCH_COLUMNS];
	SpiScope scope;

	spi_begin(&scope);
	(void) spi_run(&count, &id, NULL);
	read_row(0, NUM_BATCH_COLUMNS, values, nulls);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	spi_end(&scope);
	return (Datum) 0;
}

/* Return true if the user who opened the SPI scope can read the job in this members() row. */
static bool
may_read_member(const SpiScope *scope, uint64 row)
{
	bool queue_isnull;
	bool role_isnull;
	int32 queue_id = DatumGetInt32(spi_value(row, NUM_MEMBER_COLUMNS + 1, &queue_isnull));
	Datum role = spi_value(row, NUM_MEMBER_COLUMNS + 2, &role_isnull);
	Oid save_userid;
	int sec_context;
	bool allowed;

	GetUserIdAndSecContext(&save_userid, &sec_context);
	SetUserIdAndSecContext(scope->userid, sec_context);
	allowed = !queue_isnull && privileges_held_on_job(queue_by_id(queue_id), PRIVILEGES_TO_READ,
													  role_isnull ? NULL : DatumGetTextPP(role));
	SetUserIdAndSecContext(save_userid, sec_context);
	return allowed;
}

/*
 * members(batch, start_after, max_jobs): list the batch members with IDs greater than start_after.
 * For members that the current user can't read, only the ID and state are returned.
 *
 * Raises 22023 if max_jobs is out of range. See begin_batch_call() for other errors.
 */
Datum
jobq_members(PG_FUNCTION_ARGS)
{
	static SpiStatement list = {
		.sql = "SELECT job_id, name, state, result, error, ended, queue_id, enqueued_by"
			   " FROM jobq_internal.member_full WHERE batch = $1 AND job_id > $2 AND NOT in_after"
			   " ORDER BY job_id LIMIT $3",
		.expected = SPI_OK_SELECT,
		.nargs = 3,
		.argtypes = {INT8OID, INT8OID, INT4OID}};
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Datum args[] = {
		Int64GetDatum(begin_batch_call(fcinfo, "members")),
		Int64GetDatum(PG_ARGISNULL(1) ? 0 : PG_GETARG_INT64(1)),
		Int32GetDatum(arg_int32_range(fcinfo, 2, "max_jobs", PG_INT32_MAX, 1, PG_INT32_MAX))};
	SpiScope scope;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(&list, args, NULL);
	for (uint64 row = 0; row < n; row++)
	{
		Datum values[NUM_MEMBER_COLUMNS];
		bool nulls[NUM_MEMBER_COLUMNS];

		CHECK_FOR_INTERRUPTS();
		read_row(row, NUM_MEMBER_COLUMNS, values, nulls);
		if (!may_read_member(&scope, row))
			nulls[MEMBER_NAME] = nulls[MEMBER_RESULT] = nulls[MEMBER_ERROR] =
				nulls[MEMBER_FINISHED_AT] = true;
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	spi_end(&scope);
	return (Datum) 0;
}

/*
 * is_finishing(job_id): return true if the current transaction has finished the job, other than by
 * deleting it. The outcome may not be stored until commit, so member_full uses this to avoid
 * reporting the job as deleted in the meantime.
 */
Datum
jobq_is_finishing(PG_FUNCTION_ARGS)
{
	const DependencyAction *action;

	(void) check_call_allowed("is_finishing", CALL_READS);
	action = PG_ARGISNULL(0) ? NULL : dependency_find_finish_action(PG_GETARG_INT64(0));
	PG_RETURN_BOOL(action && action->outcome != OUTCOME_DELETED);
}
