/*-------------------------------------------------------------------------
 *
 * limit.c
 *		Queue concurrency limits, and the earliest time at which the next job may start.
 *
 * The concurrency limit applies to leased jobs. We count them by adding two counters in the queue's
 * shared memory slot. The first counts active jobs, and is updated once a commit is visible. The
 * second, num_reserved_jobs, covers uncommitted claims: a transaction adds to it to reserve
 * capacity before looking for jobs. At transaction end, both counters change under one mutex, so
 * their sum is never too low.
 *
 * We reserve capacity even if the queue has no limit, because a limit could be set before we
 * commit. The reservation is made before taking the snapshot. If our snapshot sees the new limit,
 * we start over (see queue_is_stale()). If it doesn't, any claim that enforces the new limit is
 * sure to see our reservation.
 *
 * After a server start, the active count is inexact until the scheduler has recounted from the
 * tables. In the meantime, each claim counts leased jobs itself, using a snapshot taken after its
 * reservation. This can't miss a concurrent claim: either the snapshot sees that claim's leases, or
 * the claim still had a reservation.
 *
 * If there are more queues than jobq.max_queues, some get no slot. A claim on such a queue holds a
 * shared lock instead of a reservation. While it does, other claims under the same limit get no
 * jobs. The queue can obtain a slot or join a shared limit at any time. Therefore, once slots have
 * run out, enforcing any concurrency limit requires checking for these locks and counting jobs from
 * the tables.
 *
 * Queues with the same limit_name share a limit: each compares the total number of jobs running in
 * all of them against its own concurrency setting.
 *
 * Jobs can also be held back by a rate limit (rate.c) or a cool-down (cool_down.c).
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

/*
 * If a queue has no shared memory slot, claims take a lock with this objsubid. It must differ from
 * the values used in queues.c and queue_drop.h.
 */
#define CLAIM_LOCK_SUBID 5

/* Shared memory counters, summed over all queues that share a limit */
typedef struct LimitUsage
{
	bool is_exact;
	int64 nactive;
	int64 nreserved;
	/* True if another queue that shares the limit has both ready jobs and waiting workers */
	bool other_queues_waiting;
} LimitUsage;

/* Sum the counters of all queues that share the limit. The caller must hold limit_lock. */
static LimitUsage
get_limit_usage_locked(QueueInfo *queue)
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

/* Like get_limit_usage_locked(), but acquires limit_lock itself. */
static LimitUsage
get_limit_usage(QueueInfo *queue)
{
	LimitUsage usage;

	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	usage = get_limit_usage_locked(queue);
	LWLockRelease(&jobq_shared->limit_lock);
	return usage;
}

/* Query the tables for the number of active jobs in all queues that share the limit. */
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

/*
 * Return true if another transaction holds the queue's claim lock. That means it has an uncommitted
 * claim, made while the queue had no shared memory slot.
 */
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
 * Return true if we may be undercounting the jobs that use this queue's concurrency limit. We can't
 * see another transaction's uncommitted claim in the tables. If its queue had no slot, the claim
 * isn't counted in shared memory either.
 */
static bool
has_uncounted_claims(const QueueInfo *queue)
{
	bool found = queue->limit_name_hash == 0 && claim_lock_held_by_others(queue->id);

	for (int i = 0; i < queue->num_limit_members && !found; i++)
		found = claim_lock_held_by_others(queue->limit_members[i].queue_id);
	return found || queue_should_retry_slot_alloc(queue);
}

/* Reserve capacity for njobs jobs. If the queue has no slot, acquire its claim lock instead. */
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

/* Shrink a reservation to njobs, typically the number of jobs actually claimed. */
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

