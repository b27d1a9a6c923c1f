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
 * A commit can have any number of groups, so they are in a Bloom filter (Bloom, 1970). A false
 * match only keeps the newest jobs of a group waiting for this commit. With 200 groups in the
 * filter, that happens to one of 3,000 others, and with 1,000 to one of 35. It hardly happens in
 * other queues.
 *
 * Only its backend writes a slot, and readers take no lock. If a reader sees parts of two
 * announcements, the first commit is over, and the second has begun after the reader. It needs
 * to know of neither.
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

/* For so many microseconds, slow commits leave the lock of a group to those who need it. */
#define WANTED_FOR (100 * 1000)

static JoinSlot *mine = NULL; /* NULL: this transaction has announced nothing */

static inline uint64
hash_of(int64 group_id)
{
	return hash_bytes_extended((const unsigned char *) &group_id, sizeof(group_id), MyDatabaseId);
}

/* Returns the mask of a bit within its word. */
static inline uint64
mask_of(uint64 bit)
{
	return UINT64CONST(1) << (bit % 64);
}

/* Announces that this commit adds jobs to a group. The release of a lock must follow. */
void
group_joins_announce(int32 queue_id, int64 group_id)
{
	uint64 hash = hash_of(group_id);

	if (mine == NULL)
	{
		int me = backend_index_compat();

		mine = &jobq_joins[me];
		mine->db_oid = MyDatabaseId;
		mine->since = GetCurrentTimestamp();
		pg_atomic_write_u64(&mine->first_place, PG_INT64_MAX);
		memset(mine->queues, 0, sizeof(mine->queues));
		memset(mine->groups, 0, sizeof(mine->groups));
		pg_atomic_fetch_or_u64(&jobq_joins_used[me / 64], mask_of(me));
	}
	Assert(pg_atomic_read_u64(&mine->first_place) == PG_INT64_MAX);
	mine->queues[(uint32) queue_id % JOIN_QUEUE_BITS / 64] |= mask_of(queue_id);
	for (int i = 0; i < BITS_PER_GROUP; i++, hash /= JOIN_GROUP_BITS)
		mine->groups[hash % JOIN_GROUP_BITS / 64] |= mask_of(hash);
}

/* Announces that no place of this commit will be smaller. Call this before they are allocated. */
void
group_joins_announce_place(int64 first_place)
{
	if (mine)
		pg_atomic_write_u64(&mine->first_place, first_place);
}

/* Ends the announcement, because all can see how the transaction has ended. Cannot fail. */
void
group_joins_withdraw(void)
{
	if (mine)
		pg_atomic_fetch_and_u64(&jobq_joins_used[(mine - jobq_joins) / 64],
								~mask_of(mine - jobq_joins));
	mine = NULL;
}

static bool
may_have_group(const JoinSlot *slot, int32 queue_id, uint64 hash)
{
	for (int i = 0; i < BITS_PER_GROUP; i++, hash /= JOIN_GROUP_BITS)
		if ((slot->groups[hash % JOIN_GROUP_BITS / 64] & mask_of(hash)) == 0)
			return false;
	return slot->db_oid == MyDatabaseId &&
		   (slot->queues[(uint32) queue_id % JOIN_QUEUE_BITS / 64] & mask_of(queue_id)) != 0;
}

/* Returns what other commits have announced for a group. */
GroupJoins
group_joins_look(int32 queue_id, int64 group_id)
{
	GroupJoins joins = {.first_place = PG_INT64_MAX};
	uint64 hash = hash_of(group_id);

	for (int word = 0; word < JOINS_USED_WORDS; word++)
	{
		uint64 used = pg_atomic_read_u64(&jobq_joins_used[word]);

		pg_read_barrier();
		for (; used != 0; used &= used - 1)
		{
			JoinSlot *slot = &jobq_joins[word * 64 + pg_rightmost_one_pos64(used)];
			int64 place;

			if (slot == mine || !may_have_group(slot, queue_id, hash))
				continue;
			place = (int64) pg_atomic_read_u64(&slot->first_place);
			joins.first_place = Min(joins.first_place, place);
			if (joins.since == 0 || slot->since < joins.since)
				joins.since = slot->since;
		}
	}
	return joins;
}

/*
 * Notes that this transaction needs the lock of a group, which another one has. Returns since when
 * that one is in the way. This is a hint: groups can push each other out of their slot.
 */
TimestampTz
group_joins_want_lock(int64 group_id, TransactionId owner)
{
	uint64 hash = hash_of(group_id);
	WantedGroup *slot = &jobq_shared->wanted_groups[hash % WANTED_GROUP_SLOTS];
	TimestampTz now = GetCurrentTimestamp();
	TimestampTz since;

	SpinLockAcquire(&jobq_shared->wanted_mutex);
	since = TransactionIdIsValid(owner) && slot->owner == owner ? slot->since : now;
	*slot = (WantedGroup){.hash = hash, .owner = owner, .since = since, .until = now + WANTED_FOR};
	SpinLockRelease(&jobq_shared->wanted_mutex);
	return since;
}

/* Returns true if a transaction has lately needed the lock of a group in vain. */
bool
group_joins_lock_is_wanted(int64 group_id)
{
	uint64 hash = hash_of(group_id);
	const WantedGroup *slot = &jobq_shared->wanted_groups[hash % WANTED_GROUP_SLOTS];

	return slot->hash == hash && slot->until > GetCurrentTimestamp();
}
