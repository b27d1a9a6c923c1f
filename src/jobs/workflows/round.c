/*-------------------------------------------------------------------------
 *
 * round.c
 *		Lets a job start over: in its next round (rule 25 of the specification), or after a redrive
 *		that discards its steps (rule 20).
 *
 * A job can have any number of rounds, so we delete every row that a round adds, unless something
 * else limits how many there are: the log has a size limit, unread signals have a count limit, and
 * an unfinished child's row is deleted by the first round that ends after it.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"

#include "jobs/cancel.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/round.h"
#include "jobs/workflows/signal.h"
#include "store/store_entry_scan.h"
#include "store/store_failure.h"
#include "store/store_job.h"
#include "store/store_outcome.h"
#include "store/store_step.h"

/* Is this member row needed for a cancellation to reach a live job, at any depth? */
static bool
leads_to_live_job(StoreTable *job, Snapshot snapshot, TupleTableSlot *row)
{
	int64 id = DatumGetInt64(slot_value(row, Anum_member_job_id));
	StoreTable *member;
	StoreScan scan;
	bool found = false;

	CHECK_FOR_INTERRUPTS();
	check_stack_depth();
	if (slot_bool(row, Anum_member_in_after))
		return false;
	if (store_job_fetch(job, snapshot, id, NULL, job->read_slot))
		return true;
	member = store_open_read(TABLE_MEMBER);
	store_members_scan(&scan, member, snapshot, id, 0);
	while (!found && store_scan_next(&scan))
		found = leads_to_live_job(job, snapshot, scan.slot);
	store_scan_end(&scan);
	store_close(member);
	return found;
}

/*
 * Forget a job's children that have ended and, unless only_children is set, its other members and
 * dependencies. The scheduler then deletes their outcomes. We skip any row that it has locked.
 */
static void
forget_members(int64 job_id, bool only_children)
{
	StoreTable *member = store_open(TABLE_MEMBER);
	StoreTable *job = store_open_read(TABLE_JOB);
	Snapshot snapshot;
	StoreScan scan;

	dependency_delete_rows(job_id); /* each needs its member row */
	store_ensure_read_slot(job);
	snapshot = store_get_snapshot();
	store_members_scan(&scan, member, snapshot, job_id, 0);
	while (store_scan_next(&scan))
		if ((!only_children || slot_bool(scan.slot, Anum_member_child)) &&
			!leads_to_live_job(job, snapshot, scan.slot))
			(void) store_try_delete(member, &scan.slot->tts_tid, snapshot);
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(job);
	store_close(member);
}

/*
 * Move a job to its next round. The caller must hold the locks to release the job, and must then
 * requeue it with no attempts. On return, the slot holds the updated tuple.
 */
void
round_advance(StoreTable *table, TupleTableSlot *job, const NextRound *next)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));

	store_job_next_round(table, job, next->payload, next->headers);
	store_step_delete(job_id, STEP_KIND_STEP);
	store_step_delete(job_id, STEP_KIND_STARTS);
	store_progress_delete(job_id);
	store_failures_delete(job_id);
	signals_end_round(job_id);
	forget_members(job_id, false);
	CommandCounterIncrement();
}

/*
 * Mark a job's dead children as outdated, skipping any that are locked. We also skip those in a
 * group, because that could unblock it, which is for the group's own manager to decide.
 */
static void
outdate_dead_children(int64 job_id)
{
	StoreTable *member = store_open_read(TABLE_MEMBER);
	StoreTable *dead = store_open(TABLE_DEAD_LETTER);
	TupleTableSlot *row = store_create_slot(dead);
	Snapshot snapshot = store_get_snapshot();
	StoreScan scan;

	store_members_scan(&scan, member, snapshot, job_id, 0);
	while (store_scan_next(&scan))
	{
		ItemPointerData tid;

		CHECK_FOR_INTERRUPTS();
		if (!slot_bool(scan.slot, Anum_member_child) ||
			!store_fetch_by_id(dead, INDEX_DEAD_LETTER_PKEY, snapshot,
							   DatumGetInt64(slot_value(scan.slot, Anum_member_job_id)), row) ||
			slot_bool(row, Anum_dead_letter_outdated) ||
			!slot_attisnull(row, Anum_dead_letter_group_key))
			continue;
		tid = row->tts_tid;
		if (store_lock(dead, &tid, snapshot, row, LockTupleExclusive, false) == TM_Ok)
			(void) cancel_dead_job(
				dead, queue_by_id(DatumGetInt32(slot_value(row, Anum_dead_letter_queue_id))), row);
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(row);
	store_close(dead);
	store_close(member);
}

/*
 * Discard the children of a job that is redriven without its steps. The job will spawn new ones, so
 * retrying an old one would do its work twice.
 */
void
round_discard_children(int64 job_id)
{
	outdate_dead_children(job_id);
	forget_members(job_id, true);
}
