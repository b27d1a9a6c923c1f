/*-------------------------------------------------------------------------
 *
 * rate.c
 *		Rate limits: caps the total cost of the jobs that a queue starts per interval.
 *
 * This is the generic cell rate algorithm. Starting a job advances the timestamp RateUse.at by the
 * job's cost times the rate's gap. A job may start while that timestamp is less than one burst
 * ahead of the clock. It is charged in full even if that creates a debt, so cheap jobs cannot
 * starve an expensive one. rate_bounded() caps the debt, and resume_queue() clears it.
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
#define LOCK_OWN_RATE 16
#define LOCK_SHARED_RATE 17

/* The margin of a saved time: this many microseconds, or this part of the burst if that is more. */
#define SAVE_MARGIN USECS_PER_SEC
#define SAVE_MARGIN_OF_BURST (1.0 / 16)

/* What a commit changes in the rates of a queue. */
typedef struct RateNote
{
	SubTransactionId subid;
	DbSlot *db;
	QueueInfo *queue;
	int64 paid;   /* what jobs had paid before */
	int64 cost;   /* what they pay instead */
	bool by_test; /* the transaction of a test has paid the difference already */
	bool clears_debt;
	RateTime saved[NUM_RATES]; /* the rows that the transaction has inserted; until 0: none */
} RateNote;

NoteList rate_notes = {NULL, sizeof(RateNote), 0, 0};

/* Like queue_next_member(), for the slots that have a copy of one rate of a queue. */
static QueueSlot *
next_copy(const QueueInfo *queue, RateKind kind, int *position)
{
	if (queue->rates[kind].gap == 0)
		return NULL;
	if (kind == RATE_OWN)
		return (*position)++ == 0 ? queue->slot : NULL;
	return queue_next_member(queue, position);
}

/* Returns the time up to which a debt uses a rate. Its reach has room for small changes. */
static RateTime
time_of_debt(const Rate *rate, double debt, TimestampTz now)
{
	return (RateTime){.until = timestamp_add(now, rate_usecs(rate, debt)),
					  .reach = 2 * rate_bounded(rate, debt)};
}

/*
 * Returns the cost that the rate has not yet made up for. Ignores a time beyond its reach, as after
 * the clock was set back or the rate was raised.
 */
static double
debt_of_time(const Rate *rate, const RateTime *time, TimestampTz now)
{
	double debt = (time->until > now ? time->until - now : 0) / rate->gap;

	return debt <= Max(time->reach, rate->burst + 1.0) ? debt : 0;
}

/*
 * Returns the debt of one rate of a queue. The rate does not fill during a cool-down, because a
 * burst at its end would ask for the next one. The caller holds limit_lock.
 */
static double
read_debt(const QueueInfo *queue, RateKind kind, TimestampTz now, bool with_cool_down)
{
	const Rate *rate = &queue->rates[kind];
	double debt = 0;
	QueueSlot *slot;

	Assert(LWLockHeldByMe(&jobq_shared->limit_lock));

	for (int i = 0; (slot = next_copy(queue, kind, &i)) != NULL;)
		debt = fmax(debt, debt_of_time(rate, &slot->rates[kind].at, now));
	if (with_cool_down && rate->gap > 0 && queue->cool_down_until != 0)
		debt = fmax(debt, rate->burst - 1 + (queue->cool_down_until - now) / rate->gap);
	return debt;
}

/* Sets the debt of one rate of a queue. The caller holds limit_lock exclusively. */
static void
write_debt(const QueueInfo *queue, RateKind kind, double debt, TimestampTz now)
{
	QueueSlot *slot;

	Assert(LWLockHeldByMeInMode(&jobq_shared->limit_lock, LW_EXCLUSIVE));

	for (int i = 0; (slot = next_copy(queue, kind, &i)) != NULL;)
		slot->rates[kind].at = time_of_debt(&queue->rates[kind], debt, now);
}

