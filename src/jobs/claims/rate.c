/*-------------------------------------------------------------------------
 *
 * rate.c
 *		Rate limits, which cap the total cost of the jobs that a queue starts per interval.
 *
 * This is the generic cell rate algorithm. Starting a job advances a timestamp, the watermark
 * (RateUsage.current), by the job's cost times usecs_per_unit. The "debt" is how far the watermark
 * is ahead of the current time, converted to cost units. A job may start while the debt is less
 * than the burst size. The job is charged in full even if that overdraws the limit, so cheap jobs
 * cannot starve an expensive one. rate_clamp_cost() caps the overdraft, and resume_queue() clears
 * it.
 *
 * We don't know a job's cost until we have claimed it, so concurrent claims could each overdraw the
 * limit by one job. To prevent that, they are serialized by a lock, which is held during the scan
 * but not until commit.
 *
 * Queues with the same limit_name also share a rate limit. A job must fit within both its queue's
 * limit and the shared one, and counts against both. Each slot has a copy of the shared watermark.
 *
 * To enforce the limit across restarts, we store an upper bound on the watermark in
 * jobq_internal.queue_rate. If a claim moves the watermark past that bound, it inserts a new row
 * and commits synchronously. The new bound includes a margin, so most claims write nothing. The
 * scheduler deletes obsolete rows, and removes the margin at shutdown (maintenance/save_rates.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <math.h>

#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "storage/lmgr.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/debug.h"
#include "base/guc.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "jobs/claims/rate.h"
#include "shmem/executor_slots.h"
#include "transaction/wake.h"
#include "transaction/xact.h"

/* objsubids for rate limit locks; must differ from those in limit.c, queues.c and queue_drop.h */
#define OWN_RATE_LOCK_SUBID 16
#define SHARED_RATE_LOCK_SUBID 17

/*
 * When saving a rate limit's usage to disk, we overstate it by a margin, so that most claims
 * needn't save it again. The margin is a fixed time or a fraction of the burst size, whichever is
 * larger.
 */
#define SAVE_MARGIN_USECS USECS_PER_SEC
#define SAVE_MARGIN_BURST_FRACTION (1.0 / 16)

/* After this many late claims in a row, we conclude that workers are slower than the limit. */
#define MIN_LATE_CLAIMS 3

/* A change to a queue's rate limit usage, deferred until commit */
typedef struct DeferredRateChange
{
	SubTransactionId subid;
	DbSlot *db;
	QueueInfo *queue;
	int64 old_cost;       /* cost originally charged */
	int64 new_cost;       /* cost to charge instead */
	bool already_charged; /* a test transaction applied the charge immediately */
	bool clears_debt;
	/* The usage we wrote to jobq_internal.queue_rate. used_until is 0 if we wrote no row. */
	RateWatermark saved_watermarks[NUM_RATES];
} DeferredRateChange;

DeferredList rate_changes = {NULL, sizeof(DeferredRateChange), 0, 0};

/* Like queue_next_limit_member(), but iterates over the slots that track the given rate limit. */
static QueueSlot *
next_slot_sharing_rate(const QueueInfo *queue, RateKind kind, int *position)
{
	if (queue->rates[kind].usecs_per_unit == 0)
		return NULL;
	if (kind == RATE_PER_QUEUE)
		return (*position)++ == 0 ? queue->slot : NULL;
	return queue_next_limit_member(queue, position);
}

/*
 * Compute the time at which a rate limit will be back at full capacity. "debt" is the capacity
 * currently used up, in cost units.
 *
 * The result's "reach" field is a sanity limit: if time_to_debt() later computes a larger debt, it
 * discards the value. We set it to twice the actual debt, to tolerate small changes to the clock or
 * the rate.
 */
static RateWatermark
debt_to_time(const RateLimit *rate, double debt, TimestampTz now)
{
	return (RateWatermark) {.used_until = timestamp_add(now, rate_cost_to_usecs(rate, debt)),
							.reach = 2 * rate_clamp_cost(rate, debt)};
}

