/*-------------------------------------------------------------------------
 *
 * explain_dependencies.c
 *		Describe a pending job's dependencies for explain_job().
 *
 * A job can have a million dependencies, so we limit how many we count, look up and show.
 * Dependencies that can't complete without intervention are shown first, because the user has to
 * act on them. We also show failed jobs that block the job indirectly.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "executor/tuptable.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"

#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/outgoing_job.h"
#include "monitoring/explain_cancellation.h"
#include "monitoring/explain_dependencies.h"
#include "monitoring/related_jobs.h"
#include "store/job_outcome.h"
#include "store/store.h"
#include "store/store_dependency.h"
#include "store/store_entry_scan.h"

#define MAX_DEPS_COUNTED 1000      /* stop counting dependencies beyond this */
#define MAX_DEPS_SHOWN 3           /* maximum dependencies listed in the output */
#define MAX_DEPS_CHECKED 64        /* maximum dependencies considered for that list */
#define DEPENDENCY_SCAN_LIMIT 1500 /* maximum index entries per scan, including dead ones */
/* Limits on the number of jobs visited and index entries read during cycle detection. */
#define CYCLE_CHECK_MAX_JOBS 100
#define CYCLE_CHECK_SCAN_LIMIT 3000

/* Result of find_dependencies(). */
typedef struct DependencySample
{
	int count;
	bool truncated; /* the scan stopped early, so count may be too low */
	int nids;
	int64 ids[MAX_DEPS_CHECKED]; /* IDs of the first dependencies found */
} DependencySample;

/*
 * Count and sample the dependencies that are keeping a job pending. getnext selects the scan
 * direction: pass store_entry_scan_next or store_entry_scan_prev.
 */
static void
find_dependencies(StoreTable *dependency, Snapshot snapshot, int64 id,
				  bool (*getnext)(StoreEntryScan *scan, bool *visible), DependencySample *found)
{
	ScanKeyData key;
	StoreEntryScan scan;
	bool visible;

	found->count = found->nids = 0;
	found->truncated = true;
	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(id));
	store_entry_scan_begin(&scan, dependency, INDEX_DEPENDENCY_PKEY, snapshot, &key, 1);
	while (found->count <= MAX_DEPS_COUNTED && scan.nentries < DEPENDENCY_SCAN_LIMIT)
	{
		DependencyRow row;

		if (!getnext(&scan, &visible))
		{
			found->truncated = false;
			break;
		}
		if (!visible)
			continue;
		store_dependency_read(scan.slot, &row);
		if (!row.keeps_pending || row.on_job == id)
			continue;
		found->count++;
		if (found->nids < MAX_DEPS_CHECKED)
			found->ids[found->nids++] = row.on_job;
	}
	store_entry_scan_end(&scan);
}

/* Choose which dependencies to show. Returns a list of RelatedJob, with finished jobs first. */
static List *
choose_dependencies_to_show(RelatedJobSearch *search, int64 id, const DependencySample *found)
{
	List *candidates = NIL;
	List *finished = NIL;
	ListCell *cell;

	for (int i = 0; i < found->nids; i++)
		candidates = lappend(candidates, related_jobs_lookup(search, found->ids[i]));
	related_jobs_collect(search, related_jobs_lookup(search, id), RELATED_FAILED_BLOCKING,
						 MAX_DEPS_COUNTED, &candidates);
	foreach (cell, candidates)
		if (((RelatedJob *) lfirst(cell))->outcome != OUTCOME_NONE)
			finished = lappend(finished, lfirst(cell));
	return list_truncate(list_concat_unique_ptr(finished, candidates), MAX_DEPS_SHOWN);
}

/*
 * Return true if job "id" depends on "target", directly or indirectly. Reads at most *budget index
 * entries, and decrements *budget accordingly. If search is not NULL, we follow only jobs that the
 * current user can read.
 *
 * This is used to detect cycles. enqueue() rejects a cycle that it can see, but two concurrent
 * transactions can each create half of one.
 */
static bool
depends_transitively_on(RelatedJobSearch *search, Snapshot snapshot, int64 id, int64 target,
						int *budget)
{
	StoreTable *dependency = store_open_read(TABLE_DEPENDENCY);
	int64 seen[CYCLE_CHECK_MAX_JOBS] = {id};
	int n = 1;
	bool found = false;

	for (int i = 0; i < n && !found; i++)
	{
		ScanKeyData key;
		StoreEntryScan scan;
		bool visible;

		CHECK_FOR_INTERRUPTS();
		ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(seen[i]));
		store_entry_scan_begin(&scan, dependency, INDEX_DEPENDENCY_PKEY, snapshot, &key, 1);
		while (!found && scan.nentries < *budget && store_entry_scan_next(&scan, &visible))
		{
			DependencyRow row;
			int seen_index = 0;

			if (!visible)
				continue;
			store_dependency_read(scan.slot, &row);
			if (!row.keeps_pending)
				continue;
			found = row.on_job == target;
			while (seen_index < n && seen[seen_index] != row.on_job)
				seen_index++;
			if (seen_index == n && n < CYCLE_CHECK_MAX_JOBS &&
				(!search || related_jobs_lookup(search, row.on_job)->readable))
				seen[n++] = row.on_job;
		}
		*budget -= scan.nentries;
		store_entry_scan_end(&scan);
	}
	store_close(dependency);
	return found;
}

