/*-------------------------------------------------------------------------
 *
 * explain_dependencies.c
 *		The part of explain_job() about the dependencies of a pending job.
 *
 * A job can have a million dependencies, so there is a limit for how many are counted, how many are
 * looked up and how many are named. Dependencies that will not complete by themselves are named
 * first, because a user has to do something about them. Failed jobs that the job waits for
 * indirectly are named too.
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
#include "monitoring/explain_dependencies.h"
#include "monitoring/related_jobs.h"
#include "store/store.h"

#define MAX_DEPS_COUNTED 1000 /* how many dependencies are counted */
#define MAX_DEPS_SHOWN 3      /* how many are named in the answer */
#define MAX_DEPS_CHECKED 64   /* how many are looked up, to choose which ones to name */
#define DEPENDENCY_SCAN_LIMIT \
	1500 /* how many index entries are read for that, including dead ones */
/* The search for a cycle: how many jobs it follows, and how many index entries it reads. */
#define CYCLE_CHECK_MAX_JOBS 100
#define CYCLE_CHECK_SCAN_LIMIT 3000

/* The dependencies that find_dependencies() has found. */
typedef struct DependencySample
{
	int count;
	bool truncated; /* there may be more of them */
	int nids;
	int64 ids[MAX_DEPS_CHECKED]; /* the jobs to look up */
} DependencySample;

/*
 * Finds the dependencies that keep a job pending. step is store_entry_scan_next() or store_entry_scan_prev(),
 * which determines the end of the index from which the search starts.
 */
static void
find_dependencies(StoreTable *dependency, Snapshot snapshot, int64 id,
				  bool (*getnext)(StoreEntryScan *walk, bool *visible), DependencySample *found)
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

/* Returns which dependencies to name, as a list of RelatedJob. Finished jobs come first. */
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
 * Returns true if the job waits for target, directly or through other jobs. Reads at most *budget
 * index entries, and subtracts the number of entries read. If search is not NULL, follows only jobs
 * that the current user can read.
 *
 * If target also waits for the job, this is a cycle. enqueue() raises an error for a cycle, but two
 * transactions can create one together at the same time.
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

/* Returns true if a job waits for itself through a dependency. Reads a limited number of rows. */
bool
dependency_is_in_cycle(int64 job_id, int64 on_job)
{
	Snapshot snapshot = store_get_snapshot();
	int budget = CYCLE_CHECK_SCAN_LIMIT;
	bool found = depends_transitively_on(NULL, snapshot, on_job, job_id, &budget);

	store_release_snapshot(snapshot);
	return found;
}

/* How a dependency that has ended is described. */
static const char *const outcome_phrases[] = {
	[OUTCOME_COMPLETED] = "has completed.",
	[OUTCOME_CANCELLED] = "was cancelled and will not complete.",
	[OUTCOME_EXPIRED] = "has expired and will not complete.",
	[OUTCOME_DEAD] = "is dead.",
};

/* Adds that a dependency is dead, and how to run it again. */
static void
describe_dead_dependency(ReasonList *list, const char *kind, const char *name,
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
 * Describes the dependency with this id. Returns true if it will not complete by itself. *budget is
 * that of depends_transitively_on().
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
				describe_dead_dependency(list, "dependency", name, dependency);
			else
				reason_add(list, "dependency", "%s %s", name, outcome_phrases[dependency->outcome]);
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

/* Names the failed jobs that a job waits for through other jobs. */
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
			describe_dead_dependency(list, kind, name, info);
		else
			reason_add(list, kind, "%s %s", name, outcome_phrases[info->outcome]);
		job_info_free(info);
	}
	if (more)
		reason_add(list, kind, "Other upstream jobs also failed to complete.");
	if (blockers == NIL && !complete)
		reason_add(list, "unchecked_dependencies",
				   "There are too many dependencies to check them all.");
}

/*
 * Explains what happens to the job if one of its dependencies does not complete. Adds nothing if
 * the job then stays pending, which is the default.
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

/* Adds to the list what a pending job waits for, according to the snapshot. */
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
	 * The oldest dependencies often complete first. Their dead entries at the beginning of the
	 * index can be more than WALKED, so search from the end, too.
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
