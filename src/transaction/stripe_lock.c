/*-------------------------------------------------------------------------
 *
 * stripe_lock.c
 *		Locks that a transaction takes before it commits.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "port/pg_bitutils.h"
#include "storage/lock.h"
#include "storage/proc.h"

#include "base/guc.h"
#include "transaction/stripe_lock.h"

/* The number of the lock that stands for all stripes of a queue. */
#define ALL_STRIPES STRIPES

/* The server's table of locks has room for about 8,000 by default, for all sessions together. */
#define MAX_GROUP_STRIPES 512

/* Classes of advisory locks. The server's SQL functions use only 1 and 2. */
static const uint16 lock_classes[] = {[STRIPE_JOB] = 0x4a52, [STRIPE_GROUP] = 0x4a51};

/* Returns the lock that a stripe needs, or NoLock if it is in neither set. */
static LOCKMODE
lock_mode(const StripeSet *exclusive, const StripeSet *shared, int stripe)
{
	if (stripe_has(exclusive, stripe))
		return ExclusiveLock;
	return shared && stripe_has(shared, stripe) ? ShareLock : NoLock;
}

/* Takes one lock until the transaction ends, and waits for at most jobq.commit_timeout. */
static void
lock_one(StripeKind kind, int32 queue_id, int stripe, LOCKMODE mode)
{
	int saved = LockTimeout;
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, queue_id, stripe, lock_classes[kind]);
	if (jobq_commit_timeout > 0 && (LockTimeout == 0 || LockTimeout > jobq_commit_timeout))
		LockTimeout = jobq_commit_timeout;
	PG_TRY();
	{
		(void) LockAcquire(&tag, mode, false, false);
	}
	PG_FINALLY();
	{
		LockTimeout = saved;
	}
	PG_END_TRY();
}

void
stripes_lock(StripeKind kind, int32 queue_id, const StripeSet *exclusive, const StripeSet *shared)
{
	for (int i = 0; i < STRIPES; i++)
	{
		LOCKMODE mode = lock_mode(exclusive, shared, i);

		if (mode != NoLock)
			lock_one(kind, queue_id, i, mode);
	}
}

void
stripes_lock_all_groups(int32 queue_id)
{
	lock_one(STRIPE_GROUP, queue_id, ALL_STRIPES, ExclusiveLock);
}

/* Takes one lock of the groups of a queue, unless it would have to wait. */
static bool
try_one(int32 queue_id, int stripe, LOCKMODE mode)
{
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, queue_id, stripe, lock_classes[STRIPE_GROUP]);
	return LockAcquire(&tag, mode, false, true) != LOCKACQUIRE_NOT_AVAIL;
}

bool
stripe_try_group(int32 queue_id, int stripe, int *locked)
{
	return (*locked)++ < MAX_GROUP_STRIPES && try_one(queue_id, ALL_STRIPES, RowExclusiveLock) &&
		   try_one(queue_id, stripe, ExclusiveLock);
}

void
stripes_lock_groups(int32 queue_id, const StripeSet *stripes, int *locked)
{
	if (*locked >= MAX_GROUP_STRIPES)
	{
		stripes_lock_all_groups(queue_id);
		return;
	}
	lock_one(STRIPE_GROUP, queue_id, ALL_STRIPES, RowExclusiveLock);
	stripes_lock(STRIPE_GROUP, queue_id, stripes, NULL);
	*locked += (int) pg_popcount((const char *) stripes->bits, sizeof(stripes->bits));
}

void
stripes_unlock(StripeKind kind, int32 queue_id, const StripeSet *exclusive, const StripeSet *shared)
{
	for (int i = 0; i < STRIPES; i++)
	{
		LOCKMODE mode = lock_mode(exclusive, shared, i);
		LOCKTAG tag;

		if (mode == NoLock)
			continue;
		SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, queue_id, i, lock_classes[kind]);
		(void) LockRelease(&tag, mode, false);
	}
}
