/*-------------------------------------------------------------------------
 *
 * trim_history.c
 *		Deletes history that has expired, old dead letters, and other rows that
 *		are no longer needed.
 *
 * A pass goes through the ring of history tables, history_far, the rates and the dead letters. Each
 * transaction does a limited part of it. The pass finds out when the next one is needed, so that an
 * idle database needs no scheduler until then.
 *
 * The task empties a table of the ring with TRUNCATE. It takes the lock for this only if no other
 * transaction uses the table, so completions and pg_dump never wait for it. Usually all rows of the
 * table are of one day. But if no pass has run for a month, there can be newer rows, too. So the
 * task first checks every row, in many transactions. If current completions can write to the table,
 * the task checks it again with the lock.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/table.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/rel.h"

#include "base/clock.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "maintenance/task.h"
#include "transaction/xact.h"

#define TRIM_PAUSE (60 * USECS_PER_SEC) /* the shortest time between two passes */
#define TRIM_OFTEN USECS_PER_HOUR       /* between two passes while there is activity */
#define TRIM_ROWS 1000     /* the limit of each DELETE; the statements contain it, too */
#define CHECK_BLOCKS 1000  /* blocks to check in one transaction */
#define LOCKED_BLOCKS 4096 /* blocks to check with the exclusive lock at most */
#define KEEP_RECEIVED (30 * USECS_PER_DAY) /* how long jobs of other databases are known */

typedef enum TrimStage
{
	STAGE_IDLE,
	STAGE_RING,  /* find the tables of the ring that have expired */
	STAGE_TABLE, /* check every row of one of them, then empty it */
	STAGE_FAR,   /* delete from history_far */
	STAGE_RATES, /* delete rates of groups */
	STAGE_DAILY, /* see trim_daily() */
	STAGE_DEAD   /* delete dead letters */
} TrimStage;

static TrimStage stage = STAGE_IDLE;
static TimestampTz next_pass;   /* set at the end of a pass */
static TimestampTz next_needed; /* when the next pass is needed, as far as this one has found out */
static TimestampTz last_pass = 0;
static uint64 last_activity = 0;   /* db->activity at the end of the last pass */
static bool expired[HISTORY_RING]; /* tables of the ring whose first row has expired */
static int table = 0;              /* the table of the ring that is checked or emptied */
static BlockNumber checked;        /* number of its blocks that contain no row to keep */

/*
 * This pass has deleted all rows up to this time from the dead letters of deleted_queue, or from
 * history_far. The next DELETE begins there, and does not read the dead index entries again.
 */
static TimestampTz deleted_to;
static int32 deleted_queue; /* 0: history_far */

/*
 * Returns when to begin a pass because there was activity. The last pass has not seen newer jobs,
 * and no commit requests a pass from a scheduler that is never idle.
 */
static TimestampTz
due(TaskRun *task)
{
	uint64 activity;

	SpinLockAcquire(&task->db->mutex);
	activity = task->db->activity;
	SpinLockRelease(&task->db->mutex);
	return stage == STAGE_IDLE && activity != last_activity ? last_pass + TRIM_OFTEN : DT_NOEND;
}

/* Returns the number of the day that contains a time. */
static int64
day_of(TimestampTz t)
{
	return t / USECS_PER_DAY - (t % USECS_PER_DAY < 0 ? 1 : 0);
}

/* Returns when the current day began, in UTC. */
static TimestampTz
today(void)
{
	return (TimestampTz) day_of(clock_now()) * USECS_PER_DAY;
}

/* Notes that there is something to delete at a time. */
static void
need_pass_at(TimestampTz t)
{
	next_needed = Min(next_needed, t);
}

/* Ends a pass, and sets the time of the next one. */
static void
end_pass(void)
{
	TimestampTz soonest = clock_now() + TRIM_PAUSE;

	stage = STAGE_IDLE;
	next_pass = TIMESTAMP_IS_NOEND(next_needed) ? next_needed : Max(next_needed, soonest);
}

/*
 * Returns the number of blocks of a table, and locks it until the end of the transaction. If
 * another transaction has locked the table exclusively, sets *busy and returns 0.
 */
