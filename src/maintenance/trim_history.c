/*-------------------------------------------------------------------------
 *
 * trim_history.c
 *		Deletes expired history, old dead jobs, and other rows that are no longer needed.
 *
 * A pass covers the history table rings, history_far, group rate limits, received outbox rows and
 * dead jobs, doing a bounded amount of work per transaction. It also works out when the next pass
 * will be needed, so that an idle database can go without a scheduler until then.
 *
 * Ring tables are emptied with TRUNCATE. We acquire the lock only if nobody else is using the
 * table, so that job completions and pg_dump never queue up behind our lock request.
 * jobq_internal.history_expiry tells us which tables have expired without our having to read them.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "storage/lmgr.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/minmax.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "jobs/workflows/erase.h"
#include "jobs/workflows/outcome.h"
#include "maintenance/task.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

#define MIN_PASS_INTERVAL_USECS (60 * USECS_PER_SEC)
#define ACTIVE_PASS_INTERVAL_USECS USECS_PER_HOUR   /* used while the database is active */
#define MAX_ROWS_PER_DELETE 1000                    /* must match the LIMIT clauses below */
#define OUTBOX_RETENTION_USECS (30 * USECS_PER_DAY) /* how long to keep received outbox rows */

typedef enum TrimStage
{
	STAGE_IDLE,
	STAGE_HISTORY_RINGS, /* truncate expired history tables */
	STAGE_HISTORY_FAR,   /* delete from history_far */
	STAGE_RATES,         /* delete obsolete group rate limit state */
	STAGE_OUTBOX,        /* delete old received outbox rows */
	STAGE_DAILY,         /* see trim_daily() */
	STAGE_DEAD_LETTERS   /* delete old dead jobs */
} TrimStage;

static TrimStage stage = STAGE_IDLE;
static TimestampTz next_pass_at;       /* when to start the next pass */
static TimestampTz earliest_needed_at; /* earliest time at which more rows expire */
static TimestampTz last_pass_at = 0;   /* when the latest pass started */
static uint64 last_activity = 0;       /* db->activity_count at the end of the last pass */
static int current_part;               /* last history table processed in this pass */

/*
 * How far this pass has gotten through history_far, or through current_queue_id's dead jobs. The
 * next DELETE starts here, to avoid rescanning dead index entries.
 */
static TimestampTz deleted_up_to;
static int32 current_queue_id;           /* queue being trimmed, or 0 for history_far */
static TimestampTz outbox_deleted_up_to; /* like deleted_up_to, but for jobq.outbox */

/*
 * Schedule periodic passes while the database is active. The previous pass couldn't account for
 * newer jobs, and nothing else would request a pass from a scheduler that never goes idle.
 */
static TimestampTz
next_due_time(TaskContext *task)
{
	uint64 activity;

	SpinLockAcquire(&task->db->mutex);
	activity = task->db->activity_count;
	SpinLockRelease(&task->db->mutex);
	return stage == STAGE_IDLE && activity != last_activity
			   ? last_pass_at + ACTIVE_PASS_INTERVAL_USECS
			   : DT_NOEND;
}

/* Record that there will be something to delete at time t. */
static void
request_pass_at(TimestampTz t)
{
	earliest_needed_at = Min(earliest_needed_at, t);
}

/*
 * Finish the current pass and schedule the next one. Count the interval from the start of the pass,
 * so that we catch up at once if the clock jumped ahead in the middle of it.
 */
static void
end_pass(void)
{
	TimestampTz soonest = min_int64(last_pass_at, clock_now()) + MIN_PASS_INTERVAL_USECS;

	stage = STAGE_IDLE;
	next_pass_at = TIMESTAMP_IS_NOEND(earliest_needed_at) ? earliest_needed_at
														  : Max(earliest_needed_at, soonest);
}

/*
 * Truncate the current ring table, unless another transaction is using it. Someone may have just
 * inserted jobs for a new period, so recheck the expiry after acquiring the lock. The caller must
 * have called spi_begin().
 */