/* Returns the highest debt in the rows (used_until, reach) that the last statement has returned. */
static double
debt_of_rows(const Rate *rate, uint64 nrows, TimestampTz now)
{
	double debt = 0;
	bool isnull;

	for (uint64 i = 0; i < nrows; i++)
	{
		RateTime time = {.until = DatumGetTimestampTz(spi_value(i, 1, &isnull)),
						 .reach = DatumGetFloat8(spi_value(i, 2, &isnull))};

		debt = fmax(debt, debt_of_time(rate, &time, now));
	}
	return debt;
}

/* Returns the cost by which a saved time can be ahead of the true one. */
static double
save_margin(const Rate *rate)
{
	return fmax(SAVE_MARGIN / rate->gap, (rate->burst - 1) * SAVE_MARGIN_OF_BURST);
}

static void
insert_row(const QueueInfo *queue, RateKind kind, const RateTime *time)
{
	static SpiStatement insert = {.sql = "INSERT INTO jobq_internal.queue_rate"
										 " VALUES ($1, $2, $3, $4)",
								  .result = SPI_OK_INSERT,
								  .nargs = 4,
								  .argtypes = {INT4OID, TIMESTAMPTZOID, BOOLOID, FLOAT8OID}};
	Datum values[] = {Int32GetDatum(queue->id), TimestampTzGetDatum(time->until),
					  BoolGetDatum(kind == RATE_SHARED), Float8GetDatum(time->reach)};

	(void) spi_run_alone(&insert, values, NULL);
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

	for (int i = 0; (slot = next_copy(queue, kind, &i)) != NULL;)
		if (slot->rates_known)
			return true;
	return false;
}

/* Reads the starts before the last start of the server, if no session has done this. */
void
rate_load(QueueInfo *queue)
{
	static SpiStatement read = {
		.sql = "SELECT used_until, reach FROM jobq_internal.queue_rate"
			   " WHERE shared = $2 AND (queue_id = $1 OR shared AND queue_id IN"
			   " (SELECT q.id FROM jobq_internal.queue q JOIN jobq_internal.queue me"
			   " ON me.limit_name = q.limit_name WHERE me.id = $1))",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4OID, BOOLOID}};
	QueueSlot *slot = queue->slot;
	RateTime saved[NUM_RATES] = {0};
	TimestampTz now;
	SpiScope scope;

	if (!rate_applies(queue) || slot->rates_known)
		return;
	now = clock_now();
	spi_begin(&scope);
	for (RateKind r = 0; r < NUM_RATES; r++)
	{
		const Rate *rate = &queue->rates[r];
		Datum values[] = {Int32GetDatum(queue->id), BoolGetDatum(r == RATE_SHARED)};

		if (rate->gap > 0)
			saved[r] =
				time_of_debt(rate, debt_of_rows(rate, spi_run(&read, values, NULL), now), now);
	}
	spi_end(&scope);
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	for (RateKind r = 0; r < NUM_RATES; r++)
		if (!is_loaded(queue, r))
			slot->rates[r].at = saved[r];
	/* On a standby, jobs start only after its promotion. Until then, the rows can change. */
	slot->rates_known = !RecoveryInProgress();
	LWLockRelease(&jobq_shared->limit_lock);
}

/*
 * Returns the cost for which the rates have room now. If they have none, sets *free to the time
 * when they will.
 */
static int64
room_now(const QueueInfo *queue, TimestampTz *free)
{
	double room = PG_INT32_MAX;
	TimestampTz now;

	*free = DT_NOBEGIN;
	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	now = clock_now(); /* not before the start that has last moved the rates */
	for (RateKind r = 0; r < NUM_RATES; r++)
	{
		const Rate *rate = &queue->rates[r];
		double left = rate->burst - read_debt(queue, r, now, true);

		if (rate->gap == 0)
			continue;
		room = Min(room, left);
		if (left < 1)
			*free = Max(*free, timestamp_add(now, rate_usecs(rate, 1 - left)));
	}
	LWLockRelease(&jobq_shared->limit_lock);
	if (room >= 1)
		return (int64) room;
	SpinLockAcquire(&queue->slot->mutex);
	queue->slot->rate_opens = *free;
	SpinLockRelease(&queue->slot->mutex);
	return 0;
}

/*
 * Returns true if the rates have held jobs back until a moment ago. They are still the reason why
 * jobs wait then, because a worker needs that moment to ask again.
 */