static BlockNumber
table_blocks(JobqTable which, bool *busy)
{
	Oid oid = installation_table_oid(which);
	Relation rel;
	BlockNumber blocks;

	*busy = !ConditionalLockRelationOid(oid, AccessShareLock);
	if (*busy)
		return 0;
	rel = table_open(oid, NoLock);
	blocks = RelationGetNumberOfBlocks(rel);
	table_close(rel, NoLock);
	return blocks;
}

/* Finds the tables of the ring that have expired. Their first row shows this. */
static void
find_expired_tables(void)
{
	SpiScope scope;

	for (int i = 0; i < HISTORY_RING; i++)
	{
		bool busy;
		bool isnull;
		char *sql = psprintf("SELECT expiry FROM jobq.history_%d LIMIT 1", i);

		expired[i] = false;
		if (table_blocks(TABLE_HISTORY + i, &busy) == 0)
		{
			if (busy)
				need_pass_at(clock_now());
			continue;
		}
		spi_begin(&scope);
		/* The table has only dead rows, so it can be emptied, too. */
		if (spi_run_once(sql, SPI_OK_SELECT, 0, NULL, NULL, NULL) == 0)
			expired[i] = true;
		else
		{
			TimestampTz expiry = DatumGetTimestampTz(spi_value(0, 1, &isnull));

			expired[i] = expiry < today();
			if (!expired[i])
				need_pass_at((day_of(expiry) + 1) * USECS_PER_DAY);
		}
		spi_end(&scope);
	}
	table = -1;
}

/* Advances to the next table that has expired. If there is none, advances to the next stage. */
static void
next_table(void)
{
	checked = 0;
	while (++table < HISTORY_RING)
	{
		if (expired[table])
		{
			stage = STAGE_TABLE;
			return;
		}
	}
	stage = STAGE_FAR;
}

/*
 * Returns true if the current table has a row to keep in the blocks from `from` up to `to`, without
 * `to`.
 */
static bool
has_unexpired(BlockNumber from, BlockNumber to)
{
	Oid types[3] = {TIDOID, TIDOID, TIMESTAMPTZOID};
	ItemPointerData tids[2];
	Datum values[3];
	char *sql = psprintf(
		"SELECT 1 FROM jobq.history_%d WHERE ctid >= $1 AND ctid < $2 AND expiry >= $3 LIMIT 1",
		table);
	SpiScope scope;
	bool found;

	ItemPointerSet(&tids[0], from, 0);
	ItemPointerSet(&tids[1], to, 0);
	values[0] = PointerGetDatum(&tids[0]);
	values[1] = PointerGetDatum(&tids[1]);
	values[2] = TimestampTzGetDatum(today());
	spi_begin(&scope);
	found = spi_run_once(sql, SPI_OK_SELECT, 3, types, values, NULL) > 0;
	spi_end(&scope);
	return found;
}

/*
 * Empties the current table. Returns false, and does nothing, if other transactions use it or if it
 * may have got a row to keep since it was checked.
 */
static bool
truncate_table(BlockNumber blocks)
{
	bool busy;
	bool closed;
	SpiScope scope;

	if (!ConditionalLockRelationOid(installation_table_oid(TABLE_HISTORY + table),
									AccessExclusiveLock))
		return false;
	/*
	 * Completions can have written to every table of the ring but that of yesterday. This is
	 * computed with the lock, because midnight may just have passed.
	 */
	closed = table == (day_of(clock_now()) + HISTORY_RING - 1) % HISTORY_RING;
	if (table_blocks(TABLE_HISTORY + table, &busy) != blocks)
		return false;
	if (!closed && (blocks > LOCKED_BLOCKS || has_unexpired(0, blocks)))
		return false;
	spi_begin(&scope);
	(void) spi_run_once(psprintf("TRUNCATE jobq.history_%d", table), SPI_OK_UTILITY, 0, NULL, NULL,
						NULL);
	spi_end(&scope);
	return true;
}

