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
#define LOCK_CLASS 0x4a51

/* The modes of a guard. The second conflicts with itself, and the third with all. */
#define GUARD_JOIN RowExclusiveLock
#define GUARD_CREATE ShareUpdateExclusiveLock
#define GUARD_CLOSE ExclusiveLock

/* The number of a guard is odd. 0 stands for the queue. */
static LOCKTAG
guard_of(const GroupWork *g)
{
	uint32 hash =
		hash_bytes((const unsigned char *) VARDATA_ANY(g->key), VARSIZE_ANY_EXHDR(g->key));
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, g->queue_id, hash | 1, LOCK_CLASS);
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

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, queue_id, 0, LOCK_CLASS);
	if (!wait)
		return LockAcquire(&tag, mode, false, true) != LOCKACQUIRE_NOT_AVAIL;
	commit_lock(&tag, mode);
	return true;
}

/*
 * Looks for the row of a group, and sets g->known. Returns the transaction that is inserting it, or
 * InvalidTransactionId.
 */
static TransactionId
find_row(BacklogCommit *c, GroupWork *g)
{
	SnapshotData dirty;
	bool found;

	InitDirtySnapshot(dirty);
	found = store_group_find(c->job_group, &dirty, g->queue_id, g->key, &g->id, &g->tid);
	g->known = found && !TransactionIdIsValid(dirty.xmin);
	return found ? dirty.xmin : InvalidTransactionId;
}

/*
 * Finds the row of a group and announces the jobs that join it, or else creates the row. Returns
 * false if the caller must try again, after the transaction *other if that is valid.
 */
static bool
enter(BacklogCommit *c, GroupWork *g, TransactionId *other)
{
	LOCKTAG guard = guard_of(g);
	LOCKMODE mode = GUARD_CREATE;
	bool idle;

	/* The producers of a busy group do not take turns. */
	if (LockAcquire(&guard, mode, false, true) == LOCKACQUIRE_NOT_AVAIL)
	{
		mode = TransactionIdIsValid(find_row(c, g)) || g->known ? GUARD_JOIN : GUARD_CREATE;
		commit_lock(&guard, mode);
	}
	*other = find_row(c, g);
	idle = !g->known && !TransactionIdIsValid(*other);
	DEBUG_POINT("group-entering");
	if (idle && mode == GUARD_CREATE)
	{
		g->id = id_allocate(installation_db());
		g->tid = store_group_insert(c->job_group, g->id, g->queue_id, g->key);
		g->created = g->locked = true;
		xact_count(g->queue, COUNT_GROUPS, 1);
	}
	else if (g->known && g->njoins > 0 && !c->is_test)
		group_joins_announce(g->queue_id, g->id);
	(void) LockRelease(&guard, mode, false);
	if (!g->known)
		return g->created;
	if (store_can_lock(c->job_group, &g->tid, LEASE_KEY_SHARE))
		return true;
	*other = store_blocker(c->job_group, &g->tid, LEASE_KEY_SHARE); /* It is closing the group. */
	return false;
}

/* Returns true if the searches of a parallel group would miss one of the jobs that join it. */
static bool
adds_priority(BacklogCommit *c, GroupWork *g)
{
	Snapshot snapshot;
	GroupUse use;

	if (g->added == NULL || g->njoins == 0)
		return false;
	snapshot = store_snapshot();
	(void) store_group_use_find(store_open_once(&c->use, TABLE_GROUP_USE), snapshot, g->id, &use);
	store_snapshot_done(snapshot);
	return !group_heads_cover(&use.heads, g->added);
}

static bool
try_row(BacklogCommit *c, GroupWork *g, LockTupleMode mode)
{
	return store_lock(c->job_group, &g->tid, c->snapshot, c->job_group->read_slot, mode, false) ==
		   TM_Ok;
}

/* Tries once what group_lock() does. Returns as enter() does. */
static bool
try_lock(BacklogCommit *c, GroupWork *g, TransactionId *other)
{
	GroupNeed need = g->need;

	if (!group_may_be_new(g))
		(void) find_row(c, g);
	else if (!enter(c, g, other))
		return false;
	if (!g->known)
		return true;
	if (need != GROUP_NEEDS_LOCK && adds_priority(c, g))
		need = GROUP_NEEDS_LOCK;
	if (need == GROUP_NEEDS_NOTHING ||
		(need == GROUP_TRIES_LOCK && c->is_slow && group_joins_lock_is_wanted(g->id)))
		return true;
	g->locked = try_row(c, g, LockTupleNoKeyExclusive);
	if (g->locked || (need == GROUP_TRIES_LOCK && !c->is_scheduler))
		return true;
	*other = store_blocker(c->job_group, &g->tid, LEASE_NO_KEY);
	g->held_up_since = group_joins_want_lock(g->id, *other);
	return need == GROUP_TRIES_LOCK;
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
group_lock(BacklogCommit *c, GroupWork *g)
{
	TransactionId other = InvalidTransactionId;

	while (!try_lock(c, g, &other))
	{
		CHECK_FOR_INTERRUPTS();
		if (!TransactionIdIsValid(other))
			continue;
		if (c->is_scheduler && g->njoins > 0)
		{
			group_hold(g->queue_id, g->key, other);
			g->njoins = 0;
		}
		else
			commit_wait_for(other);
	}
}

/*
 * Returns the bound of a group: a snapshot that is taken after the call shows all jobs that will
 * ever get a place before it. See group_seq_is_before().
 */
int64
group_lock_bound(int32 queue_id, int64 group_id)
{
	int64 next = id_allocate_range(installation_db(), 0);
	int64 announced = group_joins_look(queue_id, group_id).first_place;

	return Min(next, announced);
}

/*
 * Prepares the search for the first job of a group whose row this transaction has locked. Sets
 * may_close and bound, and takes a new snapshot. Does not wait.
 */
void
group_lock_begin_settling(BacklogCommit *c, GroupWork *g)
{
	LOCKTAG guard = guard_of(g);

	Assert(g->locked);

	/* The first look keeps the guard free for the producers of a busy group. */
	g->held_up_since = group_joins_look(g->queue_id, g->id).since;
	g->may_close = g->held_up_since == 0 &&
				   LockAcquire(&guard, GUARD_CLOSE, false, true) != LOCKACQUIRE_NOT_AVAIL;
	if (g->may_close && group_joins_look(g->queue_id, g->id).since != 0)
		group_lock_end_settling(g);
	g->bound = g->may_close ? PG_INT64_MAX : group_lock_bound(g->queue_id, g->id);
	g->have_head = g->have_head && group_seq_is_before(g->head.group_seq, g->bound);
	store_snapshot_done(c->snapshot);
	c->snapshot = store_snapshot();
	DEBUG_POINT("group-settling");
}

/*
 * Makes commits that add jobs to the group wait for this one, as the deletion of its row does.
 * Returns false if one may be under way.
 */
bool
group_lock_close(BacklogCommit *c, GroupWork *g)
{
	return g->may_close && try_row(c, g, LockTupleExclusive);
}

/* Releases the guard, if group_lock_begin_settling() has taken it. */
void
group_lock_end_settling(GroupWork *g)
{
	LOCKTAG guard = guard_of(g);

	Assert(g->may_close == lock_held_by_me_compat(&guard, GUARD_CLOSE));

	if (g->may_close)
		(void) LockRelease(&guard, GUARD_CLOSE, false);
	g->may_close = false;
}