bool
rate_has_just_opened(QueueInfo *queue)
{
	TimestampTz opens;
	TimestampTz now = clock_now();

	if (!rate_applies(queue))
		return false;
	SpinLockAcquire(&queue->slot->mutex);
	opens = queue->slot->rate_opens;
	SpinLockRelease(&queue->slot->mutex);
	return opens <= now && now - RATE_JUST_OPENED < opens;
}

/*
 * Returns when the rates allow the next start, or DT_NOBEGIN if they allow one now. Needs no
 * transaction, but rate_load() must have been called for the queue.
 */
TimestampTz
rate_free_at(QueueInfo *queue)
{
	TimestampTz free = DT_NOBEGIN;

	if (rate_applies(queue))
		(void) room_now(queue, &free);
	return free;
}

static void
set_claim_lock(LOCKTAG *tag, const QueueInfo *queue)
{
	bool shared = queue->limit_group != 0;

	SET_LOCKTAG_OBJECT(*tag, MyDatabaseId, installation_table_oid(TABLE_QUEUE),
					   shared ? (Oid) queue->limit_group : (Oid) queue->id,
					   shared ? LOCK_SHARED_RATE : LOCK_OWN_RATE);
}

/* The lock of the running claim. The settings of its queue can change while it runs. */
static LOCKTAG claim_lock;

/*
 * Begins a claim in a queue with a rate, and returns the cost for which the rates have room. The
 * job that reaches this cost is the last one. Waits for other claims of the same rates. Unless the
 * result is 0, rate_end_claim() must follow in the same subtransaction, or its rollback.
 */
int64
rate_begin_claim(QueueInfo *queue)
{
	TimestampTz free;
	int64 room;

	rate_load(queue);
	if (room_now(queue, &free) == 0)
		return 0;
	set_claim_lock(&claim_lock, queue);
	(void) LockAcquire(&claim_lock, ExclusiveLock, false, false);
	room = room_now(queue, &free);
	DEBUG_POINT("rate-looked-at");
	if (room == 0)
		(void) LockRelease(&claim_lock, ExclusiveLock, false);
	return room;
}

static RateNote *
add_note(QueueInfo *queue)
{
	DbSlot *db = installation_db();
	RateNote *note = note_list_add(&rate_notes);

	Assert(xact_used);

	note->subid = GetCurrentSubTransactionId();
	note->db = db;
	note->queue = queue;
	return note;
}

/*
 * Makes sure that jobq_internal.queue_rate covers the debts of a queue and so much more cost.
 * Returns true if this has inserted a row. Other transactions rely on the row only after its
 * commit.
 */
static bool
save_ahead(QueueInfo *queue, int64 more)
{
	bool inserted = false;

	for (RateKind r = 0; r < NUM_RATES; r++)
	{
		const Rate *rate = &queue->rates[r];
		RateUse *use = &queue->slot->rates[r];
		TimestampTz now;
		RateTime time;
		double debt;
		bool covered;

		if (rate->gap == 0)
			continue;
		LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
		now = clock_now();
		debt = read_debt(queue, r, now, false) + more;
		covered = debt <= debt_of_time(rate, &use->saved, now);
		use->has_new_rows |= !covered;
		LWLockRelease(&jobq_shared->limit_lock);
		if (covered)
			continue;
		time = time_of_debt(rate, debt + save_margin(rate), now);
		/* Starts count even if this transaction is rolled back. Then the scheduler saves them. */
		shmem_tell_scheduler(installation_db(), TASK_SAVE_RATES, now + SAVE_MARGIN);
		insert_row(queue, r, &time);
		add_note(queue)->saved[r] = time;
		inserted = true;
	}
	return inserted;
}

/*
 * Adds a cost to the debts of a queue, and refunds what was paid in its place, but not beyond the
 * burst. The part of a cost above the bound was never paid, so it is not refunded. Cannot fail.
 */
