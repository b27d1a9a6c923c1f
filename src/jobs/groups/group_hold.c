/*-------------------------------------------------------------------------
 *
 * group_hold.c
 *		Tracks the groups that the scheduler temporarily cannot add jobs to.
 *
 * A producer waits for a commit that creates or closes its group. The scheduler must not, because
 * that commit can hang. It leaves the jobs in jobq_internal.delayed, with the times at which they
 * were due. Later jobs must not pass them, so it puts a hold on the group. A hold is lifted only by
 * a pass over the delayed tickets of the queue, which meets the jobs in their order.
 *
 * The holds are in the memory of the scheduler. Its successor begins with a new pass.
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

/* So many milliseconds a hold lasts at least if it is not known who is in the way. */
#define UNKNOWN_BLOCKER_HOLD_MS 100

typedef struct GroupHold
{
	uint64 hash; /* hash key: of the queue and the key */
	int32 queue_id;
	TransactionId blocker_xid; /* the commit in the way; InvalidTransactionId: not known */
	TimestampTz held_since;    /* by the server's clock */
	TimestampTz due_cutoff;    /* jobs that were due by then can join */
	bool has_skipped_jobs;     /* another pass is needed */
} GroupHold;

static HTAB *group_holds = NULL;

static GroupHold *
find_hold(int32 queue_id, const text *key, HASHACTION action)
{
	uint64 hash = hash_bytes_extended((const unsigned char *) VARDATA_ANY(key),
									  VARSIZE_ANY_EXHDR(key), queue_id);

	return hash_search(group_holds, &hash, action, NULL);
}

/* Puts a hold on a group, at least until the end of another transaction. */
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
	hold->due_cutoff = DT_NOBEGIN;
	hold->has_skipped_jobs = true;
}

bool
group_holds_exist(void)
{
	return group_holds != NULL && hash_get_num_entries(group_holds) > 0;
}

/*
 * Returns 0 if a job that was due at this time can join its group. Otherwise returns since when the
 * group has its hold, and the caller must leave the job in jobq_internal.delayed.
 */
TimestampTz
group_hold_check(int32 queue_id, const text *key, TimestampTz due)
{
	GroupHold *hold = group_holds_exist() ? find_hold(queue_id, key, HASH_FIND) : NULL;

	if (hold == NULL || due <= hold->due_cutoff)
		return 0;
	hold->has_skipped_jobs = true;
	return hold->held_since;
}

/* Lets the pass take the jobs that are due by now, in the groups whose commits are over. */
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
			hold->due_cutoff = clock_now();
	}
}

/* Lifts the holds of the groups for which no job was left during the pass. */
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