/* Checks a part of the current table, and empties the table after its last part. */
static void
work_on_table(void)
{
	bool busy;
	BlockNumber blocks = table_blocks(TABLE_HISTORY + table, &busy);
	BlockNumber to = Min(blocks, checked + CHECK_BLOCKS);

	if (busy)
	{
		need_pass_at(clock_now());
		next_table();
	}
	else if (checked < blocks && has_unexpired(checked, to))
	{
		/* The table has rows of several days. It is emptied when the last one has expired. */
		need_pass_at(today() + USECS_PER_DAY);
		next_table();
	}
	else if ((checked = to) >= blocks)
	{
		if (!truncate_table(blocks))
			need_pass_at(clock_now());
		next_table();
	}
}

/*
 * Runs a DELETE with RETURNING for rows older than `before`, and returns how many it has deleted.
 * queue_id is 0 for history_far. The caller has called spi_begin().
 */
static uint64
delete_batch(SpiStatement *statement, int32 queue_id, TimestampTz before)
{
	Datum values[3];
	uint64 n;
	bool isnull;

	if (deleted_queue != queue_id)
		deleted_to = DT_NOBEGIN;
	deleted_queue = queue_id;
	values[0] = TimestampTzGetDatum(before);
	values[1] = TimestampTzGetDatum(deleted_to);
	values[2] = Int32GetDatum(queue_id);
	n = spi_run(statement, values, NULL);
	for (uint64 i = 0; i < n; i++)
		deleted_to = Max(deleted_to, DatumGetTimestampTz(spi_value(i, 1, &isnull)));
	return n;
}

/*
 * Locks a table for a DELETE until the end of the transaction. If another transaction has locked it
 * against that, returns false, and the next pass begins soon.
 */
static bool
lock_to_delete(JobqTable which)
{
	if (ConditionalLockRelationOid(installation_table_oid(which), RowExclusiveLock))
		return true;
	need_pass_at(clock_now());
	return false;
}

/*
 * Deletes expired rows from history_far, which has the jobs whose history is kept for longer than
 * the ring covers.
 */
static void
trim_far(void)
{
	static SpiStatement delete_far = {
		.sql = "DELETE FROM jobq.history_far WHERE ctid = ANY (ARRAY("
			   "SELECT ctid FROM jobq.history_far WHERE expiry < $1 AND expiry >= $2"
			   " ORDER BY expiry LIMIT 1000 FOR UPDATE SKIP LOCKED)) RETURNING expiry",
		.result = SPI_OK_DELETE_RETURNING,
		.nargs = 2,
		.argtypes = {TIMESTAMPTZOID, TIMESTAMPTZOID}};
	static SpiStatement first_far = {
		.sql =
			"SELECT expiry FROM jobq.history_far WHERE expiry < 'infinity' ORDER BY expiry LIMIT 1",
		.result = SPI_OK_SELECT};
	SpiScope scope;
	bool isnull;

	if (!lock_to_delete(TABLE_HISTORY_FAR))
	{
		stage = STAGE_RATES;
		return;
	}
	spi_begin(&scope);
	if (delete_batch(&delete_far, 0, clock_now()) < TRIM_ROWS)
	{
		if (spi_run(&first_far, NULL, NULL) > 0)
			need_pass_at(DatumGetTimestampTz(spi_value(0, 1, &isnull)));
		stage = STAGE_RATES;
	}
	spi_end(&scope);
}

/*
 * Deletes the rates of groups whose next job may start at any time. Without a row, it may do so,
 * too.
 */
static void
trim_rates(void)
{
	static SpiStatement delete_rates = {
		.sql =
			"DELETE FROM jobq.group_rate WHERE ctid = ANY (ARRAY(SELECT ctid FROM jobq.group_rate"
			" WHERE next_at < $1 LIMIT 1000 FOR UPDATE SKIP LOCKED))",
		.result = SPI_OK_DELETE,
		.nargs = 1,
		.argtypes = {TIMESTAMPTZOID}};
	static SpiStatement first_rate = {.sql = "SELECT min(next_at) FROM jobq.group_rate",
									  .result = SPI_OK_SELECT};
	Datum now = TimestampTzGetDatum(clock_now());
	SpiScope scope;
	bool isnull;

	if (!lock_to_delete(TABLE_GROUP_RATE))
	{
		stage = STAGE_DAILY;
		return;
	}
	spi_begin(&scope);
	if (spi_run(&delete_rates, &now, NULL) < TRIM_ROWS)
	{
		TimestampTz next;

		(void) spi_run(&first_rate, NULL, NULL);
		next = DatumGetTimestampTz(spi_value(0, 1, &isnull));
		if (!isnull)
			need_pass_at(next);
		stage = STAGE_DAILY;
	}
	spi_end(&scope);
}

