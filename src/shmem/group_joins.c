/*-------------------------------------------------------------------------
 *
 * group_joins.c
 *		Lets concurrent commits see which groups the others are adding jobs to.
 *
 * While a commit is in progress, it publishes the groups it adds jobs to and its first backlog
 * position. jobs/groups/group_commits.md explains who relies on this. The data is needed for
 * correctness, unlike a hint, but a server restart can safely discard it because no commit is in
 * progress afterward.
 *
 * A commit can involve any number of groups, so we store them in a Bloom filter (Bloom, 1970). A
 * false positive merely delays a group's newest jobs until this commit finishes. The false positive
 * rate is about 1 in 3,000 with 200 groups in the filter, and 1 in 35 with 1,000. A second filter
 * on the queue ID makes it negligible for other queues.
 *
 * Each slot is written only by its own backend, and is read without locking. A torn read that mixes
 * two commits is harmless: the first has already finished and the second began after the reader
 * did, so the reader needn't know about either.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/hashfn.h"
#include "miscadmin.h"
#include "port/pg_bitutils.h"
#include "utils/timestamp.h"

#include "base/compat.h"
#include "shmem/group_joins.h"
#include "shmem/shmem.h"

#define BITS_PER_GROUP 3

/*
 * After a backend fails to get a group's lock, synchronous commits that can do without the lock
 * leave it alone for this long.
 */
#define LOCK_REQUEST_TTL_USECS (100 * 1000)

static GroupJoinSlot *my_slot = NULL; /* NULL if this transaction has published nothing */

static inline uint64
hash_group_id(int64 group_id)
{
	return hash_bytes_extended((const unsigned char *) &group_id, sizeof(group_id), MyDatabaseId);
}

/* Return the mask for a bit within its 64-bit word. */
static inline uint64
bit_mask(uint64 bit)
{
	return UINT64CONST(1) << (bit % 64);
}

/*
 * Advertise that this commit is adding jobs to a group. There is no memory barrier here, so the
 * caller must follow this with a lock release.
 */
void
group_joins_publish(int32 queue_id, int64 group_id)
{
	uint64 hash = hash_group_id(group_id);

	if (my_slot == NULL)
	{
		int my_index = backend_index_compat();

		my_slot = &jobq_join_slots[my_index];
		my_slot->db_oid = MyDatabaseId;
		my_slot->started_at = GetCurrentTimestamp();
		pg_atomic_write_u64(&my_slot->min_seq, PG_INT64_MAX);
		memset(my_slot->queue_filter, 0, sizeof(my_slot->queue_filter));
		memset(my_slot->group_filter, 0, sizeof(my_slot->group_filter));
		pg_atomic_fetch_or_u64(&jobq_join_slot_bitmap[my_index / 64], bit_mask(my_index));
	}
	Assert(pg_atomic_read_u64(&my_slot->min_seq) == PG_INT64_MAX);
	my_slot->queue_filter[(uint32) queue_id % JOIN_QUEUE_BITS / 64] |= bit_mask(queue_id);
	for (int i = 0; i < BITS_PER_GROUP; i++, hash /= JOIN_GROUP_BITS)
		my_slot->group_filter[hash % JOIN_GROUP_BITS / 64] |= bit_mask(hash);
}

/* Publish a lower bound on this commit's backlog positions. Call this before allocating them. */
void
group_joins_publish_min_seq(int64 min_seq)
{
	if (my_slot)
		pg_atomic_write_u64(&my_slot->min_seq, min_seq);
}

/* Withdraw our entry once the commit or abort is visible to all backends. Cannot fail. */
void
group_joins_unpublish(void)
{
	if (my_slot)
		pg_atomic_fetch_and_u64(&jobq_join_slot_bitmap[(my_slot - jobq_join_slots) / 64],
								~bit_mask(my_slot - jobq_join_slots));
	my_slot = NULL;
}

static bool
may_contain_group(const GroupJoinSlot *slot, int32 queue_id, uint64 hash)
{
	for (int i = 0; i < BITS_PER_GROUP; i++, hash /= JOIN_GROUP_BITS)
		if ((slot->group_filter[hash % JOIN_GROUP_BITS / 64] & bit_mask(hash)) == 0)
			return false;
	return slot->db_oid == MyDatabaseId &&
		   (slot->queue_filter[(uint32) queue_id % JOIN_QUEUE_BITS / 64] & bit_mask(queue_id)) != 0;
}

/* Summarize the other in-progress commits that may be adding jobs to a group. */
ConcurrentGroupJoins
group_joins_lookup(int32 queue_id, int64 group_id)
{
	ConcurrentGroupJoins joins = {.min_seq = PG_INT64_MAX};
	uint64 hash = hash_group_id(group_id);

	for (int word = 0; word < JOIN_BITMAP_WORDS; word++)
	{
		uint64 used = pg_atomic_read_u64(&jobq_join_slot_bitmap[word]);

		pg_read_barrier();
		for (; used != 0; used &= used - 1)
		{
			GroupJoinSlot *slot = &jobq_join_slots[word * 64 + pg_rightmost_one_pos64(used)];
			int64 seq;

			if (slot == my_slot || !may_contain_group(slot, queue_id, hash))
				continue;
			seq = (int64) pg_atomic_read_u64(&slot->min_seq);
			joins.min_seq = Min(joins.min_seq, seq);
			if (joins.oldest_started_at == 0 || slot->started_at < joins.oldest_started_at)
				joins.oldest_started_at = slot->started_at;
		}
	}
	return joins;
}

/*
 * Record that we need a group's lock, which is held by the transaction "owner". Returns the time at
 * which that transaction was first seen blocking the group. This is only a hint, because groups
 * that hash to the same slot overwrite each other.
 */
TimestampTz
group_joins_request_lock(int64 group_id, TransactionId owner)
{
	uint64 hash = hash_group_id(group_id);
	GroupLockRequest *slot = &jobq_shared->group_lock_requests[hash % GROUP_LOCK_REQUEST_SLOTS];
	TimestampTz now = GetCurrentTimestamp();
	TimestampTz since;

	SpinLockAcquire(&jobq_shared->lock_request_mutex);
	since = TransactionIdIsValid(owner) && slot->holder_xid == owner ? slot->blocked_since : now;
	*slot = (GroupLockRequest) {.group_hash = hash,
								.holder_xid = owner,
								.blocked_since = since,
								.expires_at = now + LOCK_REQUEST_TTL_USECS};
	SpinLockRelease(&jobq_shared->lock_request_mutex);
	return since;
}

/* Has a transaction that needs this group's lock recently failed to acquire it? */
bool
group_joins_lock_is_requested(int64 group_id)
{
	uint64 hash = hash_group_id(group_id);
	const GroupLockRequest *slot =
		&jobq_shared->group_lock_requests[hash % GROUP_LOCK_REQUEST_SLOTS];

	return slot->group_hash == hash && slot->expires_at > GetCurrentTimestamp();
}