/*
 * Inverse of debt_to_time(): return how much capacity is still used up at "now", in cost units. If
 * that exceeds the sanity limit in time->reach, the clock must have been set back or the rate
 * raised, so we return zero.
 */
static double
time_to_debt(const RateLimit *rate, const RateWatermark *time, TimestampTz now)
{
	double debt = (time->used_until > now ? time->used_until - now : 0) / rate->usecs_per_unit;

	return debt <= Max(time->reach, rate->burst + 1.0) ? debt : 0;
}

/*
 * Return a rate limit's debt, which is the capacity that has been used and not yet replenished. The
 * caller must hold limit_lock.
 *
 * If with_cool_down is true, capacity does not refill during a cool-down, since a burst of jobs
 * afterward would likely trigger another cool-down.
 */
static double
read_debt(const QueueInfo *queue, RateKind kind, TimestampTz now, bool with_cool_down)
{
	const RateLimit *rate = &queue->rates[kind];
	double debt = 0;
	QueueSlot *slot;

	Assert(LWLockHeldByMe(&jobq_shared->limit_lock));

	for (int i = 0; (slot = next_slot_sharing_rate(queue, kind, &i)) != NULL;)
		debt = fmax(debt, time_to_debt(rate, &slot->rates[kind].current, now));
	if (with_cool_down && rate->usecs_per_unit > 0 && queue->cool_down_until != 0)
		debt = fmax(debt, rate->burst - 1 + (queue->cool_down_until - now) / rate->usecs_per_unit);
	return debt;
}

/* Set a rate limit's debt (used capacity). The caller must hold limit_lock exclusively. */
static void
write_debt(const QueueInfo *queue, RateKind kind, double debt, TimestampTz now)
{
	QueueSlot *slot;

	Assert(LWLockHeldByMeInMode(&jobq_shared->limit_lock, LW_EXCLUSIVE));

	for (int i = 0; (slot = next_slot_sharing_rate(queue, kind, &i)) != NULL;)
		slot->rates[kind].current = debt_to_time(&queue->rates[kind], debt, now);
}

/* Return the highest usage recorded in the (used_until, reach) rows of the last SPI result. */
static double
max_saved_debt(const RateLimit *rate, uint64 nrows, TimestampTz now)
{
	double debt = 0;
	bool isnull;

	for (uint64 i = 0; i < nrows; i++)
	{
		RateWatermark time = {.used_until = DatumGetTimestampTz(spi_value(i, 1, &isnull)),
							  .reach = DatumGetFloat8(spi_value(i, 2, &isnull))};

		debt = fmax(debt, time_to_debt(rate, &time, now));
	}
	return debt;
}

/* Return how much extra cost to include when saving usage, so that saves are infrequent. */
static double
get_save_margin(const RateLimit *rate)
{
	return fmax(SAVE_MARGIN_USECS / rate->usecs_per_unit,
				(rate->burst - 1) * SAVE_MARGIN_BURST_FRACTION);
}

static void
insert_rate_row(const QueueInfo *queue, RateKind kind, const RateWatermark *time)
{
	static SpiStatement insert = {.sql = "INSERT INTO jobq_internal.queue_rate"
										 " VALUES ($1, $2, $3, $4)",
								  .expected = SPI_OK_INSERT,
								  .nargs = 4,
								  .argtypes = {INT4OID, TIMESTAMPTZOID, BOOLOID, FLOAT8OID}};
	Datum values[] = {Int32GetDatum(queue->id), TimestampTzGetDatum(time->used_until),
					  BoolGetDatum(kind == RATE_SHARED), Float8GetDatum(time->reach)};

	(void) spi_run_standalone(&insert, values, NULL);
}

/*
 * Has this rate limit's usage already been loaded into some queue's slot? If so, that value takes
 * precedence over the saved rows, which may overstate it. The caller must hold limit_lock.
 */