static void
truncate_table(void)
{
	static SpiStatement delete_expiry = {
		.sql = "DELETE FROM jobq_internal.history_expiry WHERE part = $1 AND NOT EXISTS"
			   " (SELECT FROM jobq_internal.history_expiry WHERE part = $1 AND expiry > $2)",
		.expected = SPI_OK_DELETE,
		.nargs = 2,
		.argtypes = {INT4OID, TIMESTAMPTZOID}};
	Datum values[] = {Int32GetDatum(current_part), TimestampTzGetDatum(clock_now())};

	if (ConditionalLockRelationOid(installation_table_oid(TABLE_HISTORY + current_part),
								   AccessExclusiveLock) &&
		spi_run(&delete_expiry, values, NULL) > 0)
		(void) spi_run_uncached(psprintf("TRUNCATE jobq_internal.history_%d", current_part),
								SPI_OK_UTILITY, 0, NULL, NULL, NULL);
	else
		request_pass_at(clock_now());
}

/* Truncate the next expired ring table, or advance to the next stage if there is none. */
static void
trim_history_rings(void)
{
	static SpiStatement tables = {.sql =
									  "SELECT part, max(expiry) FROM jobq_internal.history_expiry"
									  " WHERE part > $1 AND part < 32 GROUP BY part ORDER BY part",
								  .expected = SPI_OK_SELECT,
								  .nargs = 1,
								  .argtypes = {INT4OID}};
	Datum after = Int32GetDatum(current_part);
	bool expired = false;
	SpiScope scope;
	uint64 n;

	current_part = NUM_HISTORY_RING_TABLES; /* skip to the next stage if the query fails */
	spi_begin(&scope);
	n = spi_run(&tables, &after, NULL);
	for (uint64 i = 0; i < n && !expired; i++)
	{
		bool isnull;
		TimestampTz expiry = DatumGetTimestampTz(spi_value(i, 2, &isnull));

		expired = expiry <= clock_now();
		if (expired)
			current_part = DatumGetInt16(spi_value(i, 1, &isnull));
		else
			request_pass_at(expiry);
	}
	if (expired)
		truncate_table();
	else
		stage = STAGE_HISTORY_FAR;
	spi_end(&scope);
}

/*
 * Run a DELETE ... RETURNING on rows older than cutoff, and return the number deleted. queue_id is
 * 0 for history_far. The caller must have called spi_begin().
 */
static uint64
delete_batch(SpiStatement *statement, int32 queue_id, TimestampTz cutoff)
{
	Datum values[3];
	uint64 n;
	bool isnull;

	if (current_queue_id != queue_id)
		deleted_up_to = DT_NOBEGIN;
	current_queue_id = queue_id;
	values[0] = TimestampTzGetDatum(cutoff);
	values[1] = TimestampTzGetDatum(deleted_up_to);
	values[2] = Int32GetDatum(queue_id);
	n = spi_run(statement, values, NULL);
	for (uint64 i = 0; i < n; i++)
	{
		deleted_up_to = max_int64(deleted_up_to, DatumGetTimestampTz(spi_value(i, 1, &isnull)));
		erase_add_job(spi_int64(i, 2));
	}
	erase_flush_jobs();
	return n;
}

/*
 * Try to lock a table for DELETE until the end of the transaction. If a conflicting lock is held,
 * request another pass soon and return false.
 */
static bool
try_lock_for_delete(JobqTable table_id)
{
	if (ConditionalLockRelationOid(installation_table_oid(table_id), RowExclusiveLock))
		return true;
	request_pass_at(clock_now());
	return false;
}

/* Like try_lock_for_delete(), but also lock the tables that erase_flush_jobs() modifies. */
static bool
try_lock_job_tables(JobqTable table_id)
{
	return try_lock_for_delete(table_id) && try_lock_for_delete(TABLE_STEP) &&
		   try_lock_for_delete(TABLE_OUTCOME);
}

/*
 * Delete expired rows from history_far, which holds the jobs whose retention period is too long for
 * the rotating history tables.
 */
static void
trim_history_far(void)
{
	static SpiStatement delete_far = {
		.sql = "DELETE FROM jobq_internal.history_far WHERE ctid = ANY (ARRAY("
			   "SELECT ctid FROM jobq_internal.history_far WHERE expiry < $1 AND expiry >= $2"
			   " ORDER BY expiry LIMIT 1000 FOR UPDATE SKIP LOCKED)) RETURNING expiry, id",
		.expected = SPI_OK_DELETE_RETURNING,
		.nargs = 2,
		.argtypes = {TIMESTAMPTZOID, TIMESTAMPTZOID}};
	static SpiStatement first_far = {
		.sql = "SELECT expiry FROM jobq_internal.history_far WHERE expiry < 'infinity'"
			   " ORDER BY expiry LIMIT 1",
		.expected = SPI_OK_SELECT};
	SpiScope scope;
	bool isnull;

	if (!try_lock_job_tables(TABLE_HISTORY_FAR))
	{
		stage = STAGE_RATES;
		return;
	}
	spi_begin(&scope);
	if (delete_batch(&delete_far, 0, clock_now()) < MAX_ROWS_PER_DELETE)
	{
		if (spi_run(&first_far, NULL, NULL) > 0)
			request_pass_at(DatumGetTimestampTz(spi_value(0, 1, &isnull)));
		stage = STAGE_RATES;
	}
	spi_end(&scope);
}

