/*-------------------------------------------------------------------------
 *
 * rate.c
 *		Rate limits: caps the total cost of the jobs that a queue starts per interval.
 *
 * This is the generic cell rate algorithm. Starting a job advances the timestamp RateUsage.at by the
 * job's cost times the rate's gap. A job may start while that timestamp is less than one burst
 * ahead of the clock. It is charged in full even if that creates a debt, so cheap jobs cannot
 * starve an expensive one. rate_clamp_cost() caps the debt, and resume_queue() clears it.
 *
 * A claim learns the cost of a job only when it has taken it. So the claims of a rate take turns:
 * each holds a lock while it looks for jobs, but not until its commit. Otherwise each of them could
 * overdraw the rate by a job.
 *
 * Queues with the same limit_name also share a rate limit. A job must fit within both its queue's
 * limit and the shared one, and counts against both. Each slot has a copy of the shared timestamp.
 *
 * Shared memory is lost when the server stops, so jobq_internal.queue_rate has a time that is never
 * earlier than the true one. A claim that passes this time inserts a later one, and its commit
 * waits for the disk. The new time has a margin, so that most claims write nothing. The scheduler
 * deletes the older rows, and removes the margin when the server stops (maintenance/save_rates.c).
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

/* The objsubids of the locks on rates. limit.c, queues.c and queue_drop.h use others. */
#define OWN_RATE_LOCK_SUBID 16
#define SHARED_RATE_LOCK_SUBID 17

/* The margin of a saved time: this many microseconds, or this part of the burst if that is more. */
#define SAVE_MARGIN_USECS USECS_PER_SEC
#define SAVE_MARGIN_BURST_FRACTION (1.0 / 16)

/* What a commit changes in the rates of a queue. */
typedef struct DeferredRateChange
{
	SubTransactionId subid;
	DbSlot *db;
	QueueInfo *queue;
	int64 old_cost;       /* what jobs had paid before */
	int64 new_cost;       /* what they pay instead */
	bool already_charged; /* the transaction of a test has paid the difference already */
	bool clears_debt;
	RateWatermark
		saved_times[NUM_RATES]; /* the rows that the transaction has inserted; until 0: none */
} DeferredRateChange;

DeferredList rate_changes = {NULL, sizeof(DeferredRateChange), 0, 0};

/* Like queue_next_limit_member(), for the slots that have a copy of one rate of a queue. */
static QueueSlot *
next_slot_sharing_rate(const QueueInfo *queue, RateKind kind, int *position)
{
	if (queue->rates[kind].usecs_per_unit == 0)
		return NULL;
	if (kind == RATE_PER_QUEUE)
		return (*position)++ == 0 ? queue->slot : NULL;
	return queue_next_limit_member(queue, position);
}

/* Returns the time up to which a debt uses a rate. Its reach has room for small changes. */
static RateWatermark
debt_to_time(const RateLimit *rate, double debt, TimestampTz now)
{
	return (RateWatermark){.used_until = timestamp_add(now, rate_cost_to_usecs(rate, debt)),
						   .reach = 2 * rate_clamp_cost(rate, debt)};
}

/*
 * Returns the cost that the rate has not yet made up for. Ignores a time beyond its reach, as after
 * the clock was set back or the rate was raised.
 */
static double
time_to_debt(const RateLimit *rate, const RateWatermark *time, TimestampTz now)
{
	double debt = (time->used_until > now ? time->used_until - now : 0) / rate->usecs_per_unit;

	return debt <= Max(time->reach, rate->burst + 1.0) ? debt : 0;
}

/*
 * Returns the debt of one rate of a queue. The rate does not fill during a cool-down, because a
 * burst at its end would ask for the next one. The caller holds limit_lock.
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

/* Sets the debt of one rate of a queue. The caller holds limit_lock exclusively. */
static void
write_debt(const QueueInfo *queue, RateKind kind, double debt, TimestampTz now)
{
	QueueSlot *slot;

	Assert(LWLockHeldByMeInMode(&jobq_shared->limit_lock, LW_EXCLUSIVE));

	for (int i = 0; (slot = next_slot_sharing_rate(queue, kind, &i)) != NULL;)
		slot->rates[kind].current = debt_to_time(&queue->rates[kind], debt, now);
}

/* Returns the highest debt in the rows (used_until, reach) that the last statement has returned. */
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

/* Returns the cost by which a saved time can be ahead of the true one. */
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
 * Returns true if a slot has the true time of a rate. Its rows may have a margin then. The caller
 * holds limit_lock.
 */
