/*-------------------------------------------------------------------------
 *
 * related_jobs.c
 *		Bounded traversal of the job dependency graph, for explain_job() and _graph().
 *
 * A search never returns a job that the current user cannot read, so it cannot continue through one
 * either. Limits are measured in index entries, including dead ones. Each job is looked up only
 * once per search, and its payload and result are not fetched.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "executor/tuptable.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"

#include "cache/privileges.h"
#include "cache/queue_cache.h"
#include "monitoring/related_jobs.h"
#include "store/store_dependency.h"
#include "store/store_entry_scan.h"
#include "store/store_outcome.h"

/* Total and per-scan limits on the index entries read by related_jobs_find_blockers(). */
#define BLOCKER_SEARCH_BUDGET 5000
#define BLOCKER_SCAN_LIMIT 500

/*
 * Start a search. Results are allocated in the current memory context, and remain valid after
 * related_jobs_end().
 */
void
related_jobs_begin(RelatedJobSearch *search, Snapshot snapshot)
{
	HASHCTL control = {
		.keysize = sizeof(int64), .entrysize = sizeof(RelatedJob), .hcxt = CurrentMemoryContext};

	*search = (RelatedJobSearch) {.snapshot = snapshot};
	search->job_cache =
		hash_create("jobq related jobs", 64, &control, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	search->job_table = store_open_read(TABLE_JOB);
	search->member_table = store_open_read(TABLE_MEMBER);
	search->dependency_table = store_open_read(TABLE_DEPENDENCY);
	search->slot = store_create_slot(search->job_table);
}

void
related_jobs_end(RelatedJobSearch *search)
{
	ExecDropSingleTupleTableSlot(search->slot);
	store_finished_close(&search->finished_lookup);
	store_close(search->dependency_table);
	store_close(search->member_table);
	store_close(search->job_table);
}

static void
fill_related_job(RelatedJob *job, int32 queue_id, const text *enqueued_by, const text *name)
{
	job->queue_id = queue_id;
	job->readable = privileges_held_on_job(queue_by_id(queue_id), PRIVILEGES_TO_READ, enqueued_by);
	job->name = name ? text_to_cstring(name) : NULL;
}

/*
 * Look up a job. Results are cached, so the same ID always yields the same pointer. As in the
 * dependencies view, a job that can't be found anywhere is treated as deleted and readable.
 */
RelatedJob *
related_jobs_lookup(RelatedJobSearch *search, int64 id)
{
	bool cached;
	RelatedJob *job = hash_search(search->job_cache, &id, HASH_ENTER, &cached);
	TupleTableSlot *slot = search->slot;
	FinishedJobLookup *finished = &search->finished_lookup;
	OutcomeRow row;

	if (cached)
		return job;
	*job = (RelatedJob) {.id = id, .readable = true, .outcome = OUTCOME_DELETED};
	if (store_job_fetch(search->job_table, search->snapshot, id, NULL, slot))
	{
		job->retained = true;
		job->outcome = OUTCOME_NONE;
		job->may_be_blocked = !slot_attisnull(slot, Anum_job_after_dead);
		fill_related_job(job, DatumGetInt32(slot_value(slot, Anum_job_queue_id)),
						 slot_text(slot, Anum_job_enqueued_by), slot_text(slot, Anum_job_name));
	}
	else if (store_finished_find(finished, search->snapshot, id) != OUTCOME_NONE)
	{
		int name = finished->outcome == OUTCOME_DEAD ? Anum_dead_letter_name : Anum_history_name;

		job->retained = true;
		job->outcome = finished->outcome;
		fill_related_job(job, finished->queue_id, finished->enqueued_by,
						 slot_text(finished->row, name));
	}
	else if (store_outcome_find_summary(search->snapshot, id, &row))
	{
		/* A "dead" outcome without a dead_letter row means that the job has been deleted. */
		job->outcome = row.outcome == OUTCOME_DEAD ? OUTCOME_DELETED : row.outcome;
		fill_related_job(job, row.queue_id, row.enqueued_by, row.name);
	}
	return job;
}

/* Return the job at the other end of a member or dependency row, or NULL to skip the row. */
static RelatedJob *
follow_edge(RelatedJobSearch *search, JobRelationship relationship, TupleTableSlot *slot)
{
	RelatedJob *other;
	DependencyRow row;

	if (relationship != RELATED_DEPENDENCIES && relationship != RELATED_DEPENDENTS)
	{
		store_dependency_read(slot, &row);
		if (!row.keeps_pending && relationship != RELATED_FAILED)
			return NULL;
		return related_jobs_lookup(search, row.on_job);
	}

	/*
	 * Skip rows whose job was unknown when it was referenced. No privileges were checked in that
	 * case, so anyone could have created such a row.
	 */
	if (slot_bool(slot, Anum_member_unknown))
		return NULL;
	if (relationship == RELATED_DEPENDENCIES)
		return related_jobs_lookup(search, DatumGetInt64(slot_value(slot, Anum_member_job_id)));

	/* Omit deleted dependents, since they may have belonged to another tenant. */
	other = related_jobs_lookup(search, DatumGetInt64(slot_value(slot, Anum_member_batch)));
	return other->outcome == OUTCOME_DELETED ? NULL : other;
}

/*
 * Append the readable jobs that have the given relationship to "job" to *found, skipping
 * duplicates. Returns false if the scan was cut short after "limit" index entries.
 */
bool
related_jobs_collect(RelatedJobSearch *search, const RelatedJob *job, JobRelationship relationship,
					 int limit, List **found)
{
	static const struct
	{
		bool in_member;
		int index;
		bool (*step)(StoreEntryScan *scan, bool *visible);
	} scans[] = {
		[RELATED_DEPENDENCIES] = {true, INDEX_MEMBER_PKEY, store_entry_scan_next},
		[RELATED_DEPENDENTS] = {true, INDEX_MEMBER_JOB, store_entry_scan_next},
		[RELATED_FAILED] = {false, INDEX_DEPENDENCY_FAILED, store_entry_scan_next},
		[RELATED_FAILED_BLOCKING] = {false, INDEX_DEPENDENCY_FAILED, store_entry_scan_next},
		[RELATED_OLDEST_BLOCKING] = {false, INDEX_DEPENDENCY_PKEY, store_entry_scan_next},
		[RELATED_NEWEST_BLOCKING] = {false, INDEX_DEPENDENCY_PKEY, store_entry_scan_prev},
	};
	ScanKeyData key;
	StoreEntryScan scan;
	bool visible;

	/* Don't follow a deleted job's edges, since we may be unable to check privileges on it. */
	if (job->outcome == OUTCOME_DELETED)
		return true;
	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(job->id));
	store_entry_scan_begin(
		&scan, scans[relationship].in_member ? search->member_table : search->dependency_table,
		scans[relationship].index, search->snapshot, &key, 1);
	while (scans[relationship].step(&scan, &visible) && scan.nentries <= limit)
	{
		RelatedJob *other = visible ? follow_edge(search, relationship, scan.slot) : NULL;

		CHECK_FOR_INTERRUPTS();
		if (other && other != job && other->readable)
			*found = list_append_unique_ptr(*found, other);
	}
	search->nscanned += scan.nentries;
	store_entry_scan_end(&scan);
	return scan.nentries <= limit;
}