static bool
rate_usage_is_loaded(const QueueInfo *queue, RateKind kind)
{
	QueueSlot *slot;

	Assert(LWLockHeldByMe(&jobq_shared->limit_lock));

	for (int i = 0; (slot = next_slot_sharing_rate(queue, kind, &i)) != NULL;)
		if (slot->rates_loaded)
			return true;
	return false;
}

/* Load the queue's saved rate limit usage into shared memory, once per server start. */
void
rate_load_state(QueueInfo *queue)
{
	static SpiStatement read = {
		.sql = "SELECT used_until, reach FROM jobq_internal.queue_rate"
			   " WHERE shared = $2 AND (queue_id = $1 OR shared AND queue_id IN"
			   " (SELECT q.id FROM jobq_internal.queue q JOIN jobq_internal.queue me"
			   " ON me.limit_name = q.limit_name WHERE me.id = $1))",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4OID, BOOLOID}};
	QueueSlot *slot = queue->slot;
	RateWatermark saved[NUM_RATES] = {0};
	TimestampTz now;
	SpiScope scope;

	if (!rate_limit_enabled(queue) || slot->rates_loaded)
		return;
	now = clock_now();
	spi_begin(&scope);
	for (RateKind r = 0; r < NUM_RATES; r++)
	{
		const RateLimit *rate = &queue->rates[r];
		Datum values[] = {Int32GetDatum(queue->id), BoolGetDatum(r == RATE_SHARED)};

		if (rate->usecs_per_unit > 0)
			saved[r] =
				debt_to_time(rate, max_saved_debt(rate, spi_run(&read, values, NULL), now), now);
	}
	spi_end(&scope);
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	for (RateKind r = 0; r < NUM_RATES; r++)
		if (!rate_usage_is_loaded(queue, r))
			slot->rates[r].current = saved[r];
	/* On a standby, the saved rows can keep changing until promotion, so reload every time. */
	slot->rates_loaded = !RecoveryInProgress();
	LWLockRelease(&jobq_shared->limit_lock);
}

/*
 * Return the capacity currently available under the queue's rate limits, in cost units. If there is
 * none, set *next_start to the time when the next job may start.
 */
static int64
available_capacity(const QueueInfo *queue, TimestampTz *next_start)
{
	double capacity = PG_INT32_MAX;
	TimestampTz now;

	*next_start = DT_NOBEGIN;
	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	/* Read the clock under the lock, so that "now" can't be earlier than the last charge. */
	now = clock_now();
	for (RateKind r = 0; r < NUM_RATES; r++)
	{
		const RateLimit *rate = &queue->rates[r];
		double remaining = rate->burst - read_debt(queue, r, now, true);

		if (rate->usecs_per_unit == 0)
			continue;
		capacity = Min(capacity, remaining);
		if (remaining < 1)
			*next_start =
				Max(*next_start, timestamp_add(now, rate_cost_to_usecs(rate, 1 - remaining)));
	}
	LWLockRelease(&jobq_shared->limit_lock);
	/* If there is capacity earlier than we expected, the limit was raised, so forget the wait. */
	if (capacity < 1 || queue->slot->rate_limited_until > now)
	{
		SpinLockAcquire(&queue->slot->mutex);
		queue->slot->rate_limited_until = *next_start;
		SpinLockRelease(&queue->slot->mutex);
	}
	return capacity < 1 ? 0 : (int64) capacity;
}

/*
 * Return true if the rate limit stopped throttling the queue less than grace_usecs ago. Workers
 * take a little while to retry, so any jobs that are still waiting should be attributed to it.
 */
bool
rate_was_recently_throttled(QueueInfo *queue, int64 grace_usecs)
{
	TimestampTz throttled_until;
	TimestampTz now = clock_now();

	if (!rate_limit_enabled(queue))
		return false;
	SpinLockAcquire(&queue->slot->mutex);
	throttled_until = queue->slot->rate_limited_until;
	SpinLockRelease(&queue->slot->mutex);
	return throttled_until <= now && now - grace_usecs < throttled_until;
}