/*
 * Once a day, deletes rows that are out of date and that no index finds, so this reads two whole
 * tables. db remembers when it was done, since a scheduler may run only for seconds.
 *
 * - Signals of jobs that are neither live nor dead letters. Usually a job's end deletes its
 *   signals. But it leaves those that another transaction has locked, and the end of a dead letter
 *   leaves them all.
 * - Jobs of other databases that have become jobs here. Until then, their rows are needed if the
 *   other database sends them again, and to find the jobs that others name with after.
 */
static void
trim_daily(DbSlot *db)
{
	static SpiStatement delete_signals = {
		.sql = "DELETE FROM jobq.step WHERE ctid = ANY (ARRAY(SELECT ctid FROM jobq.step s"
			   " WHERE kind = 'w' AND at < $1"
			   " AND NOT EXISTS (SELECT FROM jobq.job j WHERE j.id = s.job_id)"
			   " AND NOT EXISTS (SELECT FROM jobq.dead_letter d WHERE d.id = s.job_id)"
			   " LIMIT 1000 FOR UPDATE SKIP LOCKED))",
		.result = SPI_OK_DELETE,
		.nargs = 1,
		.argtypes = {TIMESTAMPTZOID}};
	static SpiStatement delete_received = {
		.sql = "DELETE FROM jobq.outbox WHERE ctid = ANY (ARRAY(SELECT ctid FROM jobq.outbox"
			   " WHERE received < $1 AND error IS NULL LIMIT 1000 FOR UPDATE SKIP LOCKED))",
		.result = SPI_OK_DELETE,
		.nargs = 1,
		.argtypes = {TIMESTAMPTZOID}};
	TimestampTz now = clock_now();
	Datum before = TimestampTzGetDatum(now - USECS_PER_HOUR);
	bool more = false;

	/* A time in the future means that the clock was set back. */
	if (db->last_daily_trim <= now && now - db->last_daily_trim < USECS_PER_DAY)
	{
		stage = STAGE_DEAD;
		return;
	}
	if (lock_to_delete(TABLE_STEP))
		more = spi_run_alone(&delete_signals, &before, NULL) == TRIM_ROWS;
	before = TimestampTzGetDatum(now - KEEP_RECEIVED);
	if (lock_to_delete(TABLE_OUTBOX))
		more |= spi_run_alone(&delete_received, &before, NULL) == TRIM_ROWS;
	if (more)
		return; /* the next transaction continues */
	db->last_daily_trim = now;
	stage = STAGE_DEAD;
}

/* A dead letter that blocks its group is kept, because unblock_group() may still need it. */
#define NOT_BLOCKING \
	"id NOT IN (SELECT h.dead_job FROM jobq.blocked_group h WHERE h.dead_job IS NOT NULL)"

typedef struct DeadQueue
{
	int32 id;
	int64 keep;         /* the setting keep_dead, in microseconds */
	TimestampTz oldest; /* when its oldest dead letter died */
} DeadQueue;

/*
 * Sets *queues to an array of the queues that have dead letters and delete them after some time.
 * Returns their number.
 */
static int
dead_queues(DeadQueue **queues)
{
	static SpiStatement statement = {
		.sql = "SELECT q.id, q.keep_dead, (SELECT d.died FROM jobq.dead_letter d"
			   " WHERE d.queue_id = q.id AND " NOT_BLOCKING " ORDER BY d.died LIMIT 1)"
			   " FROM jobq.queue q WHERE q.keep_dead IS NOT NULL",
		.result = SPI_OK_SELECT};
	SpiScope scope;
	int n;
	int kept = 0;

	spi_begin(&scope);
	n = (int) spi_run(&statement, NULL, NULL);
	*queues = MemoryContextAlloc(scope.caller, Max(n, 1) * sizeof(DeadQueue));
	for (int i = 0; i < n; i++)
	{
		DeadQueue *q = &(*queues)[kept];
		bool isnull;

		q->id = DatumGetInt32(spi_value(i, 1, &isnull));
		q->keep = interval_usecs(DatumGetIntervalP(spi_value(i, 2, &isnull)), "keep_dead",
								 PG_INT64_MIN, PG_INT64_MAX);
		q->oldest = DatumGetTimestampTz(spi_value(i, 3, &isnull));
		if (!isnull)
			kept++;
	}
	spi_end(&scope);
	return kept;
}

