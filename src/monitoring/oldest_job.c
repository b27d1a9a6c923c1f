/*-------------------------------------------------------------------------
 *
 * oldest_job.c
 *		Find each queue's longest-waiting ready job.
 *
 * The oldest ungrouped job always has the first ticket in some lane and priority. Groups are
 * harder: a group's ticket moves to the back of its lane after each turn, and a leased group has no
 * ticket at all, so we have to scan the groups themselves.
 *
 * That scan can be pruned, because group IDs and job sequence numbers come from the same counter,
 * and a group gets its ID before any job joins it. Only a group whose ID is below the smallest
 * group_seq found so far can contain an older job.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/lanes.h"
#include "base/limits.h"
#include "jobs/claims/rate.h"
#include "jobs/groups/group_settings.h"
#include "monitoring/oldest_job.h"
#include "shmem/claim_cursor.h"
#include "store/store.h"
#include "store/store_entry_scan.h"
#include "store/store_group.h"
#include "store/store_group_use.h"
#include "store/store_ticket.h"

/* If a queue has more groups than this, we examine only the oldest ones. */
#define MAX_GROUPS_SCANNED 1000

/* Working state for oldest_job_find(). The tables stay open across all queues. */
typedef struct OldestJobSearch
{
	StoreTable *ready;
	StoreTable *delayed;
	StoreTable *job_group;
	StoreTable *blocked_group;
	StoreTable *usage_table;
	GroupSettingsTables group_tables;
	StoreTable *backlog;
	StoreTable *job;
	TupleTableSlot *job_slot; /* slot for tuples from the job table */
	Snapshot snapshot;
	QueueStats *stats;
	bool waiting_on_group; /* the current job is waiting behind other jobs in its group */
	char *group_key;       /* group of the oldest job so far, or NULL */
	int ntickets;          /* lower bound on the queue's ready tickets; exact for a lone group */
	int64 oldest_seq;      /* the smallest group_seq found in the queue so far */
} OldestJobSearch;

/*
 * Return true if a group's rate limit is what is holding its jobs back.
 *
 * If the group could otherwise start a job, we keep blaming the rate limit for a short grace period
 * after its next start time, to give the scheduler and a worker time to react. If they take longer
 * than the interval between job starts, the workers are the real bottleneck.
 */
static bool
group_is_rate_limited(OldestJobSearch *search, const text *key)
{
	QueueInfo *queue = search->stats->queue;
	GroupSettings settings;
	int64 grace_usecs;

	group_settings_read(&search->group_tables, queue, key, &settings);
	if (settings.rate.usecs_per_unit == 0)
		return false;
	grace_usecs = Min(Max(rate_cost_to_usecs(&settings.rate, 1), RATE_RECENT_THROTTLE_USECS / 10),
					  RATE_RECENT_THROTTLE_USECS);
	return group_rate_next_start_time(&search->group_tables, queue, key) >
		   clock_now() - (search->waiting_on_group ? 0 : grace_usecs);
}

/*
 * Record a ready job if it is the oldest so far. Only the ticket's job_id, job_tid and "since"
 * fields need to be valid.
 */
static void
update_oldest_job(OldestJobSearch *search, Ticket *ticket)
{
	QueueStats *stats = search->stats;
	text *group_key;

	if (!store_job_fetch(search->job, search->snapshot, ticket->job_id, &ticket->job_tid,
						 search->job_slot) ||
		store_ready_since(ticket, search->job_slot) >= stats->oldest_ready_at)
		return;
	stats->oldest_ready_at = store_ready_since(ticket, search->job_slot);
	group_key = slot_text(search->job_slot, Anum_job_group_key);
	stats->oldest_rate_limited = group_key && group_is_rate_limited(search, group_key);
	search->group_key = group_key ? text_to_cstring(group_key) : NULL;
	stats->oldest_group_key =
		search->waiting_on_group || stats->oldest_rate_limited ? search->group_key : NULL;
}

/*
 * Look for the oldest job in a group's backlog. The jobs at the front may have just been returned
 * from a lease, so keep scanning until we reach one that has never left the backlog.
 */
static void
find_oldest_in_backlog(OldestJobSearch *search, int64 group_id, int64 from_group_seq)
{
	StoreScan scan;
	ListCell *lc;

	foreach (lc, search->stats->failing_groups)
		if (*(int64 *) lfirst(lc) == group_id)
			return;
	store_backlog_scan(&scan, search->backlog, search->snapshot, group_id, from_group_seq);
	for (int n = 0; n <= JOBQ_MAX_LEASE_JOBS && store_scan_next(&scan); n++)
	{
		BacklogRow row;

		store_backlog_read(scan.slot, &row);
		if (row.not_before != 0)
			break;
		update_oldest_job(
			search, &(Ticket) {.job_id = row.job_id, .job_tid = row.job_tid, .since = row.since});
		if (row.since == 0)
		{
			int64 shard_bits = group_id - group_id % GROUP_SEQ_ID_RANGE;

			search->oldest_seq =
				Min(search->oldest_seq, shard_bits + row.group_seq % GROUP_SEQ_ID_RANGE);
			break;
		}
	}
	store_scan_end(&scan);
}

