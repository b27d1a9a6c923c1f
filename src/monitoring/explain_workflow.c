/*-------------------------------------------------------------------------
 *
 * explain_workflow.c
 *		Describe a job's batch, dead children and saved failures for explain_job().
 *
 * The client libraries save a failure that a handler has gone on from as the step jobq.failed:NAME.
 * Every replay then gets that failure, so retrying the step's job or child changes nothing.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"

#include "cache/spi.h"
#include "monitoring/explain_dependencies.h"
#include "monitoring/explain_workflow.h"
#include "store/store_entry_scan.h"
#include "store/store_outcome.h"

#define MAX_CHILDREN_SHOWN 3
#define MAX_MEMBERS_READ 1000 /* to find one that was added to a batch */

/* Does the job have a member that is neither its child nor a mere dependency? */
static bool
is_batch_callback(int64 job_id, Snapshot snapshot)
{
	StoreTable *member = store_open_read(TABLE_MEMBER);
	StoreScan scan;
	bool found = false;

	store_members_scan(&scan, member, snapshot, job_id, 0);
	for (int n = 0; !found && n < MAX_MEMBERS_READ && store_scan_next(&scan); n++)
		found =
			!slot_bool(scan.slot, Anum_member_in_after) && !slot_bool(scan.slot, Anum_member_child);
	store_scan_end(&scan);
	store_close(member);
	return found;
}

/* Describe the saved failures and dead children that the job's next run would meet. */
static void
describe_failures(ReasonList *list, const JobInfo *job, Snapshot snapshot)
{
	/* The first row is 0 if there is a saved failure. The others are the IDs of dead children. */
	static SpiStatement query = {
		.sql = "WITH saved AS MATERIALIZED ("
			   " SELECT s.value FROM jobq_internal.step s"
			   " WHERE s.job_id = $1 AND s.kind = 's' AND starts_with(s.name, 'jobq.failed:')"
			   " UNION ALL SELECT s.value -> 'result'"
			   " FROM jobq_internal.dead_letter d, jsonb_each(d.steps) s"
			   " WHERE d.id = $1 AND starts_with(s.key, 'jobq.failed:'))"
			   " SELECT 0::bigint WHERE EXISTS (SELECT FROM saved)"
			   " UNION ALL (SELECT m.job_id FROM (SELECT job_id, child FROM jobq_internal.member"
			   " WHERE batch = $1 ORDER BY job_id LIMIT 10000) m"
			   " WHERE m.child AND (SELECT true FROM jobq_internal.dead_letter WHERE id = m.job_id)"
			   " AND m.job_id::text NOT IN (SELECT c #>> '{}'"
			   " FROM saved, jsonb_path_query(saved.value, '$[*].id ? (@ != null)') c)"
			   " LIMIT " CppAsString2(MAX_CHILDREN_SHOWN) ") ORDER BY 1",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT8OID},
		.force_index_scan = true};
	Datum job_id = Int64GetDatum(job->id);
	bool is_dead = job->outcome == OUTCOME_DEAD;
	int64 ids[MAX_CHILDREN_SHOWN + 1];
	bool has_dead_child = false;
	SpiScope scope;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(&query, &job_id, NULL);
	for (uint64 i = 0; i < n; i++)
		ids[i] = spi_int64(i, 1);
	spi_end(&scope);
	for (uint64 i = 0; i < n; i++)
	{
		JobInfo *child = ids[i] == 0 ? NULL : job_info_find(ids[i], snapshot);

		if (ids[i] == 0 && is_dead)
			reason_add(list, "saved_failure",
					   "A retry will replay a saved failure. The failed step will not run unless"
					   " the job starts over, which repeats every step.");
		if (child == NULL)
			continue;
		if (child->outcome == OUTCOME_DEAD)
		{
			has_dead_child = true;
			explain_dead_dependency(list, "dead_child", psprintf("Child job " INT64_FORMAT, ids[i]),
									child);
		}
		job_info_free(child);
	}
	if (has_dead_child)
		reason_add(list, "dead_children",
				   is_dead
					   ? "Retry the dead children first, or this job will get their errors again."
					   : "Unless the dead children are retried first, this job will resume and"
						 " get their errors.");
}

/* Describe what a job's members, children and steps mean for it. */
void
explain_workflow(ReasonList *list, const JobInfo *job, Snapshot snapshot)
{
	if (is_batch_callback(job->id, snapshot))
		reason_add(list, "batch", "It is the callback of a batch.");
	if (job->location == JOB_IS_FINISHED
			? job->outcome == OUTCOME_DEAD
			: job->location != JOB_IN_LEASE && job->location != JOB_IS_LOST)
		describe_failures(list, job, snapshot);
}