/*
 * Delete group_rate rows whose next start time has passed, since they are equivalent to having no
 * row. Also delete expired group cool-downs.
 */
static void
trim_group_rates(void)
{
	static SpiStatement delete_rates = {
		.sql = "WITH c AS (DELETE FROM jobq_internal.cool_down WHERE ctid = ANY (ARRAY(SELECT ctid"
			   " FROM jobq_internal.cool_down WHERE group_key <> '' AND until < $1"
			   " FOR UPDATE SKIP LOCKED))) DELETE FROM jobq_internal.group_rate"
			   " WHERE ctid = ANY (ARRAY(SELECT ctid FROM jobq_internal.group_rate"
			   " WHERE next_at < $1 LIMIT 1000 FOR UPDATE SKIP LOCKED))",
		.expected = SPI_OK_DELETE,
		.nargs = 1,
		.argtypes = {TIMESTAMPTZOID}};
	static SpiStatement first_rate = {
		.sql = "SELECT least((SELECT min(next_at) FROM jobq_internal.group_rate),"
			   " (SELECT min(until) FROM jobq_internal.cool_down WHERE group_key <> ''))",
		.expected = SPI_OK_SELECT};
	Datum now = TimestampTzGetDatum(clock_now());
	SpiScope scope;
	bool isnull;

	if (!try_lock_for_delete(TABLE_GROUP_RATE) || !try_lock_for_delete(TABLE_COOL_DOWN))
	{
		stage = STAGE_OUTBOX;
		return;
	}
	spi_begin(&scope);
	if (spi_run(&delete_rates, &now, NULL) < MAX_ROWS_PER_DELETE)
	{
		TimestampTz next;

		(void) spi_run(&first_rate, NULL, NULL);
		next = DatumGetTimestampTz(spi_value(0, 1, &isnull));
		if (!isnull)
			request_pass_at(next);
		stage = STAGE_OUTBOX;
	}
	spi_end(&scope);
}

/*
 * Delete outbox rows that were received more than OUTBOX_RETENTION_USECS ago. Until then, we need
 * them to deduplicate resent jobs and to resolve "after" references. Keeping them longer is
 * harmless, so they are no reason to wake up an idle database.
 */
static void
trim_outbox(void)
{
	static SpiStatement delete_received = {
		.sql = "WITH d AS (DELETE FROM jobq.outbox WHERE ctid = ANY (ARRAY(SELECT ctid"
			   " FROM jobq.outbox WHERE received_at < $1 AND received_at >= $2 AND error IS NULL"
			   " ORDER BY received_at LIMIT 1000 FOR UPDATE SKIP LOCKED)) RETURNING received_at)"
			   " SELECT count(*), max(received_at) FROM d",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {TIMESTAMPTZOID, TIMESTAMPTZOID}};
	Datum values[] = {TimestampTzGetDatum(clock_now() - OUTBOX_RETENTION_USECS),
					  TimestampTzGetDatum(outbox_deleted_up_to)};
	SpiScope scope;
	bool isnull;

	if (!try_lock_for_delete(TABLE_OUTBOX))
	{
		stage = STAGE_DAILY;
		return;
	}
	spi_begin(&scope);
	spi_force_index_scans();
	(void) spi_run(&delete_received, values, NULL);
	if (spi_int64(0, 1) == MAX_ROWS_PER_DELETE)
		outbox_deleted_up_to = DatumGetTimestampTz(spi_value(0, 2, &isnull));
	else
		stage = STAGE_DAILY;
	spi_end(&scope);
}