/*
 * Look for the oldest job in a group. In a parallel group, it could be at any priority. If the
 * group has a ticket, its next job is waiting only for a worker or for the group's rate limit.
 */
static void
find_oldest_in_group(OldestJobSearch *search, int64 group_id)
{
	GroupUseRow use;
	Ticket ticket;

	search->waiting_on_group = !store_ticket_find_by_group(TABLE_READY, search->ready,
														   search->snapshot, group_id, &ticket) &&
							   !store_ticket_find_by_group(TABLE_DELAYED, search->delayed,
														   search->snapshot, group_id, &ticket);
	if (!queue_is_parallel(search->stats->queue) ||
		!store_group_use_find(search->usage_table, search->snapshot, group_id, &use))
	{
		find_oldest_in_backlog(search, group_id, PG_INT64_MIN);
		return;
	}
	search->waiting_on_group = use.parked;
	for (int i = 0; i < use.heads.nheads; i++)
		find_oldest_in_backlog(search, group_id, use.heads.seqs[i]);
}

/*
 * Return true if a group is paused, blocked or cooling down, or if its first job is delayed. Such a
 * group's jobs aren't waiting for a worker, so we ignore them. A rate-limited group is not
 * considered on hold, for consistency with queue-level rate limits.
 */
static bool
group_is_on_hold(OldestJobSearch *search, int64 group_id, const text *key)
{
	QueueInfo *queue = search->stats->queue;
	BlockedGroup blocked;
	GroupRate rate;
	Ticket ticket;

	if (store_blocked_group_find(search->blocked_group, search->snapshot, group_id, &blocked))
		return true;
	if (queue->has_group_cool_downs &&
		store_group_cool_down_until(search->group_tables.cool_down, search->snapshot, queue->id,
									key) != 0)
		return true;
	if (queue_is_parallel(queue) ||
		!store_ticket_find_by_group(TABLE_DELAYED, search->delayed, search->snapshot, group_id,
									&ticket))
		return false;
	return !store_group_rate_find(search->group_tables.rate, search->snapshot, queue->id, key,
								  &rate) ||
		   rate.next_at < ticket.visible_at;
}

/* Scan the queue's groups that could contain a job older than any found so far. */
static void
search_groups(OldestJobSearch *search)
{
	int32 queue_id = search->stats->queue->id;
	bool by_id = search->stats->counts[COUNT_GROUPS] > MAX_GROUPS_SCANNED;
	ScanKeyData keys[2];
	StoreScan scan;
	int n = 0;

	/* Both indexes include the group ID, so newer groups are skipped without a heap fetch. */
	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyInit(&keys[1], by_id ? 1 : 3, BTLessEqualStrategyNumber, F_INT8LE,
				Int64GetDatum(search->oldest_seq));
	if (by_id)
		store_scan_begin(&scan, search->job_group, INDEX_JOB_GROUP_PKEY, search->snapshot, &keys[1],
						 1);
	else
		store_scan_begin(&scan, search->job_group, INDEX_JOB_GROUP_KEY, search->snapshot, keys, 2);
	while (n < MAX_GROUPS_SCANNED && store_scan_next(&scan))
	{
		int64 id = DatumGetInt64(slot_value(scan.slot, Anum_job_group_id));

		CHECK_FOR_INTERRUPTS();
		if (id > search->oldest_seq && by_id)
			break;
		if (id > search->oldest_seq ||
			DatumGetInt32(slot_value(scan.slot, Anum_job_group_queue_id)) != queue_id)
			continue;
		n++;
		if (!group_is_on_hold(search, id, slot_text(scan.slot, Anum_job_group_group_key)))
			find_oldest_in_group(search, id);
	}
	store_scan_end(&scan);
}

/*
 * Find the first visible ticket with a sequence number between lo and hi, and update the queue's
 * statistics from it.
 *
 * "start" is the claim cursor's position, used to measure cursor_distance. We skip the measurement
 * if it is negative, because negative sequence numbers are reserved for groups that have turns left
 * (see jobs/groups/group_turn.c).
 */
