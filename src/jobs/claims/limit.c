/*-------------------------------------------------------------------------
 *
 * limit.c
 *		Limits how many jobs of a queue run at the same time, and says when the next may start.
 *
 * Only leased jobs count, and their number is the sum of two counters in the queue's slot. The
 * first counts active jobs, and is updated once a commit is visible. The second, "reserved", counts
 * the jobs that open transactions have claimed or may still claim: a transaction reserves capacity
 * before it looks for jobs. At transaction end, both counters change under one mutex, so their sum
 * never undercounts.
 *
 * A claim also reserves in a queue without a limit, because the queue can get one before the claim
 * commits. It reserves before it takes its snapshot. So either the claims under the new limit see
 * the reservation, or the snapshot shows the change, and the claim begins again (queue_is_stale()).
 *
 * After a server start, the number of active jobs is not exact until the scheduler has counted the
 * tables. Until then, a claim counts the jobs in the leases, with a snapshot that it takes after it
 * has reserved. So each other claim is in the snapshot, or still reserved, or both.
 *
 * A queue beyond jobq.max_queues has no slot. Its claims take a shared lock instead, and a claim
 * under a limit gets no job while another transaction has this lock. Such a queue can get a slot or
 * join a limit at any time. So once the slots have run out, all claims under a limit look for these
 * locks, and count in the tables.
 *
 * Queues with the same limit_name share the limit. Jobs that run in any of them count for all, and
 * each queue compares the sum with its own concurrency.
 *
 * A job can also have to wait for a rate (rate.c) or for the end of a cool-down (cool_down.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "storage/lmgr.h"

#include "base/clock.h"
#include "base/counters.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "jobs/claims/limit.h"
#include "transaction/xact.h"

/* The objsubid of the lock on a queue without a slot. queues.c and queue_drop.h use others. */
#define LOCK_CLAIM 5

/* What shared memory shows of all queues that share a limit. */
typedef struct LimitUse
{
	bool exact;
	int64 active;
	int64 reserved;
	bool others_wait; /* a worker waits for a ready job of another one of these queues */
} LimitUse;

/* Adds up the slots of all queues that share the limit. The caller holds limit_lock. */
static LimitUse
read_use(QueueInfo *queue)
{
	LimitUse use = {.exact = true};
	QueueSlot *slot;

	Assert(LWLockHeldByMe(&jobq_shared->limit_lock));

	for (int i = 0; (slot = queue_next_member(queue, &i)) != NULL;)
	{
		bool waits = slot != queue->slot && queue_waits_count(&slot->waits) > 0;

		SpinLockAcquire(&slot->mutex);
		use.exact &= slot->exact;
		use.active += slot->counts[COUNT_ACTIVE];
		use.reserved += slot->reserved;
		use.others_wait |= waits && (slot->counts[COUNT_READY] > 0 || !slot->exact);
		SpinLockRelease(&slot->mutex);
	}
	return use;
}

/* Does the same, and takes limit_lock itself. */
static LimitUse
look_at_use(QueueInfo *queue)
{
	LimitUse use;

	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	use = read_use(queue);
	LWLockRelease(&jobq_shared->limit_lock);
	return use;
}

/* Counts the active jobs of all queues that share the limit, in the tables. */
static int64
count_active(QueueInfo *queue)
{
	static SpiStatement statement = {
		.sql = "SELECT count(*) FROM jobq_internal.lease l CROSS JOIN unnest(l.job_ids) i"
			   " JOIN jobq_internal.job j ON j.id = i AND (j.left_token >= l.token) IS NOT TRUE"
			   " WHERE l.queue_id = $1 OR l.queue_id IN"
			   " (SELECT q.id FROM jobq_internal.queue q JOIN jobq_internal.queue me"
			   " ON me.limit_name = q.limit_name WHERE me.id = $1)",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum value = Int32GetDatum(queue->id);
	SpiScope scope;
	int64 n;
	bool isnull;

	spi_begin(&scope);
	(void) spi_run(&statement, &value, NULL);
	n = DatumGetInt64(spi_value(0, 1, &isnull));
	spi_end(&scope);
	return n;
}

static LOCKTAG
claim_lock(int32 queue_id)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, installation_table_oid(TABLE_QUEUE), (Oid) queue_id,
					   LOCK_CLAIM);
	return tag;
}

/* Returns true if another transaction has claimed jobs of a queue while that had no slot. */
static bool
has_claim_lock(int32 queue_id)
{
	LOCKTAG tag = claim_lock(queue_id);

	if (LockAcquire(&tag, ShareLock, false, true) == LOCKACQUIRE_NOT_AVAIL)
		return true;
	(void) LockRelease(&tag, ShareLock, false);
	return false;
}

/*
 * Returns true if other transactions may have taken jobs of a limit that neither the tables nor the
 * slots of its members show.
 */
static bool
has_uncounted_claims(const QueueInfo *queue)
{
	bool found = queue->limit_group == 0 && has_claim_lock(queue->id);

	for (int i = 0; i < queue->nmembers && !found; i++)
		found = has_claim_lock(queue->members[i].queue_id);
	return found || queue_may_have_new_slots(queue);
}

