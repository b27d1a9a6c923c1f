/*-------------------------------------------------------------------------
 *
 * limit.c
 *		Limits how many jobs of a queue run at the same time, and says when the next may start.
 *
 * The jobs that count are those in leases. Their number is the sum of two numbers in
 * the queue's slot. The first is the number of active jobs, which a commit changes when it is
 * visible. The second, reserved, counts what open transactions have taken or may still take: a
 * transaction reserves jobs before it looks for them. When the transaction ends, both numbers
 * change under one mutex, so the sum is never too small.
 *
 * After a server start, the number of active jobs is not exact until the scheduler has counted the
 * tables. Until then, a claim counts the jobs in the leases, with a snapshot that it takes after it
 * has reserved. So each other claim is in the snapshot, or still reserved, or both.
 *
 * Queues with the same limit_name share the limit. Jobs that run in any of them count for all, and
 * each queue compares the sum with its own concurrency.
 *
 * A job can also have to wait for a rate (rate.c) or for the end of a cool-down (cool_down.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "storage/lmgr.h"

#include "base/clock.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "jobs/limit.h"
#include "transaction/xact.h"

/* The objsubid of the lock on a queue without a slot. queues.c and queue_drop.h use others. */
#define LOCK_LIMIT 5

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

	for (int i = 0; (slot = rate_next_member(queue->slot, queue->limit_group, &i)) != NULL;)
	{
		bool waits = slot != queue->slot && queue_waits_count(&slot->waits) > 0;

		SpinLockAcquire(&slot->mutex);
		use.exact &= slot->exact;
		use.active += slot->counts[COUNT_ACTIVE];
		use.reserved += slot->reserved;
		use.others_wait |= waits && slot->counts[COUNT_READY] > 0;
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
		.sql = "SELECT count(*) FROM jobq.lease l CROSS JOIN unnest(l.job_ids) i"
			   " JOIN jobq.job j ON j.id = i AND (j.left_token >= l.token) IS NOT TRUE"
			   " WHERE l.queue_id = $1 OR l.queue_id IN"
			   " (SELECT q.id FROM jobq.queue q JOIN jobq.queue me ON me.limit_name = q.limit_name"
			   " WHERE me.id = $1)",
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

static void
change_reserved(QueueInfo *queue, int n)
{
	SpinLockAcquire(&queue->slot->mutex);
	queue->slot->reserved += n;
	SpinLockRelease(&queue->slot->mutex);
}

/*
 * Limits the concurrency of a queue without a slot. Only one transaction at a time can take jobs of
 * it, as a lock on the queue excludes others until the end of the transaction. There is no rate
 * limit.
 */
static int
reserve_without_slot(QueueInfo *queue, int wanted)
{
	int64 capacity;

	if (queue->concurrency == 0)
		return wanted;
	LockDatabaseObject(installation_table_oid(TABLE_QUEUE), (Oid) queue->id, LOCK_LIMIT,
					   ExclusiveLock);
	capacity = queue->concurrency - count_active(queue);
	return (int) Max(Min(wanted, capacity), 0);
}

/*
 * Returns how many jobs the concurrency of the queue allows a claim to take now, at most the number
 * wanted. They stay reserved until the transaction ends. After the claim, the caller passes the
 * number of jobs that it has taken to limit_return().
 */
int
limit_reserve(QueueInfo *queue, int wanted)
{
	QueueSlot *slot = queue->slot;
	int64 allowed = wanted;
	LimitUse use;
	int64 mine;
	int64 own;

	if (slot == NULL)
		return reserve_without_slot(queue, wanted);
	own = xact_active(queue, &mine);
	/* Makes the note now, because this can fail, and after the reservation nothing may fail. */
	xact_reserved(queue, 0);

	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	use = read_use(queue);
	if (queue->concurrency > 0)
	{
		/*
		 * For its own share, this transaction does not count what it has reserved, but the jobs
		 * that it has taken minus those that it has ended. But it leaves the places of ended jobs
		 * to other queues that wait for them, or else it could keep them for its whole backlog.
		 */
		int64 used = use.reserved - mine + (use.others_wait ? Max(own, 0) : own) +
					 (use.exact ? use.active : 0);

		allowed = Min(allowed, queue->concurrency - used);
	}
	if (allowed > 0)
		change_reserved(queue, (int) allowed);
	LWLockRelease(&jobq_shared->limit_lock);
	if (allowed <= 0)
		return 0;
	xact_reserved(queue, (int) allowed);
	if (queue->concurrency > 0 && !use.exact)
	{
		int64 capacity = queue->concurrency - count_active(queue) - (use.reserved - mine);

		if (capacity < allowed)
		{
			capacity = Max(capacity, 0);
			limit_return(queue, (int) allowed, (int) capacity);
			allowed = capacity;
		}
	}
	return (int) allowed;
}

/*
 * Ends a claim: returns to the limit what it has reserved but not taken. Every claim for which
 * limit_reserve() has allowed jobs calls this.
 */
void
limit_return(QueueInfo *queue, int reserved, int taken)
{
	if (queue->slot == NULL || taken == reserved)
		return;
	change_reserved(queue, taken - reserved);
	xact_reserved(queue, taken - reserved);
}

/*
 * Returns true if the limits would probably allow a job now. Reserves nothing. Needs a transaction.
 */
bool
limit_is_free(QueueInfo *queue)
{
	LimitUse use;

	rate_load(queue);
	if (!TIMESTAMP_IS_NOBEGIN(limit_free_at(queue)))
		return false;
	if (queue->concurrency == 0 || queue->slot == NULL)
		return true;
	use = look_at_use(queue);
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

	return queue->slot && look_at_use(queue).reserved != 0 ? DT_NOBEGIN : free;
}
