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
#define CLAIM_LOCK_SUBID 5

/* What shared memory shows of all queues that share a limit. */
typedef struct LimitUsage
{
	bool is_exact;
	int64 nactive;
	int64 nreserved;
	bool other_queues_waiting; /* a worker waits for a ready job of another one of these queues */
} LimitUsage;

/* Adds up the slots of all queues that share the limit. The caller holds limit_lock. */
static LimitUsage
get_usage_locked(QueueInfo *queue)
{
	LimitUsage usage = {.is_exact = true};
	QueueSlot *slot;

	Assert(LWLockHeldByMe(&jobq_shared->limit_lock));

	for (int i = 0; (slot = queue_next_limit_member(queue, &i)) != NULL;)
	{
		bool has_waiters = slot != queue->slot && queue_waiters_count(&slot->waiters) > 0;

		SpinLockAcquire(&slot->mutex);
		usage.is_exact &= slot->counts_exact;
		usage.nactive += slot->counts[COUNT_ACTIVE];
		usage.nreserved += slot->num_reserved_jobs;
		usage.other_queues_waiting |=
			has_waiters && (slot->counts[COUNT_READY] > 0 || !slot->counts_exact);
		SpinLockRelease(&slot->mutex);
	}
	return usage;
}

/* Does the same, and takes limit_lock itself. */
static LimitUsage
get_usage(QueueInfo *queue)
{
	LimitUsage usage;

	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	usage = get_usage_locked(queue);
	LWLockRelease(&jobq_shared->limit_lock);
	return usage;
}

/* Counts the active jobs of all queues that share the limit, in the tables. */
static int64
count_jobs_under_limit(QueueInfo *queue)
{
	static SpiStatement statement = {
		.sql = "SELECT count(*) FROM jobq_internal.lease l CROSS JOIN unnest(l.job_ids) i"
			   " JOIN jobq_internal.job j ON j.id = i AND (j.left_token >= l.token) IS NOT TRUE"
			   " WHERE l.queue_id = $1 OR l.queue_id IN"
			   " (SELECT q.id FROM jobq_internal.queue q JOIN jobq_internal.queue me"
			   " ON me.limit_name = q.limit_name WHERE me.id = $1)",
		.expected = SPI_OK_SELECT,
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
claim_lock_tag(int32 queue_id)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, installation_table_oid(TABLE_QUEUE), (Oid) queue_id,
					   CLAIM_LOCK_SUBID);
	return tag;
}

/* Returns true if another transaction has claimed jobs of a queue while that had no slot. */
static bool
claim_lock_held_by_others(int32 queue_id)
{
	LOCKTAG tag = claim_lock_tag(queue_id);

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
	bool found = queue->limit_name_hash == 0 && claim_lock_held_by_others(queue->id);

	for (int i = 0; i < queue->num_limit_members && !found; i++)
		found = claim_lock_held_by_others(queue->limit_members[i].queue_id);
	return found || queue_should_retry_slot_alloc(queue);
}

/* Reserves so many jobs, in the slot of the queue, or else with its lock. */
static LimitReservation
make_reservation(QueueInfo *queue, int njobs)
{
	LimitReservation reservation = {.njobs = njobs, .in_shmem = queue->slot != NULL};

	if (njobs > 0 && reservation.in_shmem)
		xact_reserve_jobs(queue, njobs);
	else if (njobs > 0)
	{
		LOCKTAG tag = claim_lock_tag(queue->id);

		(void) LockAcquire(&tag, RowExclusiveLock, false, false);
	}
	return reservation;
}

/* Reduces a reservation to so many jobs. A claim calls this with the number that it has taken. */
void
limit_shrink_reservation(QueueInfo *queue, LimitReservation *reservation, int njobs)
{
	if (njobs >= reservation->njobs)
		return;
	if (reservation->in_shmem && queue->slot)
		xact_reserve_jobs(queue, njobs - reservation->njobs);
	else if (!reservation->in_shmem && njobs == 0)
	{
		LOCKTAG tag = claim_lock_tag(queue->id);

		(void) LockRelease(&tag, RowExclusiveLock, false);
	}
	reservation->njobs = njobs;
}

