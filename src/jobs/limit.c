/*-------------------------------------------------------------------------
 *
 * limit.c
 *		Limits how many jobs of a queue run at the same time, and how many start per second.
 *
 * Concurrency: the jobs that count are those in leases. Their number is the sum of two numbers in
 * the queue's slot. The first is the number of active jobs, which a commit changes when it is
 * visible. The second, reserved, counts what open transactions have taken or may still take: a
 * transaction reserves jobs before it looks for them. When the transaction ends, both numbers
 * change under one mutex, so the sum is never too small.
 *
 * After a server start, the number of active jobs is not exact until the scheduler has counted the
 * tables. Until then, a claim counts the jobs in the leases, with a snapshot that it takes after it
 * has reserved. So each other claim is in the snapshot, or still reserved, or both.
 *
 * Rate: this is the generic cell rate algorithm. Each start moves the time rate_at by the interval
 * between two starts. A start is allowed while rate_at is not further ahead of the clock than the
 * burst. As rate_at is only in shared memory, the scheduler saves it in jobq.queue_rate
 * (maintenance/save_rates.c), and the first claim after a start of the server reads it there.
 *
 * Queues with the same limit_name share both limits. Jobs that run or start in any of them count
 * for all, and each queue compares the sum with its own limits.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "storage/lmgr.h"

#include "base/clock.h"
#include "base/guc.h"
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
	TimestampTz rate_at;
	int64 rate_reach;
} LimitUse;

static void
add_use(LimitUse *use, QueueSlot *slot)
{
	SpinLockAcquire(&slot->mutex);
	use->exact &= slot->exact;
	use->active += slot->counts[COUNT_ACTIVE];
	use->reserved += slot->reserved;
	use->rate_at = Max(use->rate_at, slot->rate_at);
	use->rate_reach = Max(use->rate_reach, slot->rate_reach);
	SpinLockRelease(&slot->mutex);
}

/* Adds up the slots of all queues that share the limit. The caller holds limit_lock. */
static LimitUse
read_use(QueueInfo *queue)
{
	LimitUse use = {.exact = true};

	if (queue->limit_group == 0)
		add_use(&use, queue->slot);
	else
		for (int i = 0; i < jobq_max_queues; i++)
			if (jobq_queues[i].db_oid == MyDatabaseId &&
				jobq_queues[i].limit_group == queue->limit_group)
				add_use(&use, &jobq_queues[i]);
	return use;
}

