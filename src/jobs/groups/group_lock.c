/*-------------------------------------------------------------------------
 *
 * group_lock.c
 *		The locks that a commit takes for a group.
 *
 * A group is locked through its row in jobq_internal.job_group, so groups never share a lock and
 * the server's lock table does not limit their number. A commit that only adds jobs skips this
 * lock.
 *
 * The guard of a group is an advisory lock on the hash of its key. A transaction has one guard at a
 * time, for a moment, and waits for no other transaction meanwhile.
 *
 * group_commits.md in this directory has the rules, with the reason for each one.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/hashfn.h"
#include "miscadmin.h"
#include "utils/snapmgr.h"

#include "base/compat.h"
#include "base/counters.h"
#include "base/debug.h"
#include "jobs/groups/group_hold.h"
#include "jobs/groups/group_lock.h"
#include "shmem/group_joins.h"
#include "store/ids_and_tokens.h"
#include "transaction/commit_wait.h"
#include "transaction/xact.h"

/* The class of these advisory locks. The server's SQL functions use only 1 and 2. */
#define GROUP_LOCK_CLASS 0x4a51

/* The modes of a guard. The second conflicts with itself, and the third with all. */
#define GUARD_MODE_JOIN RowExclusiveLock
#define GUARD_MODE_CREATE ShareUpdateExclusiveLock
#define GUARD_MODE_CLOSE ExclusiveLock

/* The number of a guard is odd. 0 stands for the queue. */
static LOCKTAG
guard_lock_tag(const GroupCommitEntry *group)
{
	uint32 hash =
		hash_bytes((const unsigned char *) VARDATA_ANY(group->key), VARSIZE_ANY_EXHDR(group->key));
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, group->queue_id, hash | 1, GROUP_LOCK_CLASS);
	return tag;
}

/*
 * Takes the lock that keeps new groups apart from a change between ordered and parallel ones, until
 * the transaction ends. The mode is RowExclusiveLock for the first, and ExclusiveLock for the
 * second. Without wait, returns false if the lock is not free.
 */
bool
group_lock_queue(int32 queue_id, LOCKMODE mode, bool wait)
{
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, queue_id, 0, GROUP_LOCK_CLASS);
	if (!wait)
		return LockAcquire(&tag, mode, false, true) != LOCKACQUIRE_NOT_AVAIL;
	commit_acquire_lock(&tag, mode);
	return true;
}

/*
 * Looks for the row of a group, and sets g->known. Returns the transaction that is inserting it, or
 * InvalidTransactionId.
 */
static TransactionId
find_group_row(GroupCommitState *state, GroupCommitEntry *group)
{
	SnapshotData dirty;
	bool found;

	InitDirtySnapshot(dirty);
	found = store_group_find(state->job_group, &dirty, group->queue_id, group->key, &group->id,
							 &group->tid);
	group->existed = found && !TransactionIdIsValid(dirty.xmin);
	return found ? dirty.xmin : InvalidTransactionId;
}

/*
 * Finds the row of a group and announces the jobs that join it, or else creates the row. Returns
 * false if the caller must try again, after the transaction *other if that is valid.
 */
static bool
find_or_create_group(GroupCommitState *state, GroupCommitEntry *group, TransactionId *blocker_xid)
{
	LOCKTAG guard = guard_lock_tag(group);
	LOCKMODE mode = GUARD_MODE_CREATE;
	bool idle;

	/* The producers of a busy group do not take turns. */
	if (LockAcquire(&guard, mode, false, true) == LOCKACQUIRE_NOT_AVAIL)
	{
		mode = TransactionIdIsValid(find_group_row(state, group)) || group->existed
				   ? GUARD_MODE_JOIN
				   : GUARD_MODE_CREATE;
		commit_acquire_lock(&guard, mode);
	}
	*blocker_xid = find_group_row(state, group);
	idle = !group->existed && !TransactionIdIsValid(*blocker_xid);
	DEBUG_POINT("group-entering");
	if (idle && mode == GUARD_MODE_CREATE)
	{
		group->id = id_allocate(installation_db_slot());
		group->tid = store_group_insert(state->job_group, group->id, group->queue_id, group->key);
		group->created = group->locked = true;
		xact_add_count(group->queue, COUNT_GROUPS, 1);
	}
	else if (group->existed && group->njoins > 0 && !state->is_test)
		group_joins_publish(group->queue_id, group->id);
	(void) LockRelease(&guard, mode, false);
	if (!group->existed)
		return group->created;
	if (store_can_lock(state->job_group, &group->tid, LEASE_KEY_SHARE))
		return true;
	*blocker_xid = store_get_blocking_xid(state->job_group, &group->tid,
										  LEASE_KEY_SHARE); /* It is closing the group. */
	return false;
}

/* Returns true if the searches of a parallel group would miss one of the jobs that join it. */
static bool
adds_new_priority(GroupCommitState *state, GroupCommitEntry *group)
{
	Snapshot snapshot;
	GroupUseRow usage;

	if (group->added_heads == NULL || group->njoins == 0)
		return false;
	snapshot = store_get_snapshot();
	(void) store_group_use_find(store_ensure_open(&state->group_use, TABLE_GROUP_USE), snapshot,
								group->id, &usage);
	store_release_snapshot(snapshot);
	return !group_heads_cover(&usage.heads, group->added_heads);
}