/*
 * Record whether a claim is late, meaning that the rate limits' capacity has gone unused for the
 * interval between two jobs, or for a second. This only affects diagnoses, so we take no locks.
 */
static void
count_late_claim(const QueueInfo *queue)
{
	QueueSlot *slot = queue->slot;
	TimestampTz now = clock_now();
	bool is_late = true;

	for (RateKind r = 0; r < NUM_RATES; r++)
	{
		double slack = fmax(queue->rates[r].usecs_per_unit, RATE_RECENT_THROTTLE_USECS);

		if (queue->rates[r].usecs_per_unit > 0)
			is_late &= now - slot->rates[r].current.used_until > fmin(slack, USECS_PER_SEC);
	}
	slot->num_late_claims = is_late ? Min(slot->num_late_claims + 1, MIN_LATE_CLAIMS) : 0;
}

/*
 * Are the queue's workers slower than its rate limits? Each job that starts can still use up the
 * capacity for a moment, but no worker is waiting for it.
 */
bool
rate_outpaces_workers(const QueueInfo *queue)
{
	return rate_limit_enabled(queue) && queue->slot->num_late_claims >= MIN_LATE_CLAIMS;
}

/*
 * Return the earliest time at which the rate limits let a job start, or DT_NOBEGIN if one can start
 * now. This works outside a transaction, provided that rate_load_state() has been called for the
 * queue.
 */
TimestampTz
rate_next_start_time(QueueInfo *queue)
{
	TimestampTz next_start = DT_NOBEGIN;

	if (rate_limit_enabled(queue))
		(void) available_capacity(queue, &next_start);
	return next_start;
}

static void
set_rate_lock_tag(LOCKTAG *tag, const QueueInfo *queue)
{
	bool shared = queue->limit_name_hash != 0;

	SET_LOCKTAG_OBJECT(*tag, MyDatabaseId, installation_table_oid(TABLE_QUEUE),
					   shared ? (Oid) queue->limit_name_hash : (Oid) queue->id,
					   shared ? SHARED_RATE_LOCK_SUBID : OWN_RATE_LOCK_SUBID);
}

/* Lock held by the current claim. We save the tag because queue settings can change mid-claim. */
static LOCKTAG held_rate_lock;

/*
 * Begin a claim in a rate-limited queue. If another claim is using the same limits, wait for it.
 * Returns the available capacity, in cost units. The caller must stop claiming jobs once their
 * total cost reaches that value.
 *
 * If the result is nonzero, the caller must either call rate_end_claim() in the same subtransaction
 * or roll that subtransaction back.
 */
int64
rate_begin_claim(QueueInfo *queue)
{
	TimestampTz next_start;
	int64 capacity;

	rate_load_state(queue);
	count_late_claim(queue);
	if (available_capacity(queue, &next_start) == 0)
		return 0;
	set_rate_lock_tag(&held_rate_lock, queue);
	(void) LockAcquire(&held_rate_lock, ExclusiveLock, false, false);
	capacity = available_capacity(queue, &next_start);
	DEBUG_POINT("rate-looked-at");
	if (capacity == 0)
		(void) LockRelease(&held_rate_lock, ExclusiveLock, false);
	return capacity;
}

static DeferredRateChange *
add_rate_change(QueueInfo *queue)
{
	DbSlot *db = installation_db_slot();
	DeferredRateChange *change = deferred_list_append(&rate_changes);

	Assert(xact_uses_jobq);

	change->subid = GetCurrentSubTransactionId();
	change->db = db;
	change->queue = queue;
	return change;
}

/*
 * Ensure that the usage saved in jobq_internal.queue_rate is at least the queue's current usage
 * plus extra_cost. Returns true if we inserted a row. Other transactions won't rely on the new row
 * until we commit.
 */
