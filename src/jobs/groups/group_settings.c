/*-------------------------------------------------------------------------
 *
 * group_settings.c
 *		Per-group settings and rate limits.
 *
 * These are stored by group key, so they exist even for a group that has no jobs, and therefore no
 * row in jobq_internal.job_group.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "jobs/groups/group_settings.h"

/*
 * Returns true if groups of the queue can have settings, a rate limit or a cool-down. If not, a
 * claim need not look for them.
 */
bool
group_is_special(QueueInfo *queue)
{
	return queue->group_settings || queue->group_rate_limit > 0 || queue->group_cool_downs;
}

/* Returns the value of a column of the table group_setting, or otherwise if the column is null. */
static int64
setting_int(TupleTableSlot *slot, int attnum, int64 otherwise)
{
	bool isnull;
	Datum datum = slot_datum(slot, attnum, &isnull);

	return isnull ? otherwise : DatumGetInt32(datum);
}

static int64
setting_interval(TupleTableSlot *slot, int attnum, int64 otherwise)
{
	bool isnull;
	Datum datum = slot_datum(slot, attnum, &isnull);

	return isnull
			   ? otherwise
			   : interval_usecs(DatumGetIntervalP(datum), "interval", PG_INT64_MIN, PG_INT64_MAX);
}

/*
 * Reads the settings of a group, including changes by this transaction. What the group does not set
 * comes from its queue.
 */
void
group_settings(GroupTables *t, QueueInfo *queue, const text *key, GroupSettings *settings)
{
	int64 limit = queue->group_rate_limit;
	int64 interval = queue->group_rate_interval;
	TupleTableSlot *slot;

	settings->paused = false;
	settings->concurrency = queue->group_concurrency;
	settings->weight = 1;
	settings->lease = 0;
	if (queue->group_settings)
	{
		Snapshot snapshot = store_snapshot();

		if (store_group_setting(store_open_once(&t->setting, TABLE_GROUP_SETTING), snapshot,
								queue->id, key, &slot))
		{
			settings->paused = DatumGetBool(slot_value(slot, Anum_group_setting_paused));
			settings->concurrency =
				(int) setting_int(slot, Anum_group_setting_concurrency, settings->concurrency);
			settings->weight = (int) setting_int(slot, Anum_group_setting_weight, 1);
			settings->lease = setting_interval(slot, Anum_group_setting_lease, 0);
			limit = setting_int(slot, Anum_group_setting_rate_limit, limit);
			interval = setting_interval(slot, Anum_group_setting_rate_interval, interval);
			ExecDropSingleTupleTableSlot(slot);
		}
		store_snapshot_done(snapshot);
	}
	settings->rate = rate_make(limit, interval, 1);
	settings->cool_down_until = 0;
	if (queue->group_cool_downs)
	{
		Snapshot snapshot = store_snapshot();

		settings->cool_down_until = store_group_cool_down(
			store_open_once(&t->cool_down, TABLE_COOL_DOWN), snapshot, queue->id, key);
		store_snapshot_done(snapshot);
	}
}

/* Finds the time from which on the rate limit allows the group to start its next job. */
static bool
find_rate(GroupTables *t, QueueInfo *queue, const text *key, GroupRate *row)
{
	StoreTable *rate = store_open_once(&t->rate, TABLE_GROUP_RATE);
	Snapshot snapshot = store_snapshot();
	bool found = store_group_rate(rate, snapshot, queue->id, key, row);

	store_snapshot_done(snapshot);
	return found;
}

/*
 * Returns the time from which on the rate limit allows the group to start its next job. DT_NOBEGIN
 * means at any time.
 */
TimestampTz
group_rate_free(GroupTables *t, QueueInfo *queue, const text *key)
{
	GroupRate row;

	return find_rate(t, queue, key, &row) ? row.next_at : DT_NOBEGIN;
}

/* Does the same for a group with these settings, but also considers its cool-down. */
TimestampTz
group_free_at(GroupTables *t, QueueInfo *queue, const text *key, const GroupSettings *settings)
{
	TimestampTz free = settings->rate.gap > 0 ? group_rate_free(t, queue, key) : DT_NOBEGIN;

	return settings->cool_down_until != 0 ? Max(free, settings->cool_down_until) : free;
}

/*
 * Lowers the time that group_rate_free() returns, if a new rate would demand less for the group's
 * last job, counted from now. A settlement of the group must follow.
 *
 * If a worker starts a job of the group at this moment, its start still counts: it notes a later
 * time in a row of its own, and the latest row decides.
 */
void
group_rate_shorten(GroupTables *t, QueueInfo *queue, const text *key, const Rate *rate)
{
	TimestampTz latest;
	GroupRate row;

	if (!find_rate(t, queue, key, &row))
		return;
	latest = timestamp_add(clock_now(), rate_usecs(rate, row.cost));
	if (row.next_at > latest && store_delete(t->rate, &row.tid, false) == TM_Ok)
	{
		store_group_rate_insert(t->rate, queue->id, key, latest, row.cost);
		CommandCounterIncrement();
	}
}

/*
 * Notes that the group starts a job of this cost now, and the time from which on it may start the
 * next one. The caller owns the ticket of the group.
 */
void
group_rate_use(GroupTables *t, QueueInfo *queue, const text *key, const Rate *rate, TimestampTz now,
			   int32 cost)
{
	GroupRate old;

	/*
	 * If another transaction has locked the old row, both rows stay, and the later time counts. It
	 * can be the scheduler, which deletes old rows, or alter_group().
	 */
	if (find_rate(t, queue, key, &old))
		(void) store_delete(t->rate, &old.tid, false);
	store_group_rate_insert(t->rate, queue->id, key, timestamp_add(now, rate_usecs(rate, cost)),
							cost);
}

/*
 * Lets the last job of a group count as free if it has cost more than 1. Returns true if so. Then
 * backlog_recheck() must follow, which shortens the wait at the commit.
 */
bool
group_rate_clear_debt(QueueInfo *queue, const text *key)
{
	GroupTables t = {0};
	GroupRate row;
	bool cleared = find_rate(&t, queue, key, &row) && row.cost > 1 &&
				   store_delete(t.rate, &row.tid, false) == TM_Ok;

	if (cleared)
	{
		store_group_rate_insert(t.rate, queue->id, key, row.next_at, 0);
		CommandCounterIncrement();
	}
	group_close(&t);
	return cleared;
}

void
group_close(GroupTables *t)
{
	store_close(t->setting);
	store_close(t->rate);
	store_close(t->cool_down);
	t->setting = t->rate = t->cool_down = NULL;
}