/*
 * Delete the signals of jobs that are neither live nor dead. Finishing a job normally deletes its
 * signals, but skips any that are locked by another transaction. Only a sequential scan can find
 * them, so we do this once a day, and track the last run in shared memory because a scheduler may
 * live for only a few seconds.
 *
 * This also runs in the first pass after a restart or promotion, so we save the new ID and token
 * high-water marks here.
 */
static void
trim_daily(DbSlot *db)
{
	static SpiStatement delete_signals = {
		.sql = "DELETE FROM jobq_internal.step"
			   " WHERE ctid = ANY (ARRAY(SELECT ctid FROM jobq_internal.step s"
			   " WHERE kind IN ('i', 'k', 'm', 'w') AND at < $1"
			   " AND NOT EXISTS (SELECT FROM jobq_internal.job j WHERE j.id = s.job_id)"
			   " AND NOT EXISTS (SELECT FROM jobq_internal.dead_letter d WHERE d.id = s.job_id)"
			   " LIMIT 1000 FOR UPDATE SKIP LOCKED))",
		.expected = SPI_OK_DELETE,
		.nargs = 1,
		.argtypes = {TIMESTAMPTZOID}};
	TimestampTz now = clock_now();
	Datum cutoff = TimestampTzGetDatum(now - USECS_PER_HOUR);

	/* If last_daily_trim is in the future, the clock went backwards, so don't trust it. */
	if (db->last_daily_trim <= now && now - db->last_daily_trim < USECS_PER_DAY)
	{
		stage = STAGE_DEAD_LETTERS;
		return;
	}
	if (try_lock_for_delete(TABLE_ORIGIN))
		id_save_high_water_marks();
	if (try_lock_for_delete(TABLE_STEP) &&
		spi_run_standalone(&delete_signals, &cutoff, NULL) == MAX_ROWS_PER_DELETE)
		return; /* continue in the next transaction */
	db->last_daily_trim = now;
	stage = STAGE_DEAD_LETTERS;
}

/*
 * Selects the queue's dead jobs that keep_dead applies to. We keep one that is blocking its group,
 * because unblock_group() may still need it, and a scheduled command's latest, which may be the
 * only evidence of why it no longer works.
 */
#define MAY_EXPIRE(queue_id)                                                             \
	"id NOT IN (SELECT h.dead_job FROM jobq_internal.blocked_group h"                    \
	" WHERE h.dead_job IS NOT NULL)"                                                     \
	" AND id IS DISTINCT FROM (SELECT l.id FROM jobq_internal.dead_letter l"             \
	" WHERE l.queue_id = (SELECT c.id FROM jobq_internal.queue c WHERE c.id = " queue_id \
	" AND c.commands = 's') ORDER BY l.died DESC LIMIT 1)"

typedef struct DeadLetterRetention
{
	int32 queue_id;
	int64 keep_dead_usecs;      /* the queue's keep_dead setting */
	TimestampTz oldest_died_at; /* failure time of its oldest dead job */
} DeadLetterRetention;

/* Set *queues to an array of the queues with dead jobs and a keep_dead, and return its length. */
static int
list_queues_with_dead_jobs(DeadLetterRetention **queues)
{
	static SpiStatement statement = {
		.sql = "SELECT q.id, q.keep_dead, (SELECT d.died FROM jobq_internal.dead_letter d"
			   " WHERE d.queue_id = q.id AND " MAY_EXPIRE(
				   "q.id") " ORDER BY d.died LIMIT 1)"
						   " FROM jobq_internal.queue q WHERE q.keep_dead IS NOT NULL",
		.expected = SPI_OK_SELECT};
	SpiScope scope;
	int n;
	int kept = 0;

	spi_begin(&scope);
	n = (int) spi_run(&statement, NULL, NULL);
	*queues = MemoryContextAlloc(scope.caller_context, Max(n, 1) * sizeof(DeadLetterRetention));
	for (int i = 0; i < n; i++)
	{
		DeadLetterRetention *q = &(*queues)[kept];
		bool isnull;

		q->queue_id = DatumGetInt32(spi_value(i, 1, &isnull));
		q->keep_dead_usecs = interval_to_usecs(DatumGetIntervalP(spi_value(i, 2, &isnull)),
											   "keep_dead", PG_INT64_MIN, PG_INT64_MAX);
		q->oldest_died_at = DatumGetTimestampTz(spi_value(i, 3, &isnull));
		if (!isnull)
			kept++;
	}
	spi_end(&scope);
	return kept;
}