static bool
persist_debt(QueueInfo *queue, int64 extra_cost)
{
	bool inserted = false;

	for (RateKind r = 0; r < NUM_RATES; r++)
	{
		const RateLimit *rate = &queue->rates[r];
		RateUsage *usage = &queue->slot->rates[r];
		TimestampTz now;
		RateWatermark time;
		double debt;
		bool covered;

		if (rate->usecs_per_unit == 0)
			continue;
		LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
		now = clock_now();
		debt = read_debt(queue, r, now, false) + extra_cost;
		covered = debt <= time_to_debt(rate, &usage->persisted, now);
		usage->has_new_rows |= !covered;
		LWLockRelease(&jobq_shared->limit_lock);
		if (covered)
			continue;
		time = debt_to_time(rate, debt + get_save_margin(rate), now);
		/* The charge stands even if we roll back, so ask the scheduler to save it too. */
		shmem_request_task(installation_db_slot(), TASK_SAVE_RATES, now + SAVE_MARGIN_USECS);
		insert_rate_row(queue, r, &time);
		add_rate_change(queue)->saved_watermarks[r] = time;
		inserted = true;
	}
	return inserted;
}

/*
 * Charge "cost" to the queue's rate limits and refund old_cost. Usage never goes negative, so a
 * refund can't raise capacity above the burst size. old_cost is clamped as it was when charged, so
 * we refund only what was paid. Cannot fail.
 */
static void
charge_cost(const QueueInfo *queue, int64 old_cost, int64 cost)
{
	TimestampTz now;

	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	now = clock_now();
	for (RateKind r = 0; r < NUM_RATES; r++)
	{
		/* Don't store an active cool-down as usage, because resume_queue() may cancel it. */
		double debt = read_debt(queue, r, now, queue->cool_down_until <= now);

		debt +=
			rate_clamp_cost(&queue->rates[r], cost) - rate_clamp_cost(&queue->rates[r], old_cost);
		write_debt(queue, r, fmax(debt, 0), now);
	}
	LWLockRelease(&jobq_shared->limit_lock);
}

/*
 * Remember a rate limit charge, so that it is applied at commit. A test transaction applies its
 * charges immediately, and uses this record to undo them at abort.
 */
static void
record_charge(QueueInfo *queue, int64 old_cost, int64 cost)
{
	DeferredRateChange *change = add_rate_change(queue);

	change->old_cost = old_cost;
	change->new_cost = cost;
	change->already_charged = xact_is_test;
}

/*
 * End a claim, and charge the cost of the claimed jobs. The charge survives a rollback, except in a
 * test transaction. Returns true if the transaction must commit synchronously.
 */
bool
rate_end_claim(QueueInfo *queue, int64 cost)
{
	bool must_charge = cost > 0 && rate_limit_enabled(queue);

	if (must_charge && xact_is_test)
		record_charge(queue, 0, cost);
	if (must_charge)
		charge_cost(queue, 0, cost);
	(void) LockRelease(&held_rate_lock, ExclusiveLock, false);
	return must_charge && persist_debt(queue, 0);
}

/*
 * Arrange to charge or refund, at commit, the difference between a job's original and actual cost.
 * The transaction must commit synchronously.
 */
void
rate_adjust_cost(QueueInfo *queue, int64 old_cost, int64 cost)
{
	if (cost == old_cost || !rate_limit_enabled(queue))
		return;
	rate_load_state(queue);
	record_charge(queue, old_cost, cost);
	if (xact_is_test)
		charge_cost(queue, old_cost, cost);
	else if (cost > old_cost)
		(void) persist_debt(queue, cost - old_cost);
}

/*
 * Does the rate limit's usage exceed its burst size? That can happen only with job costs above 1.
 * The caller must hold limit_lock.
 */
