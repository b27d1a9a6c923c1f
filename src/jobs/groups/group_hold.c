/*-------------------------------------------------------------------------
 *
 * group_hold.c
 *		Tracks the groups that the scheduler temporarily cannot add jobs to.
 *
 * If another transaction is creating or deleting a group, a producer waits for it to commit. The
 * scheduler can't afford to, because that commit might hang. Instead, it leaves the jobs in
 * jobq_internal.delayed with their original due times, and puts the group on hold so that later
 * jobs can't overtake them. A hold is lifted only by a full pass over the queue's delayed tickets,
 * which visits the jobs in order.
 *
 * Holds are kept in the scheduler's local memory. Losing them is harmless, since a restarted
 * scheduler begins with a full pass.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/hashfn.h"
#include "storage/procarray.h"
#include "utils/hsearch.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/compat.h"
#include "jobs/groups/group_hold.h"

/* If we don't know which transaction is blocking a group, wait this long before retrying. */
#define UNKNOWN_BLOCKER_HOLD_MS 100

typedef struct GroupHold
{
	uint64 hash; /* hash key, computed from queue ID and group key */
	int32 queue_id;
	TransactionId blocker_xid; /* blocking transaction, or InvalidTransactionId if unknown */
	TimestampTz held_since;    /* start of the hold, per GetCurrentTimestamp() */
	/* Jobs due at or before this time may be added to the group despite the hold. */
	TimestampTz join_due_cutoff;
	/* True if a job was left in jobq_internal.delayed, so the hold can't be lifted yet */
	bool has_skipped_jobs;
} GroupHold;

static HTAB *group_holds = NULL;

static GroupHold *
find_hold(int32 queue_id, const text *key, HASHACTION action)
{
	uint64 hash = hash_bytes_extended((const unsigned char *) VARDATA_ANY(key),
									  VARSIZE_ANY_EXHDR(key), queue_id);

	return hash_search(group_holds, &hash, action, NULL);
}

/* Stop the scheduler from adding jobs to a group, at least until blocker_xid commits or aborts. */
void
group_hold_add(int32 queue_id, const text *key, TransactionId blocker_xid)
{
	HASHCTL info = {.keysize = sizeof(uint64), .entrysize = sizeof(GroupHold)};
	GroupHold *hold;

	if (group_holds == NULL)
		group_holds = hash_create("jobq holds on groups", 16, &info, HASH_ELEM | HASH_BLOBS);
	hold = find_hold(queue_id, key, HASH_ENTER);
	hold->queue_id = queue_id;
	hold->blocker_xid = blocker_xid;
	hold->held_since = GetCurrentTimestamp();
	hold->join_due_cutoff = DT_NOBEGIN;
	hold->has_skipped_jobs = true;
}

bool
group_holds_exist(void)
{
	return group_holds != NULL && hash_get_num_entries(group_holds) > 0;
}

/*
 * Return 0 if the scheduler may add a job with the given due time to its group. If the group is on
 * hold for that job, return the time at which the hold began. The caller must then leave the job in
 * jobq_internal.delayed.
 */
TimestampTz
group_hold_check(int32 queue_id, const text *key, TimestampTz due)
{
	GroupHold *hold = group_holds_exist() ? find_hold(queue_id, key, HASH_FIND) : NULL;

	if (hold == NULL || due <= hold->join_due_cutoff)
		return 0;
	hold->has_skipped_jobs = true;
	return hold->held_since;
}

/*
 * Start a pass over a queue's delayed tickets. If the transaction that was blocking a group has
 * finished, let the group accept all the jobs that are due by now.
 */
void
group_holds_begin_pass(int32 queue_id)
{
	HASH_SEQ_STATUS seq;
	GroupHold *hold;

	if (!group_holds_exist())
		return;
	hash_seq_init(&seq, group_holds);
	while ((hold = hash_seq_search(&seq)) != NULL)
	{
		if (hold->queue_id != queue_id)
			continue;
		hold->has_skipped_jobs = false;
		if (TransactionIdIsValid(hold->blocker_xid)
				? !TransactionIdIsInProgress(hold->blocker_xid)
				: TimestampDifferenceExceeds(hold->held_since, GetCurrentTimestamp(),
											 UNKNOWN_BLOCKER_HOLD_MS))
			hold->join_due_cutoff = clock_now();
	}
}

/*
 * Finish a pass over a queue's delayed tickets. If the pass skipped none of a group's jobs, lift
 * the hold on that group.
 */
void
group_holds_end_pass(int32 queue_id)
{
	HASH_SEQ_STATUS seq;
	GroupHold *hold;

	if (!group_holds_exist())
		return;
	hash_seq_init(&seq, group_holds);
	while ((hold = hash_seq_search(&seq)) != NULL)
		if (hold->queue_id == queue_id && !hold->has_skipped_jobs)
			(void) hash_search(group_holds, &hold->hash, HASH_REMOVE, NULL);
}