static bool
is_loaded(const QueueInfo *queue, RateKind kind)
{
	QueueSlot *slot;

	Assert(LWLockHeldByMe(&jobq_shared->limit_lock));

	for (int i = 0; (slot = next_slot_sharing_rate(queue, kind, &i)) != NULL;)
		if (slot->rates_loaded)
			return true;
	return false;
}

/* Reads the starts before the last start of the server, if no session has done this. */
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
		if (!is_loaded(queue, r))
			slot->rates[r].current = saved[r];
	/* On a standby, jobs start only after its promotion. Until then, the rows can change. */
	slot->rates_loaded = !RecoveryInProgress();
	LWLockRelease(&jobq_shared->limit_lock);
}

/*
 * Returns the cost for which the rates have room now. If they have none, sets *free to the time
 * when they will.
 */
static int64
available_capacity(const QueueInfo *queue, TimestampTz *next_start)
{
	double capacity = PG_INT32_MAX;
	TimestampTz now;

	*next_start = DT_NOBEGIN;
	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	now = clock_now(); /* not before the start that has last moved the rates */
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
	if (capacity >= 1)
		return (int64) capacity;
	SpinLockAcquire(&queue->slot->mutex);
	queue->slot->rate_limited_until = *next_start;
	SpinLockRelease(&queue->slot->mutex);
	return 0;
}

/*
 * Returns true if the rates have held jobs back until a moment ago. They are still the reason why
 * jobs wait then, because a worker needs that moment to ask again.
 */
bool
rate_was_recently_throttled(QueueInfo *queue)
{
	TimestampTz throttled_until;
	TimestampTz now = clock_now();

	if (!rate_limit_enabled(queue))
		return false;
	SpinLockAcquire(&queue->slot->mutex);
	throttled_until = queue->slot->rate_limited_until;
	SpinLockRelease(&queue->slot->mutex);
	return throttled_until <= now && now - RATE_RECENT_THROTTLE_USECS < throttled_until;
}

/*
 * Returns when the rates allow the next start, or DT_NOBEGIN if they allow one now. Needs no
 * transaction, but rate_load_state() must have been called for the queue.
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

/* The lock of the running claim. The settings of its queue can change while it runs. */
static LOCKTAG held_rate_lock;

/*
 * Begins a claim in a queue with a rate, and returns the cost for which the rates have room. The
 * job that reaches this cost is the last one. Waits for other claims of the same rates. Unless the
 * result is 0, rate_end_claim() must follow in the same subtransaction, or its rollback.
 */
int64
rate_begin_claim(QueueInfo *queue)
{
	TimestampTz next_start;
	int64 capacity;

	rate_load_state(queue);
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
 * Makes sure that jobq_internal.queue_rate covers the debts of a queue and so much more cost.
 * Returns true if this has inserted a row. Other transactions rely on the row only after its
 * commit.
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
		/* Starts count even if this transaction is rolled back. Then the scheduler saves them. */
		shmem_request_task(installation_db_slot(), TASK_SAVE_RATES, now + SAVE_MARGIN_USECS);
		insert_rate_row(queue, r, &time);
		add_rate_change(queue)->saved_times[r] = time;
		inserted = true;
	}
	return inserted;
}

/*
 * Adds a cost to the debts of a queue, and refunds what was paid in its place, but not beyond the
 * burst. The part of a cost above the bound was never paid, so it is not refunded. Cannot fail.
 */
static void
charge_cost(const QueueInfo *queue, int64 old_cost, int64 cost)
{
	TimestampTz now;

	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	now = clock_now();
	for (RateKind r = 0; r < NUM_RATES; r++)
	{
		/* If resume_queue() ends a cool-down, nothing of it may be left in the debt. */
		double debt = read_debt(queue, r, now, queue->cool_down_until <= now);

		debt +=
			rate_clamp_cost(&queue->rates[r], cost) - rate_clamp_cost(&queue->rates[r], old_cost);
		write_debt(queue, r, fmax(debt, 0), now);
	}
	LWLockRelease(&jobq_shared->limit_lock);
}

/* Notes a call of pay() for the commit to make, or in a test for the rollback to undo. */
static void
record_charge(QueueInfo *queue, int64 old_cost, int64 cost)
{
	DeferredRateChange *change = add_rate_change(queue);

	change->old_cost = old_cost;
	change->new_cost = cost;
	change->already_charged = xact_is_test;
}