static void
pay(const QueueInfo *queue, int64 paid, int64 cost)
{
	TimestampTz now;

	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	now = clock_now();
	for (RateKind r = 0; r < NUM_RATES; r++)
	{
		/* If resume_queue() ends a cool-down, nothing of it may be left in the debt. */
		double debt = read_debt(queue, r, now, queue->cool_down_until <= now);

		debt += rate_bounded(&queue->rates[r], cost) - rate_bounded(&queue->rates[r], paid);
		write_debt(queue, r, fmax(debt, 0), now);
	}
	LWLockRelease(&jobq_shared->limit_lock);
}

/* Notes a call of pay() for the commit to make, or in a test for the rollback to undo. */
static void
note_payment(QueueInfo *queue, int64 paid, int64 cost)
{
	RateNote *note = add_note(queue);

	note->paid = paid;
	note->cost = cost;
	note->by_test = xact_is_test;
}

/*
 * Ends a claim, and pays the cost of the jobs that it has taken. A rollback does not undo this,
 * except that of a test. Returns true if the commit must wait for the disk.
 */
bool
rate_end_claim(QueueInfo *queue, int64 cost)
{
	bool pays = cost > 0 && rate_applies(queue);

	if (pays && xact_is_test)
		note_payment(queue, 0, cost);
	if (pays)
		pay(queue, 0, cost);
	(void) LockRelease(&claim_lock, ExclusiveLock, false);
	return pays && save_ahead(queue, 0);
}

/*
 * Has the commit pay or refund the difference between what a job has paid and its true cost. The
 * commit must wait for the disk.
 */
void
rate_correct(QueueInfo *queue, int64 paid, int64 cost)
{
	if (cost == paid || !rate_applies(queue))
		return;
	rate_load(queue);
	note_payment(queue, paid, cost);
	if (xact_is_test)
		pay(queue, paid, cost);
	else if (cost > paid)
		(void) save_ahead(queue, cost - paid);
}

/*
 * Returns true if costs have taken a rate beyond its burst. Jobs of cost 1 never do that. The
 * caller holds limit_lock.
 */
static bool
is_overdrawn(const QueueInfo *queue, RateKind kind)
{
	const Rate *rate = &queue->rates[kind];
	/* Until a start is saved, the time is that of the rows. Their margin is no debt. */
	double margin = rate->gap > 0 ? save_margin(rate) : 0;
	QueueSlot *slot;

	Assert(LWLockHeldByMe(&jobq_shared->limit_lock));

	for (int i = 0; (slot = next_copy(queue, kind, &i)) != NULL;)
		if (slot->rates[kind].saved.until != 0)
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
		for (int i = 0; (slot = next_copy(queue, r, &i)) != NULL;)
			slot->rates[r].has_new_rows = slot->rates[r].was_cleared = true;
	}
	LWLockRelease(&jobq_shared->limit_lock);
	shmem_tell_scheduler(db, TASK_SAVE_RATES, clock_now());
	wake_limited(db, queue->slot, PG_INT32_MAX);
}

/*
 * Has the commit clear the debts of a queue, also the one that it shares. A rate that is only used
 * up stays so, or each pause would let more jobs start than the limit allows.
 */
void
rate_clear_debt(QueueInfo *queue)
{
	bool overdrawn;

	if (!rate_applies(queue))
		return;
	rate_load(queue);
	LWLockAcquire(&jobq_shared->limit_lock, LW_SHARED);
	overdrawn = is_overdrawn(queue, RATE_OWN) || is_overdrawn(queue, RATE_SHARED);
	LWLockRelease(&jobq_shared->limit_lock);
	if (overdrawn && xact_is_test)
		clear_debt(installation_db(), queue);
	else if (overdrawn || rate_notes.n > 0) /* a note can add a debt */
		add_note(queue)->clears_debt = true;
}

/* Raises 0A000 if the commit would change a rate, because COMMIT PREPARED calls no extension. */
void
rate_check_prepare(void)
{
	if (rate_notes.n > 0)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has adjusted rate limit usage"),
						errhint("Call jobq.set_cost() or jobq.resume_queue() in a separate "
								"transaction.")));
}

/* Returns true if the queue of a note still has a rate, and the same slot. */
static bool
still_applies(const RateNote *note)
{
	const QueueInfo *queue = note->queue;

	return rate_applies(queue) && queue->slot->queue_id == queue->id &&
		   queue->slot->db_oid == MyDatabaseId;
}

