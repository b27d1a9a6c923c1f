/*-------------------------------------------------------------------------
 *
 * queue_stats.c
 *		The counters of each queue and its oldest job, for the view jobq.queues and the metrics.
 *
 * The counters come from shared memory if they are exact there. Otherwise, the jobs are counted in
 * the tables. The oldest ready job is one of the first tickets of the priorities, which the claim
 * cursors help to find. So the search does not depend on the number of waiting jobs.
 *
 * These functions write no rows and take only AccessShareLock, so they also work on a standby.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/tuplestore.h"

#include "base/clock.h"
#include "base/guc.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "monitoring/queue_stats.h"
#include "shmem/claim_cursor.h"
#include "store/store.h"

PG_FUNCTION_INFO_V1(jobq_queue_counts);

/* Columns of _queue_counts(). It returns all counters but those of groups. */
#define COUNTS_COLUMNS 21

/* Rates are averages over at least this time, in microseconds. */
#define SHORTEST_SAMPLE (USECS_PER_SEC / 2)

/*
 * Sets *sample to the totals of the queue at a time at least SHORTEST_SAMPLE ago, or to zeroes if
 * there is no such sample. Also takes a new sample if the newest one is old enough. All sessions
 * share the two samples of a slot. The caller holds the mutex of the slot.
 */
static void
take_sample(QueueSlot *slot, TimestampTz now, TotalsSample *sample)
{
	TotalsSample *newest = &slot->samples[1];

	if (newest->at > now)
		memset(slot->samples, 0, sizeof(slot->samples)); /* the clock was turned back */
	if (newest->at == 0 || now - newest->at >= SHORTEST_SAMPLE)
	{
		slot->samples[0] = *newest;
		newest->at = now;
		memcpy(newest->totals, &slot->counts[NUM_GAUGES], sizeof(newest->totals));
		for (int i = 0; i < NUM_TIMES; i++)
		{
			newest->time_counts[i] = histogram_count(&slot->times[i]);
			newest->time_sums[i] = slot->times[i].sum;
		}
	}
	*sample = slot->samples[0];
}

/*
 * Reads the slot of a queue. If the queue has none, all counters are 0 and not exact. Sets
 * stats->sample only if now is not DT_NOBEGIN.
 */
static void
read_slot(DbSlot *db, QueueInfo *queue, TimestampTz now, QueueStats *stats)
{
	QueueSlot *slot = queue->slot;

	memset(stats, 0, sizeof(*stats));
	stats->queue = queue;
	stats->next_due = DT_NOBEGIN;
	stats->oldest_ready = DT_NOEND;
	if (slot == NULL)
		return;
	SpinLockAcquire(&slot->mutex);
	if (slot->db_oid == MyDatabaseId && slot->queue_id == queue->id)
	{
		stats->exact = slot->exact && TIMESTAMP_IS_NOEND(db->tasks[TASK_RECOUNT_JOBS].next);
		memcpy(stats->counts, slot->counts, sizeof(stats->counts));
		memcpy(stats->times, slot->times, sizeof(stats->times));
		stats->next_due = slot->next_due;
		stats->alerted = slot->alerted;
		if (!TIMESTAMP_IS_NOBEGIN(now))
			take_sample(slot, now, &stats->sample);
	}
	SpinLockRelease(&slot->mutex);
	stats->claims = pg_atomic_read_u64(&slot->claims);
	stats->claim_buffers = pg_atomic_read_u64(&slot->claim_buffers);
}

