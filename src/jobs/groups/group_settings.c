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
#include "store/store_group.h"

/*
 * Could any of the queue's groups have settings, a rate limit or a cool-down? If not, callers can
 * skip the lookups.
 */
bool
group_settings_may_exist(QueueInfo *queue)
{
	return queue->has_group_settings || queue->group_rate_limit > 0 || queue->has_group_cool_downs;
}

/* Return an integer column of a group_setting row, or default_value if it is null. */
static int64
get_int_setting(TupleTableSlot *slot, int attnum, int64 default_value)
{
	bool isnull;
	Datum datum = slot_datum(slot, attnum, &isnull);

	return isnull ? default_value : DatumGetInt32(datum);
}

static int64
get_interval_setting(TupleTableSlot *slot, int attnum, int64 default_value)
{
	bool isnull;
	Datum datum = slot_datum(slot, attnum, &isnull);

	return isnull ? default_value
				  : interval_to_usecs(DatumGetIntervalP(datum), "interval", PG_INT64_MIN,
									  PG_INT64_MAX);
}

/*
 * Read a group's effective settings, including our own uncommitted changes. Unset values are
 * inherited from the queue.
 */
void
group_settings_read(GroupSettingsTables *tables, QueueInfo *queue, const text *key,
					GroupSettings *settings)
{
	int64 limit = queue->group_rate_limit;
	int64 interval = queue->group_rate_interval;
	TupleTableSlot *slot;

	settings->paused = false;
	settings->concurrency = queue->group_concurrency;
	settings->weight = 1;
	settings->lease_usecs = 0;
	if (queue->has_group_settings)
	{
		Snapshot snapshot = store_get_snapshot();

		if (store_group_setting_find(store_ensure_open(&tables->setting, TABLE_GROUP_SETTING),
									 snapshot, queue->id, key, &slot))
		{
			settings->paused = DatumGetBool(slot_value(slot, Anum_group_setting_paused));
			settings->concurrency =
				(int) get_int_setting(slot, Anum_group_setting_concurrency, settings->concurrency);
			settings->weight = (int) get_int_setting(slot, Anum_group_setting_weight, 1);
			settings->lease_usecs = get_interval_setting(slot, Anum_group_setting_lease, 0);
			limit = get_int_setting(slot, Anum_group_setting_rate_limit, limit);
			interval = get_interval_setting(slot, Anum_group_setting_rate_interval, interval);
			ExecDropSingleTupleTableSlot(slot);
		}
		store_release_snapshot(snapshot);
	}
	settings->rate = rate_make(limit, interval, 1);
	settings->cool_down_until = 0;
	if (queue->has_group_cool_downs)
	{
		Snapshot snapshot = store_get_snapshot();

		settings->cool_down_until = store_group_cool_down_until(
			store_ensure_open(&tables->cool_down, TABLE_COOL_DOWN), snapshot, queue->id, key);
		store_release_snapshot(snapshot);
	}
}

/*
 * Fetch the row that records when the group's rate limit next allows a job to start. Returns false
 * if there is no such row.
 */
static bool
find_rate_row(GroupSettingsTables *tables, QueueInfo *queue, const text *key, GroupRate *row)
{
	StoreTable *rate = store_ensure_open(&tables->rate, TABLE_GROUP_RATE);
	Snapshot snapshot = store_get_snapshot();
	bool found = store_group_rate_find(rate, snapshot, queue->id, key, row);

	store_release_snapshot(snapshot);
	return found;
}

/*
 * Return the earliest time at which the group's rate limit lets a job start, or DT_NOBEGIN if there
 * is no restriction.
 */
TimestampTz
group_rate_next_start_time(GroupSettingsTables *tables, QueueInfo *queue, const text *key)
{
	GroupRate row;

	return find_rate_row(tables, queue, key, &row) ? row.next_at : DT_NOBEGIN;
}

/* Like group_rate_next_start_time(), but also takes the group's cool-down into account. */
TimestampTz
group_next_start_time(GroupSettingsTables *tables, QueueInfo *queue, const text *key,
					  const GroupSettings *settings)
{
	TimestampTz next_start = settings->rate.usecs_per_unit > 0
								 ? group_rate_next_start_time(tables, queue, key)
								 : DT_NOBEGIN;

	return settings->cool_down_until != 0 ? Max(next_start, settings->cool_down_until) : next_start;
}

/*
 * After a rate limit change, shorten the group's wait if necessary. We compute the delay that the
 * new rate would impose for the group's last job, and allow at most that much from now. The caller
 * must then update the group's ticket.
 *
 * If a concurrent claim starts a job, its delay is not lost. That claim inserts its own row, and
 * readers use the row with the latest time.
 */
void
group_rate_shorten_delay(GroupSettingsTables *tables, QueueInfo *queue, const text *key,
						 const RateLimit *rate)
{
	TimestampTz latest;
	GroupRate row;

	if (!find_rate_row(tables, queue, key, &row))
		return;
	latest = timestamp_add(clock_now(), rate_cost_to_usecs(rate, row.cost));
	if (row.next_at > latest && store_delete(tables->rate, &row.tid, false) == TM_Ok)
	{
		store_group_rate_insert(tables->rate, queue->id, key, latest, row.cost);
		CommandCounterIncrement();
	}
}

/*
 * Charge a starting job's cost to the group's rate limit, by recording when the next job may start.
 * The caller must own the group's ticket.
 */
void
group_rate_charge(GroupSettingsTables *tables, QueueInfo *queue, const text *key,
				  const RateLimit *rate, TimestampTz now, int32 cost)
{
	GroupRate old;

	/*
	 * If alter_group() or the scheduler's cleanup has locked the old row, we can't delete it.
	 * That's harmless, because readers use the row with the later time.
	 */
	if (find_rate_row(tables, queue, key, &old))
		(void) store_delete(tables->rate, &old.tid, false);
	store_group_rate_insert(tables->rate, queue->id, key,
							timestamp_add(now, rate_cost_to_usecs(rate, cost)), cost);
}

/*
 * Waive the rate limit delay caused by an expensive job. If the group's last job had a cost above
 * 1, reset the recorded cost to 0 and return true. The caller must then call
 * backlog_request_recheck(), which shortens the group's delay at commit.
 */
bool
group_rate_clear_debt(QueueInfo *queue, const text *key)
{
	GroupSettingsTables tables = {0};
	GroupRate row;
	bool cleared = find_rate_row(&tables, queue, key, &row) && row.cost > 1 &&
				   store_delete(tables.rate, &row.tid, false) == TM_Ok;

	if (cleared)
	{
		store_group_rate_insert(tables.rate, queue->id, key, row.next_at, 0);
		CommandCounterIncrement();
	}
	group_settings_close_tables(&tables);
	return cleared;
}

void
group_settings_close_tables(GroupSettingsTables *tables)
{
	store_close(tables->setting);
	store_close(tables->rate);
	store_close(tables->cool_down);
	tables->setting = tables->rate = tables->cool_down = NULL;
}
