/*-------------------------------------------------------------------------
 *
 * group_lock.c
 *		Locking of groups at pre-commit.
 *
 * A group is locked through its row in jobq_internal.job_group, so groups never share a lock and
 * the server's lock table does not limit their number. A commit that only adds jobs skips this
 * lock.
 *
 * Each group also has a "guard", an advisory lock on the hash of its key. A transaction holds at
 * most one guard at a time, only briefly, and never waits for another transaction while holding it.
 *
 * See group_commits.md in this directory for the protocol and its rationale.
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
#include "store/store_group.h"
#include "store/store_lease_lock.h"
#include "transaction/commit_wait.h"
#include "transaction/xact.h"

/* Advisory lock class for groups. PostgreSQL's pg_advisory_lock() family uses only 1 and 2. */
#define GROUP_LOCK_CLASS 0x4a51

/*
 * Modes for a group's guard (advisory) lock, used to add jobs to the group, to create its row, and
 * to delete its row. CREATE conflicts with itself, and CLOSE conflicts with all three modes.
 */
#define GUARD_MODE_JOIN RowExclusiveLock
#define GUARD_MODE_CREATE ShareUpdateExclusiveLock
#define GUARD_MODE_CLOSE ExclusiveLock

/*
 * Build the tag for a group's guard lock. We force the hash to be odd so that it can't be 0, which
 * group_lock_queue() uses.
 */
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
 * Acquire a per-queue lock, so that no group is created while the queue is switching between
 * ordered and parallel groups. Pass RowExclusiveLock to create groups, or ExclusiveLock to switch.
 * The lock is held until end of transaction. Returns false if "wait" is false and the lock is
 * unavailable.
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
 * Look up a group's row with a dirty snapshot, and set group->existed. If another transaction is
 * still inserting the row, return its XID, else InvalidTransactionId.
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
 * Find the group's row, or create it if there is none. If we are adding jobs to an existing group,
 * advertise that in shared memory.
 *
 * Returns false if the caller must retry. If *blocker_xid is valid, the caller should first wait
 * for that transaction.
 */
static bool
find_or_create_group(GroupCommitState *state, GroupCommitEntry *group, TransactionId *blocker_xid)
{
	LOCKTAG guard = guard_lock_tag(group);
	LOCKMODE mode = GUARD_MODE_CREATE;
	bool idle;

	/*
	 * If the lock is contended and the group already exists, fall back to a shared lock mode so
	 * that producers don't have to wait for each other.
	 */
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
		xact_add_to_counter(group->queue, COUNT_GROUPS, 1);
	}
	else if (group->existed && group->njoins > 0 && !state->is_test)
		group_joins_publish(group->queue_id, group->id);
	(void) LockRelease(&guard, mode, false);
	if (!group->existed)
		return group->created;
	if (store_can_lock(state->job_group, &group->tid, LEASE_KEY_SHARE))
		return true;
	/* Another transaction has deleted the group's row, or locked it to keep new jobs out. */
	*blocker_xid = store_get_blocking_xid(state->job_group, &group->tid, LEASE_KEY_SHARE);
	return false;
}

/*
 * A parallel group's group_use row tracks which priorities may have jobs. Return true if we are
 * adding a job whose priority isn't tracked yet.
 */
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

/*
 * Subroutine for group_lock_acquire(): make one attempt to lock the group. Returns false if the
 * caller must retry. If *blocker_xid is valid, the caller should first wait for that transaction.
 */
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
 * Find or create a group's row. Lock it if group->lock_level says to, or if we are adding a job at
 * a priority that is new to a parallel group. Sets the id, tid, existed, created and locked fields.
 * On return, it is safe to add our jobs to the group. To avoid deadlocks, groups must be processed
 * in queue and key order.
 *
 * The scheduler never waits to add jobs. It postpones them instead, by calling group_hold_add() and
 * setting njoins to 0.
 *
 * Raises 55P03 on lock timeout.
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
 * Return a group's sequence bound. No transaction can add any more jobs below this backlog
 * position, so a snapshot taken after this call sees every job below it. Use group_seq_is_before()
 * to compare a position with the bound.
 */
int64
group_get_seq_bound(int32 queue_id, int64 group_id)
{
	int64 next = id_allocate_range(installation_db_slot(), 0);
	int64 published = group_joins_lookup(queue_id, group_id).min_seq;

	return Min(next, published);
}

/*
 * Prepare to search for the first job of a group we have locked: set may_close_group and seq_bound,
 * and take a new snapshot. Never waits.
 */
void
group_lock_begin_reconcile(GroupCommitState *state, GroupCommitEntry *group)
{
	LOCKTAG guard = guard_lock_tag(group);

	Assert(group->locked);

	/* Check for concurrent producers first, to avoid needlessly locking a busy group. */
	group->blocked_since = group_joins_lookup(group->queue_id, group->id).oldest_started_at;
	group->may_close_group =
		group->blocked_since == 0 &&
		LockAcquire(&guard, GUARD_MODE_CLOSE, false, true) != LOCKACQUIRE_NOT_AVAIL;
	if (group->may_close_group &&
		group_joins_lookup(group->queue_id, group->id).oldest_started_at != 0)
		group_lock_end_reconcile(group);
	group->seq_bound =
		group->may_close_group ? PG_INT64_MAX : group_get_seq_bound(group->queue_id, group->id);
	group->have_head =
		group->have_head && group_seq_is_before(group->head.group_seq, group->seq_bound);
	store_release_snapshot(state->snapshot);
	state->snapshot = store_get_snapshot();
	DEBUG_POINT("group-settling");
}

/*
 * Upgrade our row lock so that producers must wait for our commit, as if we had deleted the row.
 * Returns false if a producer might already be adding jobs.
 */
bool
group_lock_block_joins(GroupCommitState *state, GroupCommitEntry *group)
{
	return group->may_close_group && try_lock_group_row(state, group, LockTupleExclusive);
}

/* Release the group's guard lock, if group_lock_begin_reconcile() acquired it. */
void
group_lock_end_reconcile(GroupCommitEntry *group)
{
	LOCKTAG guard = guard_lock_tag(group);

	Assert(group->may_close_group == lock_held_by_me_compat(&guard, GUARD_MODE_CLOSE));

	if (group->may_close_group)
		(void) LockRelease(&guard, GUARD_MODE_CLOSE, false);
	group->may_close_group = false;
}