/* Counts the active jobs of all queues that share the limit, in the tables. */
static int64
count_active(QueueInfo *queue)
{
	static SpiStatement statement = {
		.sql = "SELECT count(*) FROM jobq.lease l CROSS JOIN unnest(l.job_ids) i"
			   " JOIN jobq.job j ON j.id = i"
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

/*
 * Reads the starts before the last start of the server, if no session has done this. Those of all
 * queues that share the limit count. Needs a transaction.
 */
static void
know_rate(QueueInfo *queue)
{
	static SpiStatement statement = {
		.sql = "SELECT max(r.used_until) FROM jobq.queue_rate r"
			   " WHERE r.queue_id = $1 OR r.queue_id IN"
			   " (SELECT q.id FROM jobq.queue q JOIN jobq.queue me ON me.limit_name = q.limit_name"
			   " WHERE me.id = $1)",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	QueueSlot *slot = queue->slot;
	Datum value = Int32GetDatum(queue->id);
	TimestampTz saved;
	SpiScope scope;
	bool isnull;

	if (slot->rate_known || queue->rate_limit == 0)
		return;
	spi_begin(&scope);
	(void) spi_run(&statement, &value, NULL);
	saved = DatumGetTimestampTz(spi_value(0, 1, &isnull));
	spi_end(&scope);
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	if (!slot->rate_known)
		slot->rate_at = isnull ? 0 : saved;
	/* On a standby, jobs start only after its promotion. Until then, the row can change. */
	slot->rate_known = !RecoveryInProgress();
	LWLockRelease(&jobq_shared->limit_lock);
}

/*
 * Returns how many jobs may start now. Returns -1 if rate_at is further ahead than starts can move
 * it, as after the clock was set back. The caller then counts from the current time again.
 */
static int64
rate_capacity(const QueueInfo *queue, const LimitUse *use, TimestampTz now)
{
	int64 burst = saturating_mul(queue->rate_gap, queue->rate_burst);
	int64 ahead = Max(use->rate_at - now, 0);

	/* A clock that was set back must not stop the queue for long. */
	if (ahead > use->rate_reach)
		return -1;
	return Max(burst - ahead, 0) / queue->rate_gap;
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
 * Returns how many jobs the limits of the queue allow a claim to take now, at most the number
 * wanted. They stay reserved until the transaction ends. After the claim, the caller passes the
 * number of jobs that it has taken to limit_return().
 */
int
limit_reserve(QueueInfo *queue, int wanted)
{
	QueueSlot *slot = queue->slot;
	TimestampTz now = clock_now();
	int64 allowed = wanted;
	LimitUse use;
	int64 mine;
	int64 own;

	if (slot == NULL)
		return reserve_without_slot(queue, wanted);
	know_rate(queue);
	own = xact_active(queue, &mine);
	/* Makes the note now, because this can fail, and after the reservation nothing may fail. */
	xact_reserved(queue, 0);

	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	use = read_use(queue);
	if (queue->concurrency > 0)
	{
		/*
		 * For its own share, this transaction does not count what it has reserved, but the jobs
		 * that it has taken minus those that it has ended.
		 */
		int64 used = use.reserved - mine + own + (use.exact ? use.active : 0);

		allowed = Min(allowed, queue->concurrency - used);
	}
	if (queue->rate_limit > 0)
	{
		int64 capacity = rate_capacity(queue, &use, now);

		if (capacity < 0)
		{
			use.rate_at = now;
			capacity = queue->rate_burst;
		}
		allowed = Min(allowed, capacity);
		if (allowed > 0)
			slot->rate_at = Max(use.rate_at, now) + allowed * queue->rate_gap;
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
 * Has the scheduler save that jobs have started. It does this before the commit, because the
 * starts count even if the transaction is rolled back. While no scheduler runs, as in the first
 * moments after a start of the server, the transaction saves them itself.
 */
static void
save_starts(QueueInfo *queue)
{
	static SpiStatement insert = {.sql = "INSERT INTO jobq.queue_rate VALUES ($1, $2)",
								  .result = SPI_OK_INSERT,
								  .nargs = 2,
								  .argtypes = {INT4OID, TIMESTAMPTZOID}};
	QueueSlot *slot = queue->slot;
	DbSlot *db = installation_db();
	TimestampTz now = clock_now();
	TimestampTz save_after;
	TimestampTz at;
	bool saved;

	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	at = slot->rate_at;
	saved = at <= slot->rate_saved;
	save_after = slot->save_after;
	LWLockRelease(&jobq_shared->limit_lock);
	if (saved || at - now <= RATE_SAVE_GAP)
		return;
	if (db->scheduler_latch == NULL)
	{
		Datum values[] = {Int32GetDatum(queue->id), TimestampTzGetDatum(at)};

		(void) spi_run_alone(&insert, values, NULL);
	}
	shmem_tell_scheduler(db, TASK_SAVE_RATES, Min(Max(save_after, now), now + RATE_SAVE_GAP));
}

/*
 * Ends a claim: returns to the limits what it has reserved but not taken. Every claim for which
 * limit_reserve() has allowed jobs calls this.
 */
void
limit_return(QueueInfo *queue, int reserved, int taken)
{
	QueueSlot *slot = queue->slot;
	int left = reserved - taken;

	if (slot == NULL)
		return;
	if (left > 0)
	{
		LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
		change_reserved(queue, -left);
		if (queue->rate_limit > 0)
			slot->rate_at -= left * queue->rate_gap;
		LWLockRelease(&jobq_shared->limit_lock);
		xact_reserved(queue, -left);
	}
	if (queue->rate_limit > 0 && taken > 0)
		save_starts(queue);
}

/*
 * Returns true if the limits would probably allow a job now. Reserves nothing. Needs a transaction.
 */
bool
limit_is_free(QueueInfo *queue)
{
	LimitUse use;

	if (!limit_applies(queue) || queue->slot == NULL)
		return true;
	know_rate(queue);
	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	use = read_use(queue);
	LWLockRelease(&jobq_shared->limit_lock);
	if (queue->concurrency > 0 && use.exact && use.active + use.reserved >= queue->concurrency)
		return false;
	return queue->rate_limit == 0 || rate_capacity(queue, &use, clock_now()) != 0;
}

/*
 * Returns when the rate limit allows the next start, or DT_NOBEGIN if it allows one now. Needs no
 * transaction, but one of the functions above must have been called for the queue.
 */
TimestampTz
limit_free_at(QueueInfo *queue)
{
	LimitUse use;
	TimestampTz now = clock_now();

	if (queue->rate_limit == 0 || queue->slot == NULL)
		return DT_NOBEGIN;
	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	use = read_use(queue);
	LWLockRelease(&jobq_shared->limit_lock);
	if (rate_capacity(queue, &use, now) != 0)
		return DT_NOBEGIN;
	return use.rate_at - saturating_mul(queue->rate_gap, queue->rate_burst - 1);
}

/* Forgets all starts of a queue, so that its rate limit allows a whole burst. For tests. */
void
limit_forget_starts(QueueInfo *queue)
{
	if (queue->slot == NULL)
		return;
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	queue->slot->rate_at = 0;
	queue->slot->rate_known = true;
	LWLockRelease(&jobq_shared->limit_lock);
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
	LimitUse use;

	if (TIMESTAMP_IS_NOBEGIN(free))
		return free;
	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	use = read_use(queue);
	LWLockRelease(&jobq_shared->limit_lock);
	/* A claim that has found no job has given its share back meanwhile. */
	return use.reserved == 0 && limit_free_at(queue) == free ? free : DT_NOBEGIN;
}