/*
 * Delete old dead jobs, one queue at a time. If a DELETE hits its row limit, stop and continue in
 * the next transaction.
 */
static void
trim_dead_letters(void)
{
	static SpiStatement delete_dead = {
		.sql = "DELETE FROM jobq_internal.dead_letter"
			   " WHERE ctid = ANY (ARRAY(SELECT ctid FROM jobq_internal.dead_letter"
			   " WHERE queue_id = $3 AND died < $1 AND died >= $2 AND " MAY_EXPIRE(
				   "$3") " ORDER BY died LIMIT 1000 FOR UPDATE SKIP LOCKED))"
						 " RETURNING died, id",
		.expected = SPI_OK_DELETE_RETURNING,
		.nargs = 3,
		.argtypes = {TIMESTAMPTZOID, TIMESTAMPTZOID, INT4OID}};
	DeadLetterRetention *queues;
	int n;
	TimestampTz now = clock_now();
	bool more = false;

	if (!try_lock_job_tables(TABLE_DEAD_LETTER))
	{
		end_pass();
		return;
	}
	n = list_queues_with_dead_jobs(&queues);
	for (int i = 0; i < n && !more; i++)
	{
		SpiScope scope;
		uint64 deleted;
		QueueInfo *queue;

		if (timestamp_add(queues[i].oldest_died_at, queues[i].keep_dead_usecs) > now)
		{
			request_pass_at(timestamp_add(queues[i].oldest_died_at, queues[i].keep_dead_usecs));
			continue;
		}
		spi_begin(&scope);
		spi_force_index_scans();
		deleted = delete_batch(&delete_dead, queues[i].queue_id,
							   timestamp_add(now, -queues[i].keep_dead_usecs));
		spi_end(&scope);
		queue = queue_by_id(queues[i].queue_id);
		if (queue && deleted > 0)
			xact_add_to_counter(queue, COUNT_DEAD, -(int64) deleted);
		/* Rows that are locked or not yet old enough will be handled by a later pass. */
		more = deleted == MAX_ROWS_PER_DELETE;
		request_pass_at(now);
	}
	if (!more)
		end_pass();
}

/* Do one transaction's worth of trimming, starting a new pass if none is in progress. */
static void
trim_history_run(TaskContext *task)
{
	TimestampTz retain_until = outcome_retain_until(task->db);

	if (!task_begin_xact(task))
		return;
	if (stage == STAGE_IDLE)
	{
		last_pass_at = clock_now();
		earliest_needed_at = DT_NOEND;
		current_queue_id = -1;
		current_part = -1;
		outbox_deleted_up_to = DT_NOBEGIN;
		stage = STAGE_HISTORY_RINGS;
	}
	else /* the request may be for a stage that we have already finished */
		request_pass_at(task->requested_run_at);
	if (stage <= STAGE_HISTORY_FAR && retain_until > clock_now())
	{
		request_pass_at(retain_until);
		stage = STAGE_RATES;
	}
	/*
	 * On error, advance to the next table or stage, so that one bad table can't block the remaining
	 * cleanup forever.
	 */
	PG_TRY();
	{
		switch (stage)
		{
			case STAGE_HISTORY_RINGS:
				trim_history_rings();
				break;
			case STAGE_HISTORY_FAR:
				trim_history_far();
				break;
			case STAGE_RATES:
				trim_group_rates();
				break;
			case STAGE_OUTBOX:
				trim_outbox();
				break;
			case STAGE_DAILY:
				trim_daily(task->db);
				break;
			default:
				trim_dead_letters();
				break;
		}
	}
	PG_CATCH();
	{
		request_pass_at(clock_now());
		if (stage == STAGE_DEAD_LETTERS)
			end_pass();
		else if (stage != STAGE_HISTORY_RINGS || current_part == NUM_HISTORY_RING_TABLES)
			stage++;
		PG_RE_THROW();
	}
	PG_END_TRY();
	task_commit_xact(task);
	if (stage != STAGE_IDLE)
	{
		task->next_run_at = DT_NOBEGIN;
		return;
	}
	task->next_run_at = next_pass_at;
	SpinLockAcquire(&task->db->mutex);
	last_activity = task->db->activity_count;
	SpinLockRelease(&task->db->mutex);
}

const SchedulerTask trim_history = {.name = "trim history",
									.run = trim_history_run,
									.due_time = next_due_time,
									.allows_idle_exit = true};