static bool
rate_is_overdrawn(const QueueInfo *queue, RateKind kind)
{
	const RateLimit *rate = &queue->rates[kind];
	/*
	 * Usage loaded from the saved rows may be overstated by get_save_margin(). Allow for that until
	 * the usage has been saved again.
	 */
	double margin = rate->usecs_per_unit > 0 ? get_save_margin(rate) : 0;
	QueueSlot *slot;

	Assert(LWLockHeldByMe(&jobq_shared->limit_lock));

	for (int i = 0; (slot = next_slot_sharing_rate(queue, kind, &i)) != NULL;)
		if (slot->rates[kind].persisted.used_until != 0)
			margin = 0;
	return read_debt(queue, kind, clock_now(), false) > rate->burst + margin;
}

/*
 * If a rate limit's usage exceeds its burst size, reduce the usage just enough to let one job
 * start. Do this for both the per-queue and the shared limit, and then ask the scheduler to save
 * the change. Cannot fail.
 */
static void
clear_debt(DbSlot *db, const QueueInfo *queue)
{
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	for (RateKind r = 0; r < NUM_RATES; r++)
	{
		QueueSlot *slot;

		if (!rate_is_overdrawn(queue, r))
			continue;
		write_debt(queue, r, queue->rates[r].burst - 1, clock_now());
		for (int i = 0; (slot = next_slot_sharing_rate(queue, r, &i)) != NULL;)
			slot->rates[r].has_new_rows = slot->rates[r].debt_cleared = true;
	}
	LWLockRelease(&jobq_shared->limit_lock);
	shmem_request_task(db, TASK_SAVE_RATES, clock_now());
	wake_limit_waiters(db, queue->slot, PG_INT32_MAX);
}

/*
 * Expensive jobs can push a rate limit's usage above its burst size. If that has happened to the
 * queue's own or shared limit, arrange to clear the excess at commit. Usage within the burst size
 * is left alone; otherwise, pausing and resuming the queue would bypass the limit.
 */
void
rate_clear_debt(QueueInfo *queue)
{
	bool overdrawn;

	if (!rate_limit_enabled(queue))
		return;
	rate_load_state(queue);
	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	overdrawn = rate_is_overdrawn(queue, RATE_PER_QUEUE) || rate_is_overdrawn(queue, RATE_SHARED);
	LWLockRelease(&jobq_shared->limit_lock);
	if (overdrawn && xact_is_test)
		clear_debt(installation_db_slot(), queue);
	else if (overdrawn || rate_changes.nitems > 0) /* a deferred charge may overdraw the limit */
		add_rate_change(queue)->clears_debt = true;
}

/* Reject PREPARE (0A000) if we have deferred changes, since COMMIT PREPARED runs no callbacks. */
void
rate_check_prepare(void)
{
	if (rate_changes.nitems > 0)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has adjusted rate limit usage"),
						errhint("Call jobq.set_cost() or jobq.resume_queue() in a separate "
								"transaction.")));
}

/*
 * Check that a deferred change still applies: the queue must still have a rate limit, and must
 * still own its shared memory slot.
 */
static bool
rate_change_is_valid(const DeferredRateChange *change)
{
	const QueueInfo *queue = change->queue;

	return rate_limit_enabled(queue) && queue->slot->queue_id == queue->id &&
		   queue->slot->db_oid == MyDatabaseId;
}

/*
 * Refund a test transaction's charges on abort, so that they don't affect the next test. subid is
 * the aborted subtransaction, or InvalidSubTransactionId for the whole transaction. Cannot fail.
 */
void
rate_at_abort(SubTransactionId subid)
{
	for (int i = rate_changes.nitems - 1; i >= 0; i--)
	{
		const DeferredRateChange *change = &((DeferredRateChange *) rate_changes.items)[i];

		if (change->subid >= subid && change->already_charged && rate_change_is_valid(change))
			charge_cost(change->queue, change->new_cost, change->old_cost);
	}
}

