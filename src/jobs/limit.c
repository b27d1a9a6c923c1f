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
 * Rate: this is the generic cell rate algorithm. Each start moves the time RateUse.at by the
 * interval between two starts. A start is allowed while this time is not further ahead of the clock
 * than the burst. As it is only in shared memory, the scheduler saves it in jobq.queue_rate
 * (maintenance/save_rates.c), and the first claim after a start of the server reads it there.
 *
 * Queues with the same limit_name share both limits. Jobs that run in any of them count for all,
 * and each queue compares the sum with its own concurrency. A job that starts needs room in the
 * rate of its queue and in the shared one, and uses both. Each slot has a copy of the shared time.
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
	TimestampTz rate_at[NUM_RATES];
	bool others_wait; /* a worker waits for a ready job of another one of these queues */
} LimitUse;

/*
 * Returns the next slot of the queues that share the limit, or NULL. *position begins at 0. The
 * caller holds limit_lock.
 */
static QueueSlot *
next_member(const QueueInfo *queue, int *position)
{
	if (queue->limit_group == 0)
		return (*position)++ == 0 ? queue->slot : NULL;
	while (*position < jobq_max_queues)
	{
		QueueSlot *slot = &jobq_queues[(*position)++];

		if (slot->db_oid == MyDatabaseId && slot->limit_group == queue->limit_group)
			return slot;
	}
	return NULL;
}

/*
 * Returns up to when a rate is used, or now if it is free. Ignores a time that is further ahead
 * than starts can move it, as after the clock was set back or the rate was raised.
 */
static TimestampTz
used_until(const Rate *rate, TimestampTz at, TimestampTz now)
{
	return at - now > saturating_mul(rate->gap, (int64) rate->burst + 1) ? now : Max(at, now);
}