/* Does what limit_reserve() says, for a queue with a concurrency. */
static LimitReservation
reserve_within_concurrency(QueueInfo *queue, int nrequested)
{
	int64 my_reserved;
	int64 my_active = xact_get_active_delta(queue, &my_reserved);
	int64 capacity = queue->concurrency;
	LimitReservation reservation = {0};
	LimitUsage usage;

	Assert(queue->concurrency > 0);

	if (queue->slot == NULL)
		reservation = make_reservation(queue, nrequested);
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	usage = get_usage_locked(queue);
	/*
	 * For its own share, this transaction does not count what it has reserved, but the jobs that it
	 * has taken minus those that it has ended. But it leaves the places of ended jobs to other
	 * queues that wait for them, or else it could keep them for its whole backlog.
	 */
	capacity -= usage.nreserved - my_reserved;
	if (usage.other_queues_waiting && my_active < 0)
		capacity += my_active;
	if (queue->slot)
	{
		int64 used = my_active + (usage.is_exact ? usage.nactive : 0);

		reservation = make_reservation(queue, (int) Max(Min(nrequested, capacity - used), 0));
	}
	LWLockRelease(&jobq_shared->limit_lock);
	queue->limit_has_reservations = usage.nreserved > my_reserved;
	if (reservation.njobs > 0 && unlikely(!usage.is_exact || jobq_shared->queue_slots_exhausted))
	{
		bool uncounted = has_uncounted_claims(queue);

		capacity = uncounted ? 0 : capacity - count_jobs_under_limit(queue);
		limit_shrink_reservation(queue, &reservation, (int) Max(capacity, 0));
		queue->limit_has_reservations |= uncounted;
	}
	return reservation;
}

/*
 * Reserves as many jobs as the concurrency of the queue allows a claim to take now, at most the
 * number wanted. They stay reserved until the transaction ends, or until limit_shrink_reservation(). Does not
 * wait for other transactions. Raises 53400 if the queue has a rate, but no slot to count it in.
 */
LimitReservation
limit_reserve(QueueInfo *queue, int nrequested)
{
	if (unlikely(queue->slot == NULL) && (queue->rates[RATE_PER_QUEUE].usecs_per_unit > 0 ||
										  queue->rates[RATE_SHARED].usecs_per_unit > 0))
		ereport(ERROR, (errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
						errmsg("cannot enforce the rate limit for queue \"%s\" because "
							   "jobq.max_queues is too low",
							   queue->name),
						errdetail("No shared memory slot is available for this queue."),
						errhint("Increase jobq.max_queues and restart the server, or drop unused "
								"queues.")));
	if (queue->concurrency > 0)
		return reserve_within_concurrency(queue, nrequested);
	return make_reservation(queue, nrequested);
}

/*
 * Returns true if the limits would probably allow a job now. Reserves nothing. Needs a transaction.
 * Sets queue->retry_at if a rate limit or a cool-down is in the way.
 */
bool
limit_has_capacity(QueueInfo *queue)
{
	LimitUsage usage;
	TimestampTz next_start;

	Assert(IsTransactionState());

	rate_load_state(queue);
	next_start = limit_next_start_time(queue);
	if (!TIMESTAMP_IS_NOBEGIN(next_start))
	{
		queue->retry_at = next_start;
		return false;
	}
	if (queue->concurrency == 0 || queue->slot == NULL)
		return true;
	usage = get_usage(queue);
	queue->limit_has_reservations = usage.nreserved > 0;
	return !usage.is_exact || usage.nactive + usage.nreserved < queue->concurrency;
}

/* Returns true if the tables have as many active jobs as the concurrency of the queue allows. */
bool
limit_concurrency_reached(QueueInfo *queue)
{
	return queue->concurrency > 0 && count_jobs_under_limit(queue) >= queue->concurrency;
}

/*
 * Returns when the rates and the cool-down allow the next start, or DT_NOBEGIN if they allow one
 * now. Needs no transaction, but a claim or limit_has_capacity() must have looked at the queue.
 */
TimestampTz
limit_next_start_time(QueueInfo *queue)
{
	TimestampTz next_start = rate_next_start_time(queue);

	return limit_in_cool_down(queue) ? Max(next_start, queue->cool_down_until) : next_start;
}

/*
 * Like limit_next_start_time(), but returns DT_NOBEGIN while a claim is under way. So if the result is a
 * time, a new snapshot shows the leases of all jobs that have used up the rate. Needs a
 * transaction.
 */
TimestampTz
limit_stable_next_start_time(QueueInfo *queue)
{
	TimestampTz next_start = limit_has_capacity(queue) ? DT_NOBEGIN : limit_next_start_time(queue);

	return rate_limit_enabled(queue) && get_usage(queue).nreserved != 0 ? DT_NOBEGIN : next_start;
}
