/*-------------------------------------------------------------------------
 *
 * save_rates.c
 *		Saves how far the queues have used their rate limits, for the next start of the server.
 *
 * Shared memory knows this exactly (jobs/limit.c), but it is lost when the server stops. So the
 * scheduler copies it into jobq.queue_rate, for each queue at most every RATE_SAVE_GAP. Most starts
 * cost no WAL in this way.
 *
 * If the server crashes, the row misses the jobs that have started since the last copy. So while
 * the queue can start more jobs at once, the row says that it has started all of them. After a
 * crash, the next job then starts one interval after the last copy. That is counted from the copy
 * and not from the crash, so a queue starts its jobs however often the server crashes. When no job
 * has started for RATE_SAVE_GAP, or when the scheduler is terminated, the row gets the true time.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/guc.h"
#include "cache/spi.h"
#include "jobs/limit.h"
#include "maintenance/task.h"

typedef struct SavedRate
{
	QueueSlot *slot;
	int32 queue_id;
	RateKind kind;
	TimestampTz at;
} SavedRate;

/*
 * Returns what the row of a rate must contain, or 0 if it can stay as it is. Sets *next to a time
 * for another look, if that is earlier. With is_last, no job starts any more.
 */
static TimestampTz
rate_to_save(RateUse *use, const Rate *rate, TimestampTz now, bool is_last, TimestampTz *next)
{
	TimestampTz bound = timestamp_add(now, saturating_mul(rate->gap, rate->burst));
	TimestampTz result = 0;
	TimestampTz at;

	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	at = use->at;
	if (at == use->saved || Max(at, use->saved) <= now)
		result = 0;
	else if (is_last)
		result = at;
	else if (use->save_after > now && use->save_after <= now + RATE_SAVE_GAP)
		*next = Min(*next, use->save_after);
	else if (at == use->seen || at > bound - rate->gap)
		result = at; /* no job has started for a while, or none can start now */
	else
	{
		result = at > use->saved ? bound : 0;
		*next = Min(*next, now + RATE_SAVE_GAP);
		use->seen = at;
	}
	LWLockRelease(&jobq_shared->limit_lock);
	return result;
}

/*
 * Replaces the rows of a rate. Returns false if another transaction drops or renames the queue.
 */
static bool
write_row(int32 queue_id, RateKind kind, TimestampTz at)
{
	static SpiStatement write = {
		.sql = "WITH q AS MATERIALIZED"
			   " (SELECT id FROM jobq.queue WHERE id = $1 FOR KEY SHARE SKIP LOCKED),"
			   " old AS (DELETE FROM jobq.queue_rate r USING q"
			   " WHERE r.queue_id = q.id AND r.shared = $3)"
			   " INSERT INTO jobq.queue_rate SELECT q.id, $2, $3 FROM q",
		.result = SPI_OK_INSERT,
		.nargs = 3,
		.argtypes = {INT4OID, TIMESTAMPTZOID, BOOLOID}};
	Datum values[] = {Int32GetDatum(queue_id), TimestampTzGetDatum(at),
					  BoolGetDatum(kind == RATE_SHARED)};

	return spi_run_alone(&write, values, NULL) > 0;
}

/* Notes in shared memory what the rows contain, after the commit. */
static void
note_saved(TaskRun *task, const SavedRate *saved, int n)
{
	TimestampTz now = clock_now();

	LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
	for (int i = 0; i < n; i++)
		if (task_slot_is_ours(task, saved[i].slot) && saved[i].slot->queue_id == saved[i].queue_id)
		{
			saved[i].slot->rates[saved[i].kind].saved = saved[i].at;
			saved[i].slot->rates[saved[i].kind].save_after = now + RATE_SAVE_GAP;
		}
	LWLockRelease(&jobq_shared->limit_lock);
}

/* Returns true if the row of a rate is out of date, and one of the two times is still to come. */
static bool
needs_saving(TaskRun *task, QueueSlot *slot, RateKind kind, TimestampTz now)
{
	const RateUse *use = &slot->rates[kind];

	return use->at != use->saved && Max(use->at, use->saved) > now && task_slot_is_ours(task, slot);
}

static void
save(TaskRun *task, bool is_last)
{
	SavedRate *saved;
	TimestampTz now = clock_now();
	TimestampTz next = DT_NOEND;
	int n = 0;

	if (!task_begin(task))
		return;
	saved = MemoryContextAlloc(task->cycle, jobq_max_queues * NUM_RATES * sizeof(SavedRate));
	for (int i = 0; i < jobq_max_queues * NUM_RATES; i++)
	{
		QueueSlot *slot = &jobq_queues[i / NUM_RATES];
		RateKind kind = i % NUM_RATES;
		QueueInfo *queue = needs_saving(task, slot, kind, now) ? queue_by_id(slot->queue_id) : NULL;
		TimestampTz at;

		if (queue == NULL || queue->rates[kind].gap == 0 || queue->slot != slot)
			continue;
		at = rate_to_save(&slot->rates[kind], &queue->rates[kind], now, is_last, &next);
		if (at == 0)
			continue;
		if (write_row(queue->id, kind, at))
			saved[n++] = (SavedRate){slot, queue->id, kind, at};
		else
			next = now + RATE_SAVE_GAP;
	}
	if (n > 0)
		(void) set_config_option("synchronous_commit", "local", PGC_USERSET, PGC_S_SESSION,
								 GUC_ACTION_LOCAL, true, 0, false);
	task_end(task);
	note_saved(task, saved, n);
	task->next = next;
}

static void
run(TaskRun *task)
{
	save(task, false);
}

/* Saves the true rates before the scheduler ends because the server stops. */
void
save_last_rates(TaskRun *task)
{
	TimestampTz now = clock_now();

	for (int i = 0; i < jobq_max_queues * NUM_RATES; i++)
	{
		if (needs_saving(task, &jobq_queues[i / NUM_RATES], i % NUM_RATES, now))
		{
			task_prepare(task, TASK_SAVE_RATES, save_rates.name, false);
			save(task, true);
			return;
		}
	}
}

const SchedulerTask save_rates = {.name = "save rates", .run = run};