/* Return true if a bounded search finds that job_id's dependency on on_job is part of a cycle. */
bool
dependency_is_in_cycle(int64 job_id, int64 on_job)
{
	Snapshot snapshot = store_get_snapshot();
	int budget = CYCLE_CHECK_SCAN_LIMIT;
	bool found = depends_transitively_on(NULL, snapshot, on_job, job_id, &budget);

	store_release_snapshot(snapshot);
	return found;
}

/* Message fragments that describe a finished dependency. */
static const char *const outcome_phrases[] = {
	[OUTCOME_COMPLETED] = "has completed.",
	[OUTCOME_CANCELLED] = "was cancelled and will not complete.",
	[OUTCOME_EXPIRED] = "has expired and will not complete.",
	[OUTCOME_DEAD] = "is dead.",
};

/* Report a dead dependency, and suggest redriving it unless it is outdated. */
void
explain_dead_dependency(ReasonList *list, const char *kind, const char *name,
						const JobInfo *dependency)
{
	bool outdated = DatumGetBool(dependency->values[JOB_OUTDATED]);

	reason_add(list, kind, "%s %s", name,
			   outdated ? "is dead and outdated." : outcome_phrases[OUTCOME_DEAD]);
	if (dependency->queue && !outdated)
		reason_set_fix(list, "redrive",
					   reason_format_args("{\"queue\": %s, \"job_ids\": [" INT64_FORMAT "]}",
										  reason_quote_json(dependency->queue->name),
										  dependency->id));
}

/*
 * Describe one dependency. Returns true if it can't complete without intervention. budget is passed
 * on to depends_transitively_on().
 */
static bool
describe_dependency(ReasonList *list, const JobInfo *job, int64 id, RelatedJobSearch *search,
					int *budget)
{
	JobInfo *dependency = job_info_find_unchecked(id, 0, search->snapshot);
	const char *name = psprintf("Job " INT64_FORMAT, id);
	bool stuck = false;

	if (dependency == NULL)
	{
		reason_add(list, "dependency", "%s no longer exists and will not complete.", name);
		return true;
	}
	if (!job_info_may_read(dependency))
	{
		reason_add(list, "dependency", "%s is in a queue that you do not have permission to read.",
				   name);
		job_info_free(dependency);
		return false;
	}
	if (dependency->queue && dependency->queue != job->queue)
		name = psprintf("%s in queue \"%s\"", name, dependency->queue->name);
	switch (dependency->location)
	{
		case JOB_IS_FINISHED:
			stuck = dependency->outcome != OUTCOME_COMPLETED;
			if (dependency->outcome == OUTCOME_DEAD)
				explain_dead_dependency(list, "dependency", name, dependency);
			else if (dependency->replaced)
				reason_add(list, "dependency",
						   "%s was replaced by a newer job and will not complete.", name);
			else
				reason_add(list, "dependency", "%s %s", name, outcome_phrases[dependency->outcome]);
			explain_key_owner(list, dependency, search->snapshot);
			break;
		case JOB_IS_PENDING:
			stuck = depends_transitively_on(search, search->snapshot, id, job->id, budget);
			reason_add(list, "dependency",
					   stuck ? "%s is %s and depends on this job, which creates a cycle."
							 : "%s is %s.",
					   name, job_info_get_string(dependency, JOB_STATE));
			break;
		case JOB_IS_LOST:
			reason_add(list, "dependency", "%s cannot run because its queue entry is missing.",
					   name);
			break;
		default:
			reason_add(list, "dependency", "%s is %s.", name,
					   job_info_get_string(dependency, JOB_STATE));
	}
	job_info_free(dependency);
	return stuck;
}