static void
search_range(OldestJobSearch *search, int lane, int priority, int64 lo, int64 hi, int64 start)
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
	search->ntickets += found;
	if (found && ticket.group_id > 0 && search->ntickets == 1)
		search->ntickets += store_scan_next(&scan);
	store_scan_end(&scan);
	if (found && start >= 0)
		stats->cursor_distance = Max(stats->cursor_distance, ticket.seq - start);
	if (found && ticket.group_id > 0)
		find_oldest_in_backlog(search, ticket.group_id, ticket.from_group_seq);
	else if (found)
		update_oldest_job(search, &ticket);
}

/* Examine the first tickets at each priority in a lane. */
static void
search_lane(OldestJobSearch *search, int lane)
{
	QueueInfo *queue = search->stats->queue;
	uint32 lost;
	bool have_cursor = queue->slot && claim_cursor_covers_lane(queue->slot, lane, &lost);
	int prev_priority = PG_INT16_MIN - 1;
	int16 priority;
	CursorScan scan;

	for (;;)
	{
		int64 start = PG_INT64_MIN;

		CHECK_FOR_INTERRUPTS();
		if (have_cursor)
		{
			if (!claim_cursor_next_priority(queue->slot, queue->id, lane, prev_priority, &scan))
				break;
			priority = scan.priority;
			start = scan.start_seq;
			search->stats->cursor_intervals += scan.nopen;
			for (int i = 0; i < scan.nopen; i++)
				search_range(search, lane, priority, scan.open_intervals[i].lo,
							 scan.open_intervals[i].hi, PG_INT64_MIN);
		}
		else if (!store_ready_next_priority(search->ready, search->snapshot, queue->id, lane,
											prev_priority, &priority))
			break;
		search_range(search, lane, priority, start, PG_INT64_MAX, start);
		prev_priority = priority;
	}
}

/*
 * Is the oldest job's group merely between two of its jobs? It then has a ticket for a moment. If
 * there are no others, workers are keeping up, and the job has been waiting for its group.
 */
static bool
group_is_between_jobs(const OldestJobSearch *search)
{
	QueueSlot *slot = search->stats->queue->slot;
	TimestampTz cutoff = clock_now() - NEXT_CLAIM_GRACE_USECS;
	TimestampTz last_finish_at;

	if (search->group_key == NULL || search->ntickets > 1 || slot == NULL)
		return false;
	SpinLockAcquire(&slot->mutex);
	last_finish_at = slot->last_finish_at;
	SpinLockRelease(&slot->mutex);
	return search->stats->oldest_ready_at < cutoff && cutoff < last_finish_at;
}

/*
 * For each of n queues, find the oldest ready job and measure how far a claim has to scan to reach
 * a ticket. The results are stored in the QueueStats.
 *
 * If we find a claimable job that has been ready since "cutoff" or earlier, we don't bother
 * scanning the groups for an even older one. Pass DT_NOBEGIN to always scan them.
 */
void
oldest_job_find(QueueStats *stats, int n, TimestampTz cutoff)
{
	OldestJobSearch search = {0};

	search.ready = store_open_read(TABLE_READY);
	search.delayed = store_open_read(TABLE_DELAYED);
	search.job_group = store_open_read(TABLE_JOB_GROUP);
	search.blocked_group = store_open_read(TABLE_BLOCKED_GROUP);
	search.usage_table = store_open_read(TABLE_GROUP_USE);
	search.group_tables.setting = store_open_read(TABLE_GROUP_SETTING);
	search.group_tables.rate = store_open_read(TABLE_GROUP_RATE);
	search.group_tables.cool_down = store_open_read(TABLE_COOL_DOWN);
	search.backlog = store_open_read(TABLE_GROUP_BACKLOG);
	search.job = store_open_read(TABLE_JOB);
	search.job_slot = store_create_slot(search.job);
	for (int i = 0; i < n; i++)
	{
		search.stats = &stats[i];
		if (search.stats->counts[COUNT_READY] == 0)
			continue;
		search.snapshot = store_get_snapshot();
		search.oldest_seq = PG_INT64_MAX;
		search.waiting_on_group = false;
		search.group_key = NULL;
		search.ntickets = 0;
		for (int lane = 0; lane < NUM_LANES; lane++)
			search_lane(&search, lane);
		if (search.stats->counts[COUNT_GROUPS] > 0 && search.stats->oldest_ready_at > cutoff)
			search_groups(&search);
		if (group_is_between_jobs(&search))
			search.stats->oldest_group_key = search.group_key;
		store_release_snapshot(search.snapshot);
	}
	ExecDropSingleTupleTableSlot(search.job_slot);
	store_close(search.job);
	store_close(search.backlog);
	group_settings_close_tables(&search.group_tables);
	store_close(search.usage_table);
	store_close(search.blocked_group);
	store_close(search.job_group);
	store_close(search.delayed);
	store_close(search.ready);
}