/*
 * Deletes old dead letters, queue by queue. Stops when one DELETE has reached its limit, because
 * the next transaction continues.
 */
static void
trim_dead(void)
{
	static SpiStatement delete_dead = {
		.sql =
			"DELETE FROM jobq.dead_letter WHERE ctid = ANY (ARRAY(SELECT ctid FROM jobq.dead_letter"
			" WHERE queue_id = $3 AND died < $1 AND died >= $2 AND " NOT_BLOCKING
			" ORDER BY died LIMIT 1000 FOR UPDATE SKIP LOCKED))"
			" RETURNING died",
		.result = SPI_OK_DELETE_RETURNING,
		.nargs = 3,
		.argtypes = {TIMESTAMPTZOID, TIMESTAMPTZOID, INT4OID}};
	DeadQueue *queues;
	int n;
	TimestampTz now = clock_now();
	bool more = false;

	if (!lock_to_delete(TABLE_DEAD_LETTER))
	{
		end_pass();
		return;
	}
	n = dead_queues(&queues);
	for (int i = 0; i < n && !more; i++)
	{
		SpiScope scope;
		uint64 deleted;
		QueueInfo *queue;

		if (timestamp_add(queues[i].oldest, queues[i].keep) > now)
		{
			need_pass_at(timestamp_add(queues[i].oldest, queues[i].keep));
			continue;
		}
		spi_begin(&scope);
		deleted = delete_batch(&delete_dead, queues[i].id, timestamp_add(now, -queues[i].keep));
		spi_end(&scope);
		queue = queue_by_id(queues[i].id);
		if (queue && deleted > 0)
			xact_count(queue, COUNT_DEAD, -(int64) deleted);
		/* Rows that are locked, or not old enough yet, are left to the next pass. */
		more = deleted == TRIM_ROWS;
		need_pass_at(now);
	}
	if (!more)
		end_pass();
}

/* Does one part of a pass in a transaction, and begins a pass if none is running. */
static void
run(TaskRun *task)
{
	TrimStage before = stage;

	if (!task_begin(task))
		return;
	if (stage == STAGE_IDLE)
	{
		next_needed = DT_NOEND;
		deleted_queue = -1;
		stage = STAGE_RING;
	}
	/*
	 * After an error, continue with the next table or stage. So a table that cannot be emptied does
	 * not prevent the rest forever.
	 */
	PG_TRY();
	{
		switch (stage)
		{
			case STAGE_RING:
				find_expired_tables();
				next_table();
				break;
			case STAGE_TABLE:
				work_on_table();
				break;
			case STAGE_FAR:
				trim_far();
				break;
			case STAGE_RATES:
				trim_rates();
				break;
			case STAGE_DAILY:
				trim_daily(task->db);
				break;
			default:
				trim_dead();
				break;
		}
	}
	PG_CATCH();
	{
		need_pass_at(clock_now());
		if (before == STAGE_TABLE)
			next_table();
		else if (stage == STAGE_FAR)
			stage = STAGE_RATES;
		else if (stage == STAGE_RATES || stage == STAGE_DAILY)
			stage++;
		else
			end_pass();
		PG_RE_THROW();
	}
	PG_END_TRY();
	task_end(task);
	if (stage != STAGE_IDLE)
	{
		task->next = DT_NOBEGIN;
		return;
	}
	task->next = next_pass;
	last_pass = clock_now();
	SpinLockAcquire(&task->db->mutex);
	last_activity = task->db->activity;
	SpinLockRelease(&task->db->mutex);
}

const SchedulerTask trim_history = {.name = "trim history",
									.run = run,
									.due = due,
									.is_tidying = true};
