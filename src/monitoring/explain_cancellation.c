/*-------------------------------------------------------------------------
 *
 * explain_cancellation.c
 *		Explain why a job was cancelled, and which job has replaced it, for explain_job().
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "monitoring/explain_cancellation.h"
#include "store/store_entry_scan.h"
#include "store/store_unique.h"

/* Report the dependency or replacement that got a job cancelled. cancel() leaves no such record. */
void
explain_cancellation(ReasonList *list, const JobInfo *job, Snapshot snapshot)
{
	JobInfo *dependency;

	if (job->replaced)
		reason_add(list, "replaced", "It was replaced by a newer job with the same unique key.");
	if (job->failed_dependency == 0)
		return;
	reason_add(list, "failed_dependency",
			   "It depended on job " INT64_FORMAT ", which did not complete, and its after_dead"
			   " option is \"cancel\".",
			   job->failed_dependency);
	if ((dependency = job_info_find(job->failed_dependency, snapshot)) != NULL)
	{
		explain_key_owner(list, dependency, snapshot);
		job_info_free(dependency);
	}
}

static int64
find_by_key(const JobInfo *job, JobqTable table_id, int index, Snapshot snapshot)
{
	StoreTable *table = store_open_read(table_id);
	int64 id = store_unique_find_job(table, index, snapshot, job->queue_id,
									 DatumGetTextPP(job->values[JOB_UNIQUE_KEY]), NULL);

	store_close(table);
	return id;
}

/*
 * If the job has lost its unique key, name the key's current owner. The caller must have checked
 * that the user can read the job. We name the owner only if the user can read it, too.
 */
void
explain_key_owner(ReasonList *list, const JobInfo *job, Snapshot snapshot)
{
	const char *key = job_info_get_string(job, JOB_UNIQUE_KEY);
	int64 id;
	JobInfo *owner;

	if (key == NULL || !(job->replaced || DatumGetBool(job->values[JOB_OUTDATED])))
		return;
	id = find_by_key(job, TABLE_JOB, INDEX_JOB_UNIQUE_KEY, snapshot);
	if (id == 0)
		id = find_by_key(job, TABLE_DEAD_LETTER, INDEX_DEAD_LETTER_KEY, snapshot);
	if (id == job->id || (id == 0 && !job->replaced))
		return;
	if (id == 0)
		reason_add(list, "key_owner", "All newer jobs with the unique key \"%s\" have finished.",
				   key);
	else if ((owner = job_info_find(id, snapshot)) != NULL)
	{
		reason_add(list, "key_owner",
				   "The unique key \"%s\" now belongs to job " INT64_FORMAT ", which is %s.", key,
				   id, job_info_get_string(owner, JOB_STATE));
		job_info_free(owner);
	}
}