/* Guts of limit_reserve() for a queue that has a concurrency limit. */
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
	usage = get_limit_usage_locked(queue);
	/*
	 * For our own transaction, count jobs claimed minus jobs finished, rather than the reservation.
	 * However, don't reuse the capacity we have freed if other queues are waiting for it, or we
	 * could monopolize the shared limit until our queue is empty.
	 */
	capacity -= usage.nreserved - my_reserved;
	if (usage.other_queues_waiting && my_active < 0)
		capacity += my_active;
	if (queue->slot)
	{
		int64 used = my_active + (usage.is_exact ? usage.nactive : 0);

		reservation = make_reservation(queue, (int) Max(Min(nrequested, capacity - used), 0));
		if (nrequested >= capacity - used)
			queue->slot->limit_filled_until = DT_NOEND;
		else if (TIMESTAMP_IS_NOEND(queue->slot->limit_filled_until))
			queue->slot->limit_filled_until = clock_now();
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

/* Does the queue have a rate limit, but no shared memory slot to track it in? */
bool
limit_lacks_slot(const QueueInfo *queue)
{
	return unlikely(queue->slot == NULL) && (queue->rates[RATE_PER_QUEUE].usecs_per_unit > 0 ||
											 queue->rates[RATE_SHARED].usecs_per_unit > 0);
}

/*
 * Reserve capacity for up to nrequested jobs, as the queue's concurrency limit allows. The
 * reservation lasts until end of transaction, unless reduced by limit_shrink_reservation(). Does
 * not wait for other transactions.
 *
 * Raises 53400 if limit_lacks_slot().
 */
LimitReservation
limit_reserve(QueueInfo *queue, int nrequested)
{
	if (limit_lacks_slot(queue))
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
 * Check whether the limits are likely to let a job start now, without reserving anything. If a rate
 * limit or cool-down prevents it, set queue->retry_at. Must be called in a transaction.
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
	usage = get_limit_usage(queue);
	queue->limit_has_reservations = usage.nreserved > 0;
	return !usage.is_exact || usage.nactive + usage.nreserved < queue->concurrency;
}

/*
 * Was the concurrency limit full until a job finished, at or after "since"? Then the free capacity
 * is probably just waiting for the next claim. An empty queue's claims prove nothing, since they
 * return no jobs.
 */
bool
limit_was_full_since(QueueInfo *queue, TimestampTz since)
{
	bool was_full = false;
	bool has_finished = false;
	QueueSlot *slot;

	if (queue->concurrency == 0 || queue->slot == NULL)
		return false;
	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	for (int i = 0; (slot = queue_next_limit_member(queue, &i)) != NULL;)
	{
		SpinLockAcquire(&slot->mutex);
		was_full |= slot->limit_filled_until >= since && slot->counts[COUNT_READY] > 0;
		has_finished |= slot->last_finish_at >= since;
		SpinLockRelease(&slot->mutex);
	}
	LWLockRelease(&jobq_shared->limit_lock);
	return was_full && has_finished;
}

/* Is the queue at its concurrency limit? Counts from the tables rather than shared memory. */
bool
limit_concurrency_reached(QueueInfo *queue)
{
	return queue->concurrency > 0 && count_jobs_under_limit(queue) >= queue->concurrency;
}

/*
 * Return the earliest time at which the rate limits and cool-down let a job start, or DT_NOBEGIN if
 * one can start now. This works outside a transaction, provided that a claim or
 * limit_has_capacity() has already loaded the queue's rate state.
 */
TimestampTz
limit_next_start_time(QueueInfo *queue)
{
	TimestampTz next_start = rate_next_start_time(queue);

	return limit_in_cool_down(queue) ? Max(next_start, queue->cool_down_until) : next_start;
}

/*
 * Like limit_next_start_time(), but returns DT_NOBEGIN if the queue is rate-limited and a claim is
 * still uncommitted. Must be called in a transaction.
 *
 * This is needed because a claim uses up rate limit capacity before its leases become visible. If
 * the result is not DT_NOBEGIN, a new snapshot will see the leases of all jobs that have been
 * charged to the limit.
 */
TimestampTz
limit_stable_next_start_time(QueueInfo *queue)
{
	TimestampTz next_start = limit_has_capacity(queue) ? DT_NOBEGIN : limit_next_start_time(queue);

	return rate_limit_enabled(queue) && get_limit_usage(queue).nreserved != 0 ? DT_NOBEGIN
																			  : next_start;
}