/*
 * Refunds what a test has paid in a subtransaction that is rolled back, or with
 * InvalidSubTransactionId in all. So the next test finds the rates as they were. Cannot fail.
 */
void
rate_aborted(SubTransactionId subid)
{
	for (int i = rate_notes.n - 1; i >= 0; i--)
	{
		const RateNote *note = &((RateNote *) rate_notes.items)[i];

		if (note->subid >= subid && note->by_test && still_applies(note))
			pay(note->queue, note->cost, note->paid);
	}
}

/* After a refund, tells the waiters of all queues that share the limit that it opens earlier. */
static void
reset_timers(DbSlot *db, const QueueInfo *queue)
{
	QueueSlot *slot;

	for (int i = 0; (slot = queue_next_member(queue, &i)) != NULL;)
	{
		queue_waits_reset_timers(&slot->waits);
		wait_timer_vacate(&db->executor_timer);
		executor_slot_wake(db, slot, 1);
	}
}

static void
apply_note(const RateNote *note)
{
	QueueInfo *queue = note->queue;
	QueueSlot *slot = queue->slot;
	bool was_used_up;

	if (note->by_test || !still_applies(note))
		return;
	if (note->clears_debt)
	{
		clear_debt(note->db, queue);
		return;
	}
	if (note->cost == note->paid)
	{
		LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
		for (RateKind r = 0; r < NUM_RATES; r++)
			if (note->saved[r].until != 0)
				slot->rates[r].saved = note->saved[r];
		LWLockRelease(&jobq_shared->limit_lock);
		return;
	}
	was_used_up = !TIMESTAMP_IS_NOBEGIN(rate_free_at(queue));
	pay(queue, note->paid, note->cost);
	if (note->cost < note->paid && was_used_up)
		reset_timers(note->db, queue);
}

/* After a commit: applies the notes to shared memory. Cannot fail. */
void
rate_committed(void)
{
	for (int i = 0; i < rate_notes.n; i++)
		apply_note(&((RateNote *) rate_notes.items)[i]);
}

/*
 * Replaces the rows of a rate by a single one. With exact, and after its debt was cleared, this has
 * the true time without a margin.
 */
void
rate_replace_rows(QueueInfo *queue, RateKind kind, bool exact)
{
	/* A claim can have inserted a row while its queue was dropped. */
	static SpiStatement delete = {
		.sql = "WITH dropped AS (DELETE FROM jobq_internal.queue_rate r"
			   " WHERE NOT EXISTS (SELECT FROM jobq_internal.queue q WHERE q.id = r.queue_id))"
			   " DELETE FROM jobq_internal.queue_rate WHERE queue_id = $1 AND shared = $2"
			   " RETURNING used_until, reach",
		.result = SPI_OK_DELETE_RETURNING,
		.nargs = 2,
		.argtypes = {INT4OID, BOOLOID}};
	const Rate *rate = &queue->rates[kind];
	RateUse *use = &queue->slot->rates[kind];
	Datum values[] = {Int32GetDatum(queue->id), BoolGetDatum(kind == RATE_SHARED)};
	TimestampTz now = clock_now();
	SpiScope scope;
	RateTime time;
	double debt;

	spi_begin(&scope);
	debt = debt_of_rows(rate, spi_run(&delete, values, NULL), now);
	spi_end(&scope);
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	now = clock_now();
	exact |= use->was_cleared;
	use->was_cleared = false;
	time = time_of_debt(rate, fmax(exact ? 0 : debt, read_debt(queue, kind, now, false)), now);
	if (exact)
		use->saved = (RateTime){0};
	LWLockRelease(&jobq_shared->limit_lock);
	if (time.until > now)
		insert_row(queue, kind, &time);
}

/* Forgets all starts of a queue, so that its rate limit allows a whole burst. For tests. */
void
rate_forget_starts(QueueInfo *queue)
{
	if (queue->slot == NULL)
		return;
	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	for (RateKind r = 0; r < NUM_RATES; r++)
		queue->slot->rates[r].at = (RateTime){0};
	queue->slot->rates_known = true;
	LWLockRelease(&jobq_shared->limit_lock);
}