/* Adds up the slots of all queues that share the limit. The caller holds limit_lock. */
static LimitUse
read_use(QueueInfo *queue, TimestampTz now)
{
	LimitUse use = {.exact = true};
	QueueSlot *slot;

	use.rate_at[RATE_OWN] =
		used_until(&queue->rates[RATE_OWN], queue->slot->rates[RATE_OWN].at, now);
	for (int i = 0; (slot = next_member(queue, &i)) != NULL;)
	{
		TimestampTz at = used_until(&queue->rates[RATE_SHARED], slot->rates[RATE_SHARED].at, now);
		bool waits = slot != queue->slot && queue_waits_count(&slot->waits) > 0;

		use.rate_at[RATE_SHARED] = Max(use.rate_at[RATE_SHARED], at);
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
	use = read_use(queue, clock_now());
	LWLockRelease(&jobq_shared->limit_lock);
	return use;
}

/*
 * Uses the rates of a queue for n starts, or gives them back if n is negative. The caller holds
 * limit_lock exclusively, and has read the use under it.
 */
static void
use_rates(QueueInfo *queue, const LimitUse *use, int64 n)
{
	QueueSlot *slot;

	queue->slot->rates[RATE_OWN].at = use->rate_at[RATE_OWN] + n * queue->rates[RATE_OWN].gap;
	for (int i = 0; queue->rates[RATE_SHARED].gap > 0 && (slot = next_member(queue, &i)) != NULL;)
		slot->rates[RATE_SHARED].at = use->rate_at[RATE_SHARED] + n * queue->rates[RATE_SHARED].gap;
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

/* Reads the starts before the last start of the server, if no session has done this. */
static void
know_rates(QueueInfo *queue)
{
	static SpiStatement statement = {
		.sql = "SELECT max(r.used_until) FILTER (WHERE NOT r.shared AND r.queue_id = $1),"
			   " max(r.used_until) FILTER (WHERE r.shared) FROM jobq.queue_rate r"
			   " WHERE r.queue_id = $1 OR r.queue_id IN"
			   " (SELECT q.id FROM jobq.queue q JOIN jobq.queue me ON me.limit_name = q.limit_name"
			   " WHERE me.id = $1)",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	QueueSlot *slot = queue->slot;
	Datum value = Int32GetDatum(queue->id);
	TimestampTz saved[NUM_RATES];
	SpiScope scope;
	bool isnull;

	if (slot->rates_known || !limit_has_rate(queue))
		return;
	spi_begin(&scope);
	(void) spi_run(&statement, &value, NULL);
	for (int r = 0; r < NUM_RATES; r++)
	{
		Datum time = spi_value(0, r + 1, &isnull);

		saved[r] = isnull ? 0 : DatumGetTimestampTz(time);
	}
	spi_end(&scope);
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	for (int r = 0; r < NUM_RATES && !slot->rates_known; r++)
		slot->rates[r].at = saved[r];
	/* On a standby, jobs start only after its promotion. Until then, the rows can change. */
	slot->rates_known = !RecoveryInProgress();
	LWLockRelease(&jobq_shared->limit_lock);
}

/* Returns for how many starts the rates have room now, at most max. */
static int64
rate_capacity(const QueueInfo *queue, const LimitUse *use, TimestampTz now, int64 max)
{
	for (int r = 0; r < NUM_RATES; r++)
	{
		const Rate *rate = &queue->rates[r];
		int64 room = saturating_mul(rate->gap, rate->burst) - (use->rate_at[r] - now);

		if (rate->gap > 0)
			max = Min(max, Max(room, 0) / rate->gap);
	}
	return max;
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
	TimestampTz now;
	int64 allowed = wanted;
	LimitUse use;
	int64 mine;
	int64 own;

	if (slot == NULL)
		return reserve_without_slot(queue, wanted);
	know_rates(queue);
	own = xact_active(queue, &mine);
	/* Makes the note now, because this can fail, and after the reservation nothing may fail. */
	xact_reserved(queue, 0);

	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	now = clock_now(); /* not before the start that has last moved the rates */
	use = read_use(queue, now);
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
	allowed = rate_capacity(queue, &use, now, allowed);
	if (allowed > 0)
	{
		use_rates(queue, &use, allowed);
		change_reserved(queue, (int) allowed);
	}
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
save_starts(QueueInfo *queue, RateKind kind)
{
	static SpiStatement insert = {.sql = "INSERT INTO jobq.queue_rate VALUES ($1, $2, $3)",
								  .result = SPI_OK_INSERT,
								  .nargs = 3,
								  .argtypes = {INT4OID, TIMESTAMPTZOID, BOOLOID}};
	DbSlot *db = installation_db();
	TimestampTz now = clock_now();
	RateUse rate;

	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	rate = queue->slot->rates[kind];
	LWLockRelease(&jobq_shared->limit_lock);
	if (rate.at <= rate.saved || rate.at - now <= RATE_SAVE_GAP)
		return;
	if (db->scheduler_latch == NULL)
	{
		Datum values[] = {Int32GetDatum(queue->id), TimestampTzGetDatum(rate.at),
						  BoolGetDatum(kind == RATE_SHARED)};

		(void) spi_run_alone(&insert, values, NULL);
	}
	shmem_tell_scheduler(db, TASK_SAVE_RATES, Min(Max(rate.save_after, now), now + RATE_SAVE_GAP));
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
		LimitUse use;

		LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
		change_reserved(queue, -left);
		use = read_use(queue, clock_now());
		use_rates(queue, &use, -left);
		LWLockRelease(&jobq_shared->limit_lock);
		xact_reserved(queue, -left);
	}
	for (RateKind r = 0; r < NUM_RATES && taken > 0; r++)
		if (queue->rates[r].gap > 0)
			save_starts(queue, r);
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
	know_rates(queue);
	use = look_at_use(queue);
	if (queue->concurrency > 0 && use.exact && use.active + use.reserved >= queue->concurrency)
		return false;
	return rate_capacity(queue, &use, clock_now(), 1) > 0;
}

/*
 * Returns when the rate limit allows the next start, or DT_NOBEGIN if it allows one now. Needs no
 * transaction, but one of the functions above must have been called for the queue.
 */
TimestampTz
limit_free_at(QueueInfo *queue)
{
	TimestampTz free = DT_NOBEGIN;
	LimitUse use;

	if (!limit_has_rate(queue) || queue->slot == NULL)
		return DT_NOBEGIN;
	use = look_at_use(queue);
	for (int r = 0; r < NUM_RATES; r++)
		if (queue->rates[r].gap > 0)
			free = Max(free, use.rate_at[r] -
								 saturating_mul(queue->rates[r].gap, queue->rates[r].burst - 1));
	return free > clock_now() ? free : DT_NOBEGIN;
}

/* Forgets all starts of a queue, so that its rate limit allows a whole burst. For tests. */
void
limit_forget_starts(QueueInfo *queue)
{
	if (queue->slot == NULL)
		return;
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	for (int r = 0; r < NUM_RATES; r++)
		queue->slot->rates[r].at = 0;
	queue->slot->rates_known = true;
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
	use = look_at_use(queue);
	/* A claim that has found no job has given its share back meanwhile. */
	return use.reserved == 0 && limit_free_at(queue) == free ? free : DT_NOBEGIN;
}