static bool
try_lock_group_row(GroupCommitState *state, GroupCommitEntry *group, LockTupleMode mode)
{
	return store_lock(state->job_group, &group->tid, state->snapshot, state->job_group->read_slot,
					  mode, false) == TM_Ok;
}

/* Tries once what group_lock_acquire() does. Returns as enter() does. */
static bool
try_lock_group(GroupCommitState *state, GroupCommitEntry *group, TransactionId *blocker_xid)
{
	GroupLockLevel lock_level = group->lock_level;

	if (!group_needs_row(group))
		(void) find_group_row(state, group);
	else if (!find_or_create_group(state, group, blocker_xid))
		return false;
	if (!group->existed)
		return true;
	if (lock_level != GROUP_LOCK_REQUIRED && adds_new_priority(state, group))
		lock_level = GROUP_LOCK_REQUIRED;
	if (lock_level == GROUP_LOCK_NONE ||
		(lock_level == GROUP_LOCK_CONDITIONAL && state->is_sync_commit &&
		 group_joins_lock_is_requested(group->id)))
		return true;
	group->locked = try_lock_group_row(state, group, LockTupleNoKeyExclusive);
	if (group->locked || (lock_level == GROUP_LOCK_CONDITIONAL && !state->is_scheduler))
		return true;
	*blocker_xid = store_get_blocking_xid(state->job_group, &group->tid, LEASE_NO_KEY_UPDATE);
	group->blocked_since = group_joins_request_lock(group->id, *blocker_xid);
	return lock_level == GROUP_LOCK_CONDITIONAL;
}

/*
 * Finds or creates the row of a group, and locks it as g->need says, or if the jobs in g->added
 * need that. Sets id, tid, known, created and locked. Afterwards, the jobs of this commit can join
 * the group. The caller passes its groups in the order of their queues and keys.
 *
 * The scheduler does not wait for its jobs, but puts a hold on the group and sets njoins to 0.
 *
 * Errors: 55P03 if a wait takes too long.
 */
void
group_lock_acquire(GroupCommitState *state, GroupCommitEntry *group)
{
	TransactionId blocker_xid = InvalidTransactionId;

	while (!try_lock_group(state, group, &blocker_xid))
	{
		CHECK_FOR_INTERRUPTS();
		if (!TransactionIdIsValid(blocker_xid))
			continue;
		if (state->is_scheduler && group->njoins > 0)
		{
			group_hold_add(group->queue_id, group->key, blocker_xid);
			group->njoins = 0;
		}
		else
			commit_wait_for_xact(blocker_xid);
	}
}

/*
 * Returns the bound of a group: a snapshot that is taken after the call shows all jobs that will
 * ever get a place before it. See group_seq_is_before().
 */
int64
group_get_seq_bound(int32 queue_id, int64 group_id)
{
	int64 next = id_allocate_range(installation_db_slot(), 0);
	int64 published = group_joins_lookup(queue_id, group_id).min_seq;

	return Min(next, published);
}

/*
 * Prepares the search for the first job of a group whose row this transaction has locked. Sets
 * may_close and bound, and takes a new snapshot. Does not wait.
 */
void
group_lock_begin_reconcile(GroupCommitState *state, GroupCommitEntry *group)
{
	LOCKTAG guard = guard_lock_tag(group);

	Assert(group->locked);

	/* The first look keeps the guard free for the producers of a busy group. */
	group->blocked_since = group_joins_lookup(group->queue_id, group->id).oldest_started_at;
	group->may_close = group->blocked_since == 0 &&
					   LockAcquire(&guard, GUARD_MODE_CLOSE, false, true) != LOCKACQUIRE_NOT_AVAIL;
	if (group->may_close && group_joins_lookup(group->queue_id, group->id).oldest_started_at != 0)
		group_lock_end_reconcile(group);
	group->seq_bound =
		group->may_close ? PG_INT64_MAX : group_get_seq_bound(group->queue_id, group->id);
	group->have_head =
		group->have_head && group_seq_is_before(group->head.group_seq, group->seq_bound);
	store_release_snapshot(state->snapshot);
	state->snapshot = store_get_snapshot();
	DEBUG_POINT("group-settling");
}

/*
 * Makes commits that add jobs to the group wait for this one, as the deletion of its row does.
 * Returns false if one may be under way.
 */
bool
group_lock_block_joins(GroupCommitState *state, GroupCommitEntry *group)
{
	return group->may_close && try_lock_group_row(state, group, LockTupleExclusive);
}

/* Releases the guard, if group_lock_begin_reconcile() has taken it. */
void
group_lock_end_reconcile(GroupCommitEntry *group)
{
	LOCKTAG guard = guard_lock_tag(group);

	Assert(group->may_close == lock_held_by_me_compat(&guard, GUARD_MODE_CLOSE));

	if (group->may_close)
		(void) LockRelease(&guard, GUARD_MODE_CLOSE, false);
	group->may_close = false;
}