/*
 * Ends a claim, and pays the cost of the jobs that it has taken. A rollback does not undo this,
 * except that of a test. Returns true if the commit must wait for the disk.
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
 * Has the commit pay or refund the difference between what a job has paid and its true cost. The
 * commit must wait for the disk.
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
 * Returns true if costs have taken a rate beyond its burst. Jobs of cost 1 never do that. The
 * caller holds limit_lock.
 */
static bool
is_overdrawn(const QueueInfo *queue, RateKind kind)
{
	const RateLimit *rate = &queue->rates[kind];
	/* Until a start is saved, the time is that of the rows. Their margin is no debt. */
	double margin = rate->usecs_per_unit > 0 ? get_save_margin(rate) : 0;
	QueueSlot *slot;

	Assert(LWLockHeldByMe(&jobq_shared->limit_lock));

	for (int i = 0; (slot = next_slot_sharing_rate(queue, kind, &i)) != NULL;)
		if (slot->rates[kind].persisted.used_until != 0)
			margin = 0;
	return read_debt(queue, kind, clock_now(), false) > rate->burst + margin;
}

/* Gives each overdrawn rate of a queue room for one job, and has it saved. Cannot fail. */
static void
clear_debt(DbSlot *db, const QueueInfo *queue)
{
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	for (RateKind r = 0; r < NUM_RATES; r++)
	{
		QueueSlot *slot;

		if (!is_overdrawn(queue, r))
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
 * Has the commit clear the debts of a queue, also the one that it shares. A rate that is only used
 * up stays so, or each pause would let more jobs start than the limit allows.
 */
void
rate_clear_debt(QueueInfo *queue)
{
	bool overdrawn;

	if (!rate_limit_enabled(queue))
		return;
	rate_load_state(queue);
	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	overdrawn = is_overdrawn(queue, RATE_PER_QUEUE) || is_overdrawn(queue, RATE_SHARED);
	LWLockRelease(&jobq_shared->limit_lock);
	if (overdrawn && xact_is_test)
		clear_debt(installation_db_slot(), queue);
	else if (overdrawn || rate_changes.nitems > 0) /* a note can add a debt */
		add_rate_change(queue)->clears_debt = true;
}

/* Raises 0A000 if the commit would change a rate, because COMMIT PREPARED calls no extension. */
void
rate_check_prepare(void)
{
	if (rate_changes.nitems > 0)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has adjusted rate limit usage"),
						errhint("Call jobq.set_cost() or jobq.resume_queue() in a separate "
								"transaction.")));
}

/* Returns true if the queue of a note still has a rate, and the same slot. */
static bool
rate_change_is_valid(const DeferredRateChange *change)
{
	const QueueInfo *queue = change->queue;

	return rate_limit_enabled(queue) && queue->slot->queue_id == queue->id &&
		   queue->slot->db_oid == MyDatabaseId;
}

/*
 * Refunds what a test has paid in a subtransaction that is rolled back, or with
 * InvalidSubTransactionId in all. So the next test finds the rates as they were. Cannot fail.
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

/* After a refund, tells the waiters of all queues that share the limit that it opens earlier. */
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
			if (change->saved_times[r].used_until != 0)
				slot->rates[r].persisted = change->saved_times[r];
		LWLockRelease(&jobq_shared->limit_lock);
		return;
	}
	was_throttled = !TIMESTAMP_IS_NOBEGIN(rate_next_start_time(queue));
	charge_cost(queue, change->old_cost, change->new_cost);
	if (change->new_cost < change->old_cost && was_throttled)
		reset_waiter_timers(change->db, queue);
}

/* After a commit: applies the notes to shared memory. Cannot fail. */
void
rate_at_commit(void)
{
	for (int i = 0; i < rate_changes.nitems; i++)
		apply_rate_change(&((DeferredRateChange *) rate_changes.items)[i]);
}

/*
 * Replaces the rows of a rate by a single one. With exact, and after its debt was cleared, this has
 * the true time without a margin.
 */
void
rate_compact_rows(QueueInfo *queue, RateKind kind, bool exact)
{
	/* A claim can have inserted a row while its queue was dropped. */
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
		usage->persisted = (RateWatermark){0};
	LWLockRelease(&jobq_shared->limit_lock);
	if (time.used_until > now)
		insert_rate_row(queue, kind, &time);
}

/* Forgets all starts of a queue, so that its rate limit allows a whole burst. For tests. */
void
rate_reset_usage(QueueInfo *queue)
{
	if (queue->slot == NULL)
		return;
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	for (RateKind r = 0; r < NUM_RATES; r++)
		queue->slot->rates[r].current = (RateWatermark){0};
	queue->slot->rates_loaded = true;
	LWLockRelease(&jobq_shared->limit_lock);
}