/* Reserves so many jobs, in the slot of the queue, or else with its lock. */
static Reservation
reserve(QueueInfo *queue, int jobs)
{
	Reservation reservation = {.jobs = jobs, .in_slot = queue->slot != NULL};

	if (jobs > 0 && reservation.in_slot)
		xact_reserve_jobs(queue, jobs);
	else if (jobs > 0)
	{
		LOCKTAG tag = claim_lock(queue->id);

		(void) LockAcquire(&tag, RowExclusiveLock, false, false);
	}
	return reservation;
}

/* Reduces a reservation to so many jobs. A claim calls this with the number that it has taken. */
void
limit_keep(QueueInfo *queue, Reservation *reservation, int jobs)
{
	if (jobs >= reservation->jobs)
		return;
	if (reservation->in_slot && queue->slot)
		xact_reserve_jobs(queue, jobs - reservation->jobs);
	else if (!reservation->in_slot && jobs == 0)
	{
		LOCKTAG tag = claim_lock(queue->id);

		(void) LockRelease(&tag, RowExclusiveLock, false);
	}
	reservation->jobs = jobs;
}

/* Does what limit_reserve() says, for a queue with a concurrency. */
static Reservation
reserve_within_concurrency(QueueInfo *queue, int wanted)
{
	int64 mine;
	int64 own = xact_active(queue, &mine);
	int64 capacity = queue->concurrency;
	Reservation reservation = {0};
	LimitUse use;

	Assert(queue->concurrency > 0);

	if (queue->slot == NULL)
		reservation = reserve(queue, wanted);
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	use = read_use(queue);
	/*
	 * For its own share, this transaction does not count what it has reserved, but the jobs that it
	 * has taken minus those that it has ended. But it leaves the places of ended jobs to other
	 * queues that wait for them, or else it could keep them for its whole backlog.
	 */
	capacity -= use.reserved - mine;
	if (use.others_wait && own < 0)
		capacity += own;
	if (queue->slot)
	{
		int64 used = own + (use.exact ? use.active : 0);

		reservation = reserve(queue, (int) Max(Min(wanted, capacity - used), 0));
	}
	LWLockRelease(&jobq_shared->limit_lock);
	queue->limit_reserved = use.reserved > mine;
	if (reservation.jobs > 0 && unlikely(!use.exact || jobq_shared->slots_ran_out))
	{
		bool uncounted = has_uncounted_claims(queue);

		capacity = uncounted ? 0 : capacity - count_active(queue);
		limit_keep(queue, &reservation, (int) Max(capacity, 0));
		queue->limit_reserved |= uncounted;
	}
	return reservation;
}

/*
 * Reserves as many jobs as the concurrency of the queue allows a claim to take now, at most the
 * number wanted. They stay reserved until the transaction ends, or until limit_keep(). Does not
 * wait for other transactions. Raises 53400 if the queue has a rate, but no slot to count it in.
 */
Reservation
limit_reserve(QueueInfo *queue, int wanted)
{
	if (unlikely(queue->slot == NULL) &&
		(queue->rates[RATE_OWN].gap > 0 || queue->rates[RATE_SHARED].gap > 0))
		ereport(ERROR, (errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
						errmsg("cannot enforce the rate limit for queue \"%s\" because "
							   "jobq.max_queues is too low",
							   queue->name),
						errdetail("No shared memory slot is available for this queue."),
						errhint("Increase jobq.max_queues and restart the server, or drop unused "
								"queues.")));
	if (queue->concurrency > 0)
		return reserve_within_concurrency(queue, wanted);
	return reserve(queue, wanted);
}

/*
 * Returns true if the limits would probably allow a job now. Reserves nothing. Needs a transaction.
 * Sets queue->retry_at if a rate limit or a cool-down is in the way.
 */
bool
limit_is_free(QueueInfo *queue)
{
	LimitUse use;
	TimestampTz free;

	Assert(IsTransactionState());

	rate_load(queue);
	free = limit_free_at(queue);
	if (!TIMESTAMP_IS_NOBEGIN(free))
	{
		queue->retry_at = free;
		return false;
	}
	if (queue->concurrency == 0 || queue->slot == NULL)
		return true;
	use = look_at_use(queue);
	queue->limit_reserved = use.reserved > 0;
	return !use.exact || use.active + use.reserved < queue->concurrency;
}

/* Returns true if the tables have as many active jobs as the concurrency of the queue allows. */
bool
limit_is_full(QueueInfo *queue)
{
	return queue->concurrency > 0 && count_active(queue) >= queue->concurrency;
}

/*
 * Returns when the rates and the cool-down allow the next start, or DT_NOBEGIN if they allow one
 * now. Needs no transaction, but a claim or limit_is_free() must have looked at the queue.
 */
TimestampTz
limit_free_at(QueueInfo *queue)
{
	TimestampTz free = rate_free_at(queue);

	return limit_cools_down(queue) ? Max(free, queue->cool_down_until) : free;
}

/*
 * Like limit_free_at(), but returns DT_NOBEGIN while a claim is under way. So if the result is a
 * time, a new snapshot shows the leases of all jobs that have used up the rate. Needs a
 * transaction.
 */
TimestampTz
limit_settled_free_at(QueueInfo *queue)
{
	TimestampTz free = limit_is_free(queue) ? DT_NOBEGIN : limit_free_at(queue);

	return rate_applies(queue) && look_at_use(queue).reserved != 0 ? DT_NOBEGIN : free;
}