/*
 * Make waiting workers recompute their wake-up times, in all queues that share the limit. After a
 * cost refund, jobs can start sooner than the workers expected.
 */
static void
reset_waiter_timers(DbSlot *db, const QueueInfo *queue)
{
	QueueSlot *slot;

	for (int i = 0; (slot = queue_next_limit_member(queue, &i)) != NULL;)
	{
		queue_waiters_reset_timers(&slot->waiters);
		wait_timer_vacate(&db->executor_timer);
		executor_slot_wake(db, slot, 1);
	}
}

static void
apply_rate_change(const DeferredRateChange *change)
{
	QueueInfo *queue = change->queue;
	QueueSlot *slot = queue->slot;
	bool was_throttled;

	if (change->already_charged || !rate_change_is_valid(change))
		return;
	if (change->clears_debt)
	{
		clear_debt(change->db, queue);
		return;
	}
	if (change->new_cost == change->old_cost)
	{
		LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
		for (RateKind r = 0; r < NUM_RATES; r++)
			if (change->saved_watermarks[r].used_until != 0)
				slot->rates[r].persisted = change->saved_watermarks[r];
		LWLockRelease(&jobq_shared->limit_lock);
		return;
	}
	was_throttled = !TIMESTAMP_IS_NOBEGIN(rate_next_start_time(queue));
	charge_cost(queue, change->old_cost, change->new_cost);
	if (change->new_cost < change->old_cost && was_throttled)
		reset_waiter_timers(change->db, queue);
}

/* Apply the deferred changes to shared memory after commit. Cannot fail. */
void
rate_at_commit(void)
{
	for (int i = 0; i < rate_changes.nitems; i++)
		apply_rate_change(&((DeferredRateChange *) rate_changes.items)[i]);
}

/*
 * Merge a rate limit's saved rows into one. If "exact" is true or clear_debt() has reduced the
 * usage, save exactly the current usage, without the usual margin.
 */
void
rate_compact_rows(QueueInfo *queue, RateKind kind, bool exact)
{
	/* Also clean up orphaned rows, which a claim can insert while its queue is being dropped. */
	static SpiStatement delete = {
		.sql = "WITH dropped AS (DELETE FROM jobq_internal.queue_rate r"
			   " WHERE NOT EXISTS (SELECT FROM jobq_internal.queue q WHERE q.id = r.queue_id))"
			   " DELETE FROM jobq_internal.queue_rate WHERE queue_id = $1 AND shared = $2"
			   " RETURNING used_until, reach",
		.expected = SPI_OK_DELETE_RETURNING,
		.nargs = 2,
		.argtypes = {INT4OID, BOOLOID}};
	const RateLimit *rate = &queue->rates[kind];
	RateUsage *usage = &queue->slot->rates[kind];
	Datum values[] = {Int32GetDatum(queue->id), BoolGetDatum(kind == RATE_SHARED)};
	TimestampTz now = clock_now();
	SpiScope scope;
	RateWatermark time;
	double debt;

	spi_begin(&scope);
	debt = max_saved_debt(rate, spi_run(&delete, values, NULL), now);
	spi_end(&scope);
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	now = clock_now();
	exact |= usage->debt_cleared;
	usage->debt_cleared = false;
	time = debt_to_time(rate, fmax(exact ? 0 : debt, read_debt(queue, kind, now, false)), now);
	if (exact)
		usage->persisted = (RateWatermark) {0};
	LWLockRelease(&jobq_shared->limit_lock);
	if (time.used_until > now)
		insert_rate_row(queue, kind, &time);
}

/* Reset the queue's rate limit usage, making a full burst available. For testing. */
void
rate_reset_usage(QueueInfo *queue)
{
	if (queue->slot == NULL)
		return;
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	for (RateKind r = 0; r < NUM_RATES; r++)
		queue->slot->rates[r].current = (RateWatermark) {0};
	queue->slot->rates_loaded = true;
	LWLockRelease(&jobq_shared->limit_lock);
}
