/*-------------------------------------------------------------------------
 *
 * problem_scan.c
 *		Helpers that the checks of problems() use to run queries and fill in their results.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/array.h"
#include "utils/timestamp.h"

#include "cache/spi.h"
#include "monitoring/problem_scan.h"
#include "monitoring/reason.h"
#include "store/error_kind.h"

/* Associates a job with a problem that involves it. */
typedef struct ProblemJobLink
{
	int64 job_id;
	int problem_index; /* index into ProblemScan.list */
} ProblemJobLink;

/* Return the most recently added problem. */
Reason *
last_problem(ProblemScan *scan)
{
	return &scan->list.reasons[scan->list.count - 1];
}

List *
link_job_to_problem(List *jobs, int64 job_id, int problem)
{
	ProblemJobLink *job = palloc(sizeof(ProblemJobLink));

	*job = (ProblemJobLink) {job_id, problem};
	return lappend(jobs, job);
}

/* Return the index of the problem that a job is linked to, or -1 if there is none. */
int
find_problem_for_job(const List *jobs, int64 job_id)
{
	ListCell *lc;

	foreach (lc, jobs)
	{
		const ProblemJobLink *job = lfirst(lc);

		if (job->job_id == job_id)
			return job->problem_index;
	}
	return -1;
}

/* Return the elements of an SPI bigint[] value, and their count in *n. It must have no nulls. */
const int64 *
problem_query_ids(uint64 row, int column, int *n)
{
	bool isnull;
	ArrayType *array = DatumGetArrayTypeP(spi_value(row, column, &isnull));

	*n = ArrayGetNItems(ARR_NDIM(array), ARR_DIMS(array));
	return (const int64 *) ARR_DATA_PTR(array);
}

/* Link a dead job to the most recent problem. The first one linked is shown as the example. */
void
problem_attach_dead_job(ProblemScan *scan, int64 job_id, const char *error)
{
	Reason *problem = last_problem(scan);

	if (problem->job_id == 0)
	{
		problem->job_id = job_id;
		problem->error = error;
	}
	scan->dead_jobs = link_job_to_problem(scan->dead_jobs, job_id, scan->list.count - 1);
}

/*
 * Run a query with the queue ID array as $1 and the given time as $2, and return its row count.
 * Also switches to the scope's caller_context, so that anything the caller allocates while reading
 * the rows survives spi_end().
 */
uint64
run_problem_query(ProblemScan *scan, SpiStatement *statement, TimestampTz time)
{
	Datum values[] = {scan->queue_ids, TimestampTzGetDatum(time)};
	uint64 n = spi_run(statement, values, NULL);

	MemoryContextSwitchTo(scan->scope.caller_context);
	return n;
}

/*
 * Set the most recent problem's queue, key, njobs and since fields from the first four columns of
 * an SPI result row. An existing value of "since" is preserved.
 */
void
set_problem_details(ProblemScan *scan, uint64 row)
{
	Reason *problem = last_problem(scan);

	problem->queue = spi_text(row, 1);
	problem->key = spi_text(row, 2);
	problem->njobs = spi_int64(row, 3);
	if (problem->since == 0)
		problem->since = spi_int64(row, 4);
}

/* Add the first line of the error in an SPI result to a problem, unless it is null. */
void
problem_attach_error(Reason *problem, uint64 row, int column)
{
	bool isnull;
	Datum error = spi_value(row, column, &isnull);

	if (isnull)
		return;
	problem->error = store_error_first_line(DatumGetTextPP(error));
	reason_append_error(problem, problem->error);
}