/* Reads from the tables what the slot of the queue does not know. */
static void
complete(QueueStats *stats)
{
	static SpiStatement count = {
		.sql =
			"SELECT (SELECT count(*) FROM jobq.ready WHERE queue_id = $1 AND group_id IS NULL)"
			" + (SELECT count(*) FROM jobq.job_group g"
			" JOIN jobq.group_backlog l ON l.group_id = g.id WHERE g.queue_id = $1),"
			" (SELECT count(*) FROM jobq.delayed WHERE queue_id = $1"
			" AND coalesce(group_id, 0) = 0 AND visible_at < 'infinity' AND suspended IS NOT TRUE),"
			" (SELECT count(*) FROM jobq.lease l"
			" CROSS JOIN LATERAL unnest(l.job_ids) u(id)"
			" JOIN jobq.job j ON j.id = u.id"
			" WHERE l.queue_id = $1),"
			" (SELECT count(*) FROM jobq.dead_letter WHERE queue_id = $1),"
			" (SELECT count(*) FROM jobq.job_group WHERE queue_id = $1),"
			" (SELECT count(*) FROM jobq.ready WHERE queue_id = $1 AND lane IN (2, 3, 5)),"
			" (SELECT count(*) FROM jobq.lease WHERE queue_id = $1 AND group_id > 0),"
			" (SELECT count(*) FROM jobq.lease WHERE queue_id = $1 AND group_id > 0 AND draining),"
			" (SELECT count(*) FROM jobq.blocked_group WHERE queue_id = $1),"
			" (SELECT count(*) FROM jobq.delayed WHERE queue_id = $1 AND visible_at = 'infinity'),"
			" (SELECT count(*) FROM jobq.ready WHERE queue_id = $1 AND lane IN (4, 5)),"
			" (SELECT count(*) FROM jobq.delayed WHERE queue_id = $1 AND suspended)",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	static SpiStatement due = {
		.sql =
			"SELECT visible_at FROM jobq.delayed WHERE queue_id = $1 ORDER BY visible_at LIMIT 1",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum id = Int32GetDatum(stats->queue->id);
	SpiScope scope;
	bool isnull;

	if (stats->exact && !TIMESTAMP_IS_NOBEGIN(stats->next_due))
		return;
	spi_begin(&scope);
	if (!stats->exact)
	{
		(void) spi_run(&count, &id, NULL);
		for (int i = 0; i < NUM_GAUGES; i++)
			stats->counts[i] = DatumGetInt64(spi_value(0, i + 1, &isnull));
	}
	if (TIMESTAMP_IS_NOBEGIN(stats->next_due))
	{
		stats->next_due = DT_NOEND;
		if (spi_run(&due, &id, NULL) > 0)
			stats->next_due = DatumGetTimestampTz(spi_value(0, 1, &isnull));
	}
	spi_end(&scope);
}

/* The search for the first tickets. It opens the tables once for all queues. */
typedef struct HeadSearch
{
	StoreTable *ready;
	StoreTable *backlog; /* NULL: not opened yet */
	StoreTable *job;
	TupleTableSlot *slot; /* for rows of job */
	Snapshot snapshot;
	QueueStats *stats;
} HeadSearch;

/*
 * Replaces the job in the ticket of a group by the first job in the backlog of the group. Returns
 * false if the backlog is empty.
 */
static bool
take_group_head(HeadSearch *search, Ticket *ticket)
{
	BacklogRow head;
	bool found;

	if (search->backlog == NULL)
		search->backlog = store_open_read(TABLE_GROUP_BACKLOG);
	found = store_backlog_head(search->backlog, search->snapshot, ticket->group_id,
							   ticket->from_group_seq, &head);
	ticket->job_id = head.job_id;
	ticket->job_tid = head.job_tid;
	return found;
}

/*
 * Finds the first visible ticket with a sequence number from lo to hi, and updates the statistics
 * of the queue. start is the start of the claim cursor. If it is negative, the distance from it is
 * not measured: only tickets of groups with turns left have negative numbers (jobs/group_turn.c).
 */
static void
search_range(HeadSearch *search, int lane, int priority, int64 lo, int64 hi, int64 start)
{
	QueueStats *stats = search->stats;
	StoreScan scan;
	Ticket ticket = {.job_id = 0};
	bool found;

	store_ready_scan(&scan, search->ready, search->snapshot, stats->queue->id, lane, priority, lo,
					 hi);
	found = store_scan_next(&scan);
	if (found)
		store_ticket_read(TABLE_READY, scan.slot, &ticket);
	store_scan_end(&scan);
	if (found && start >= 0)
		stats->cursor_distance = Max(stats->cursor_distance, ticket.seq - start);
	if (found && ticket.group_id > 0)
		found = take_group_head(search, &ticket);
	if (found && store_job_fetch(search->job, search->snapshot, ticket.job_id, &ticket.job_tid,
								 search->slot))
	{
		TimestampTz created = DatumGetTimestampTz(slot_value(search->slot, Anum_job_created));

		stats->oldest_ready = Min(stats->oldest_ready, created);
	}
}

/* Finds the first tickets of each priority of a lane. */
static void
search_lane(HeadSearch *search, int lane)
{
	QueueInfo *queue = search->stats->queue;
	uint32 lost;
	bool known = queue->slot && claim_cursor_lane_known(queue->slot, lane, &lost);
	int above = PG_INT16_MIN - 1;
	int16 priority;
	CursorScan scan;

	for (;;)
	{
		int64 start = PG_INT64_MIN;

		CHECK_FOR_INTERRUPTS();
		if (known)
		{
			if (!claim_cursor_first(queue->slot, queue->id, lane, above, &scan))
				break;
			priority = scan.priority;
			start = scan.start;
			search->stats->cursor_intervals += scan.nopen;
			for (int i = 0; i < scan.nopen; i++)
				search_range(search, lane, priority, scan.open[i].lo, scan.open[i].hi,
							 PG_INT64_MIN);
		}
		else if (!store_ready_next_priority(search->ready, search->snapshot, queue->id, lane, above,
											&priority))
			break;
		search_range(search, lane, priority, start, PG_INT64_MAX, start);
		above = priority;
	}
}

/*
 * Finds the first tickets of n queues. Sets the last fields of their QueueStats: the creation time
 * of the oldest ready job, and how much of the index a claim must scan before it finds a ticket.
 */
void
queue_stats_heads(QueueStats *stats, int n)
{
	HeadSearch search = {0};

	search.ready = store_open_read(TABLE_READY);
	search.job = store_open_read(TABLE_JOB);
	search.slot = store_read_slot(search.job);
	for (int i = 0; i < n; i++)
	{
		search.stats = &stats[i];
		if (search.stats->counts[COUNT_READY] == 0)
			continue;
		search.snapshot = store_snapshot();
		for (int lane = 0; lane < NUM_LANES; lane++)
			search_lane(&search, lane);
		store_snapshot_done(search.snapshot);
	}
	ExecDropSingleTupleTableSlot(search.slot);
	store_close(search.backlog);
	store_close(search.job);
	store_close(search.ready);
}

/* Returns the counters of a queue in *stats. Leaves out what queue_stats_heads() finds. */
void
queue_stats_counts(DbSlot *db, QueueInfo *queue, QueueStats *stats)
{
	read_slot(db, queue, DT_NOBEGIN, stats);
	complete(stats);
}

/*
 * Returns the counters of all queues that the current user may see, in the order of their ids. The
 * result is a new array of *n elements in the current memory context. Leaves out what
 * queue_stats_heads() finds.
 *
 * If now is not DT_NOBEGIN, also returns an earlier sample of the totals, and may take a new one.
 */
QueueStats *
queue_stats_collect(DbSlot *db, TimestampTz now, int *n)
{
	int32 *ids;
	int queues = queue_ids(CurrentMemoryContext, &ids);
	QueueStats *stats =
		MemoryContextAllocHuge(CurrentMemoryContext, Max(queues, 1) * sizeof(QueueStats));
	bool all_exact = true;

	*n = 0;
	for (int i = 0; i < queues; i++)
	{
		QueueInfo *queue = queue_by_id(ids[i]);

		CHECK_FOR_INTERRUPTS();
		if (queue == NULL || !privileges_has(queue, PRIVILEGES_SEE))
			continue;
		read_slot(db, queue, now, &stats[*n]);
		all_exact &= stats[*n].exact || queue->slot == NULL;
		complete(&stats[*n]);
		(*n)++;
	}
	/* The scheduler counts the jobs and makes the counters exact. */
	if (!all_exact && jobq_enabled && !RecoveryInProgress() && installation_is_adopted())
		shmem_wake_scheduler(db);
	return stats;
}

static void
put_row(ReturnSetInfo *rsinfo, QueueStats *stats, TimestampTz totals_since)
{
	static const JobqCounter states[] = {COUNT_READY,   COUNT_DELAYED, COUNT_SUSPENDED,
										 COUNT_PENDING, COUNT_ACTIVE,  COUNT_DEAD,
										 COUNT_SUSPECTS};
	Datum values[COUNTS_COLUMNS];
	bool nulls[COUNTS_COLUMNS] = {false};
	int n = 0;

	values[n++] = Int32GetDatum(stats->queue->id);
	for (int i = 0; i < lengthof(states); i++)
		values[n++] = Int64GetDatum(stats->counts[states[i]]);
	for (int i = TOTAL_ENQUEUED; i < NUM_COUNTERS; i++)
		values[n++] = Int64GetDatum(stats->counts[i]);
	nulls[n] = TIMESTAMP_IS_NOEND(stats->oldest_ready);
	values[n++] = TimestampTzGetDatum(stats->oldest_ready);
	nulls[n] = TIMESTAMP_IS_NOBEGIN(stats->next_due) || stats->next_due >= JOBQ_NO_TIMEOUT;
	values[n++] = TimestampTzGetDatum(stats->next_due);
	values[n++] = BoolGetDatum(stats->exact);
	values[n++] = TimestampTzGetDatum(totals_since);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

/*
 * _queue_counts(): returns a row for each queue that the current user may see: its id, the number
 * of jobs in each state, the totals, the creation time of the oldest ready job, and when the next
 * delayed job is due. exact shows whether the counters come from shared memory. The totals count
 * from totals_since.
 */
Datum
jobq_queue_counts(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	DbSlot *db = call_check("_queue_counts", CALL_READS);
	QueueStats *stats;
	int n;

	InitMaterializedSRF(fcinfo, 0);
	if (rsinfo->setDesc->natts != COUNTS_COLUMNS)
		elog(ERROR, "_queue_counts() must return %d columns", COUNTS_COLUMNS);
	stats = queue_stats_collect(db, DT_NOBEGIN, &n);
	queue_stats_heads(stats, n);
	for (int i = 0; i < n; i++)
		put_row(rsinfo, &stats[i], db->totals_since);
	pfree(stats);
	return (Datum) 0;
}