/* Report failed jobs that are blocking this job indirectly, through its dependencies. */
static void
describe_indirect_blockers(ReasonList *list, const JobInfo *job, RelatedJobSearch *search)
{
	const char *kind = "indirect_dependency";
	bool complete;
	List *blockers = related_jobs_find_blockers(search, related_jobs_lookup(search, job->id),
												MAX_DEPS_SHOWN + 1, &complete);
	bool more = list_length(blockers) > MAX_DEPS_SHOWN;
	ListCell *cell;

	blockers = list_truncate(blockers, MAX_DEPS_SHOWN);
	foreach (cell, blockers)
	{
		RelatedJob *blocker = lfirst(cell);
		JobInfo *info = job_info_find(blocker->id, search->snapshot);
		const char *name = psprintf("job " INT64_FORMAT, blocker->id);
		int levels = 0;

		for (RelatedJob *step = blocker; step->blocked_job; step = step->blocked_job)
			levels++;
		if (info && info->queue && info->queue != job->queue)
			name = psprintf("%s in queue \"%s\"", name, info->queue->name);
		name = psprintf("It depends indirectly (%d levels upstream) on %s, which", levels, name);
		if (info == NULL)
		{
			reason_add(list, kind, "%s no longer exists and will not complete.", name);
			continue;
		}
		if (info->outcome == OUTCOME_DEAD)
			explain_dead_dependency(list, kind, name, info);
		else
			reason_add(list, kind, "%s %s", name, outcome_phrases[info->outcome]);
		explain_key_owner(list, info, search->snapshot);
		job_info_free(info);
	}
	if (more)
		reason_add(list, kind, "Other upstream jobs also failed to complete.");
	if (blockers == NIL && !complete)
		reason_add(list, "unchecked_dependencies",
				   "There are too many dependencies to check them all.");
}

/*
 * Describe what will happen to the job if a dependency doesn't complete. Nothing is reported for
 * the default policy, which leaves the job pending.
 */
static void
describe_after_dead_policy(ReasonList *list, const JobInfo *job)
{
	bool isnull;
	AfterDeadPolicy policy = DatumGetChar(slot_datum(job->slot, Anum_job_after_dead, &isnull));

	if (isnull || policy == AFTER_DEAD_WAIT)
		return;
	reason_add(list, "after_dead", "If a dependency does not complete, this job %s.",
			   policy == AFTER_DEAD_CANCEL ? "will be cancelled" : "will run anyway");
}

/* Describe what a pending job is waiting for, as of the given snapshot. */
void
explain_dependencies(ReasonList *list, const JobInfo *job, Snapshot snapshot)
{
	StoreTable *dependency = store_open_read(TABLE_DEPENDENCY);
	StoreTable *jobs = store_open_read(TABLE_JOB);
	int64 outgoing_id =
		job->queue ? outgoing_job_find_blocker(jobs, snapshot, job->queue, job->slot) : 0;
	bool batch_open = store_batch_is_open(dependency, snapshot, job->id, NULL);
	const char *state = job_info_get_string(job, JOB_STATE);
	bool stuck = false;
	int budget = CYCLE_CHECK_SCAN_LIMIT;
	RelatedJobSearch search;
	List *shown;
	DependencySample found;
	int n;

	find_dependencies(dependency, snapshot, job->id, store_entry_scan_next, &found);
	/*
	 * Older dependencies tend to complete first, and can leave more than DEPENDENCY_SCAN_LIMIT dead
	 * entries at the start of the index range. If we found nothing else, try scanning backward.
	 */
	if (found.count == 0 && found.truncated)
		find_dependencies(dependency, snapshot, job->id, store_entry_scan_prev, &found);
	store_close(dependency);
	store_close(jobs);

	if (found.count > 0)
		reason_add(list, "state", "The job is %s: it is waiting for %s%d other job%s.", state,
				   found.count > MAX_DEPS_COUNTED ? "more than "
				   : found.truncated              ? "at least "
												  : "",
				   Min(found.count, MAX_DEPS_COUNTED), found.count == 1 ? "" : "s");
	else if (found.truncated)
		reason_add(list, "state", "The job is %s: it is waiting for other jobs.", state);
	else if (batch_open || outgoing_id != 0)
		reason_add(list, "state", "The job is pending.");
	else
		reason_add(
			list, "state",
			"The job is %s, but its dependencies have finished. The scheduler will mark it ready.",
			state);
	if (outgoing_id != 0)
		reason_add(list, "behind_outdated",
				   "It is waiting for job " INT64_FORMAT ", which previously held the same unique"
				   " key and is still running.",
				   outgoing_id);
	if (batch_open)
	{
		reason_add(list, "open_batch", "Its batch has not been closed yet.");
		reason_set_fix(list, "close_batch",
					   reason_format_args("{\"batch\": " INT64_FORMAT "}", job->id));
	}

	related_jobs_begin(&search, snapshot);
	shown = choose_dependencies_to_show(&search, job->id, &found);
	n = list_length(shown);
	for (int i = 0; i < n; i++)
		stuck |= describe_dependency(list, job, ((RelatedJob *) list_nth(shown, i))->id, &search,
									 &budget);
	describe_indirect_blockers(list, job, &search);
	related_jobs_end(&search);
	if (found.count > n || found.truncated)
		reason_add(list, "dependencies",
				   "See the jobq.dependencies view for the full list of dependencies.");
	if (stuck)
	{
		reason_add(list, "stuck",
				   "Call run_now() to start this job anyway, or cancel() if it is no longer"
				   " needed.");
		reason_set_fix(list, "run_now",
					   reason_format_args("{\"job_ids\": [" INT64_FORMAT "]}", job->id));
	}
	if (n > 0 || batch_open)
		describe_after_dead_policy(list, job);
}