/*
 * Find the failed jobs that are indirectly blocking "start", and return up to "limit" of them,
 * nearest first. A job counts as failed if it finished without completing. Direct dependencies are
 * not included. *complete is set to false if some dependencies were not examined.
 *
 * Each result's blocked_job pointers form a path back to "start". They are never reset, so call
 * this only once per search.
 */
List *
related_jobs_find_blockers(RelatedJobSearch *search, RelatedJob *start, int limit, bool *complete)
{
	List *worklist = list_make1(start);
	List *blockers = NIL;
	int scan_limit = search->nscanned + BLOCKER_SEARCH_BUDGET;

	*complete = true;
	for (int i = 0; i < list_length(worklist); i++)
	{
		RelatedJob *job = list_nth(worklist, i);
		List *found = NIL;
		ListCell *cell;

		if (search->nscanned >= scan_limit || list_length(blockers) == limit)
		{
			*complete = false;
			break;
		}
		if (!related_jobs_collect(search, job, RELATED_OLDEST_BLOCKING, BLOCKER_SCAN_LIMIT, &found))
		{
			*complete = false;
			related_jobs_collect(search, job, RELATED_FAILED_BLOCKING, BLOCKER_SCAN_LIMIT, &found);
			related_jobs_collect(search, job, RELATED_NEWEST_BLOCKING, BLOCKER_SCAN_LIMIT, &found);
		}
		foreach (cell, found)
		{
			RelatedJob *other = lfirst(cell);

			if (other == start || other->blocked_job)
				continue;
			other->blocked_job = job;
			if (other->may_be_blocked)
				worklist = lappend(worklist, other);
			else if (other->outcome != OUTCOME_NONE && other->outcome != OUTCOME_COMPLETED &&
					 job != start && list_length(blockers) < limit)
				blockers = lappend(blockers, other);
		}
	}
	return blockers;
}
