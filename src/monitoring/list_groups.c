/*-------------------------------------------------------------------------
 *
 * list_groups.c
 *		jobq._list_groups(): the groups of a queue, page by page.
 *
 * A call walks along an index that has the groups in the order of the list, and collects their
 * keys. page.c limits the walk. Then the SQL function group_rows() reads what the view groups
 * shows of them, but does not count long backlogs.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "jobs/group_settings.h"
#include "monitoring/page.h"
#include "store/store.h"
#include "store/store_group_use.h"

#define GROUP_COLUMNS 18 /* of group_rows(); the column next follows them */

/* The arguments of _list_groups(). */
enum
{
	ARG_QUEUE,
	ARG_STATE,
	ARG_AFTER,
	ARG_BEGINS
};

/* The functions that begin with list_ say what the numbers of a place mean. */
typedef struct GroupListing
{
	ListPage p;
	const text *begins; /* how the keys must begin; NULL: anyhow */
	Datum keys[PAGE_MAX];
	StoreTable *job_group;
	const char *parked; /* only parked groups in this state, full or leased; NULL: all groups */
} GroupListing;

/* Returns true if a key begins as the caller asks for. */
static bool
begins(const GroupListing *l, const char *key)
{
	return l->begins == NULL ||
		   strncmp(key, VARDATA_ANY(l->begins), VARSIZE_ANY_EXHDR(l->begins)) == 0;
}

static void
add_key(GroupListing *l, const char *key)
{
	if (begins(l, key))
		l->keys[l->p.found++] = CStringGetTextDatum(key);
}

/* Adds the group with this id, if it still exists. */
static void
add_id(GroupListing *l, int64 id)
{
	text *key = store_group_key(l->job_group, l->p.snapshot, id);

	if (key)
		add_key(l, text_to_cstring(key));
}

/* Returns true if the ticket of a parallel group is parked, and its state is the one asked for. */
static bool
is_parked(GroupListing *l, int64 id, const char *key)
{
	StoreTable *t = store_open_read(TABLE_GROUP_USE);
	GroupTables tables = {0};
	GroupSettings settings;
	GroupUse use;
	bool full;

	(void) store_group_use_find(t, l->p.snapshot, id, &use);
	store_close(t);
	if (!use.parked)
		return false;
	tables.setting = store_open_read(TABLE_GROUP_SETTING);
	group_settings(&tables, l->p.queue, cstring_to_text(key), &settings);
	group_close(&tables);
	full = use.started - use.ended >= settings.concurrency;
	return strcmp(l->parked, full ? "full" : "leased") == 0;
}

/* Lists the groups that match the keys: those with jobs, or with `idle` those without. */
static void
walk_keys(GroupListing *l, StoreTable *t, ScanKey keys, int nkeys, bool idle)
{
	StoreWalk walk;
	bool visible;

	store_walk_begin(&walk, t, idle ? INDEX_GROUP_SETTING_PKEY : INDEX_JOB_GROUP_KEY, l->p.snapshot,
					 keys, nkeys);
	while (!l->p.more && store_walk_next(&walk, &visible))
	{
		ItemPointerData tid;
		int64 id;

		l->p.at.key = TextDatumGetCString(store_walk_key(&walk, 2));
		l->p.at.a = idle ? 0 : DatumGetInt64(store_walk_key(&walk, 3));
		if (!begins(l, l->p.at.key))
			break;
		if (visible && (l->parked == NULL || is_parked(l, l->p.at.a, l->p.at.key)) &&
			!(idle && store_group_find(l->job_group, l->p.snapshot, l->p.queue->id,
									   cstring_to_text(l->p.at.key), &id, &tid)))
			add_key(l, l->p.at.key);
		/* Settings rarely change. So there are few dead rows, and all of them have the same key. */
		if (visible || !idle)
			(void) page_continue(&l->p);
	}
	store_walk_end(&walk);
}

/*
 * Lists the groups that have jobs by their key and id (a), or with `idle` those that have settings
 * and no jobs by their key.
 */
static void
list_by_key(GroupListing *l, bool idle)
{
	StoreTable *t = idle ? store_open_read(TABLE_GROUP_SETTING) : l->job_group;
	ScanKeyData keys[3];
	int n = 1;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(l->p.queue->id));
	if (l->p.resuming)
	{
		Datum from = CStringGetTextDatum(l->p.from.key);

		if (!idle)
		{
			ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ, from);
			ScanKeyInit(&keys[2], 3, BTGreaterStrategyNumber, F_INT8GT, Int64GetDatum(l->p.from.a));
			walk_keys(l, t, keys, 3, idle);
		}
		ScanKeyInit(&keys[n++], 2, BTGreaterStrategyNumber, F_TEXT_GT, from);
	}
	else if (l->begins)
		ScanKeyInit(&keys[n++], 2, BTGreaterEqualStrategyNumber, F_TEXT_GE,
					PointerGetDatum(l->begins));
	walk_keys(l, t, keys, n, idle);
	if (idle)
		store_close(t);
}

/*
 * Lists the groups whose tickets match the keys. The columns at_a and at_a + 1 of the index make up
 * their place.
 */
static void
walk_tickets(GroupListing *l, JobqTable which, int index, ScanKey keys, int nkeys, int at_a)
{
	StoreTable *t = store_open_read(which);
	StoreWalk walk;
	bool visible;

	store_walk_begin(&walk, t, index, l->p.snapshot, keys, nkeys);
	while (!l->p.more && store_walk_next(&walk, &visible))
	{
		Datum a = store_walk_key(&walk, at_a);

		l->p.at.a = which == TABLE_READY ? DatumGetInt16(a) : DatumGetInt64(a);
		l->p.at.b = DatumGetInt64(store_walk_key(&walk, at_a + 1));
		if (visible && which == TABLE_BLOCKED_GROUP)
			add_id(l, l->p.at.b);
		else if (visible)
		{
			Ticket ticket;

			store_ticket_read(which, walk.slot, &ticket);
			if (ticket.group_id > 0 && !ticket_is_receipt(&ticket))
				add_id(l, ticket.group_id);
		}
		(void) page_continue(&l->p);
	}
	store_walk_end(&walk);
	store_close(t);
}

/*
 * Lists the groups that can start, in the order in which workers take them: by priority (a) and seq
 * (b). Those with a long backlog come after the others, and then those that begin with a suspect.
 */
static void
list_ready(GroupListing *l)
{
	for (int lane = LANE_GROUP; lane < NUM_LANES && !l->p.more; lane++)
	{
		ScanKeyData keys[4];
		int n = 2;

		if (!lane_has_groups(lane) || (l->p.resuming && lane < l->p.from.part))
			continue;
		l->p.at.part = lane;
		ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(l->p.queue->id));
		ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(lane));
		if (l->p.resuming && lane == l->p.from.part)
		{
			Datum priority = Int16GetDatum((int16) l->p.from.a);

			ScanKeyInit(&keys[2], 3, BTEqualStrategyNumber, F_INT2EQ, priority);
			ScanKeyInit(&keys[3], 4, BTGreaterStrategyNumber, F_INT8GT, Int64GetDatum(l->p.from.b));
			walk_tickets(l, TABLE_READY, INDEX_READY_SCAN, keys, 4, 3);
			ScanKeyInit(&keys[n++], 3, BTGreaterStrategyNumber, F_INT2GT, priority);
		}
		walk_tickets(l, TABLE_READY, INDEX_READY_SCAN, keys, n, 3);
	}
}

/*
 * Lists the groups in one of two tables by a time (a) and their id (b): the waiting ones by the
 * time when they resume, or the blocked ones by the time since when they are.
 */
static void
list_by_time(GroupListing *l, JobqTable which, int index)
{
	ScanKeyData keys[3];
	int n = 1;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(l->p.queue->id));
	if (l->p.resuming)
	{
		Datum at = TimestampTzGetDatum(l->p.from.a);

		ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TIMESTAMPTZ_EQ, at);
		ScanKeyInit(&keys[2], 3, BTGreaterStrategyNumber, F_INT8GT, Int64GetDatum(l->p.from.b));
		walk_tickets(l, which, index, keys, 3, 2);
		ScanKeyInit(&keys[n++], 2, BTGreaterStrategyNumber, F_TIMESTAMPTZ_GT, at);
	}
	walk_tickets(l, which, index, keys, n, 2);
}

/* Lists the groups that a worker has by the token of their lease (a). */
static void
list_leased(GroupListing *l, bool draining)
{
	StoreTable *lease = store_open_read(TABLE_LEASE);
	Lease *row = palloc(sizeof(Lease));
	ScanKeyData key;
	StoreWalk walk;
	bool visible;

	ScanKeyInit(&key, 1, BTGreaterStrategyNumber, F_INT8GT,
				Int64GetDatum(l->p.resuming ? l->p.from.a : 0));
	store_walk_begin(&walk, lease, INDEX_LEASE_PKEY, l->p.snapshot, &key, 1);
	while (!l->p.more && store_walk_next(&walk, &visible))
	{
		l->p.at.a = DatumGetInt64(store_walk_key(&walk, 1));
		if (visible && DatumGetInt32(slot_value(walk.slot, Anum_lease_queue_id)) == l->p.queue->id)
		{
			store_lease_read(walk.slot, row);
			if (row->group_id > 0 && row->draining == draining)
				add_id(l, row->group_id);
		}
		(void) page_continue(&l->p);
	}
	store_walk_end(&walk);
	store_close(lease);
}

/* Lists the groups in a state. Raises 22023 if there is no such state. */
static void
list_state(GroupListing *l, const char *state)
{
	if (strcmp(state, "ready") == 0)
		list_ready(l);
	else if (strcmp(state, "wait") == 0)
		list_by_time(l, TABLE_DELAYED, INDEX_DELAYED_DUE);
	else if (strcmp(state, "blocked") == 0)
		list_by_time(l, TABLE_BLOCKED_GROUP, INDEX_BLOCKED_GROUP_SINCE);
	else if (strcmp(state, "full") == 0 ||
			 (strcmp(state, "leased") == 0 && queue_is_parallel(l->p.queue)))
	{
		l->parked = state;
		if (queue_is_parallel(l->p.queue))
			list_by_key(l, false);
	}
	else if (strcmp(state, "leased") == 0 || strcmp(state, "migrating") == 0)
		list_leased(l, strcmp(state, "migrating") == 0);
	else if (strcmp(state, "idle") == 0)
		list_by_key(l, true);
	else
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid state \"%s\"", state),
				 errhint("Use ready, wait, leased, migrating, full, blocked or idle.")));
}

/* Reads the groups whose keys were collected, and adds their rows to the result. */
static void
add_rows(GroupListing *l)
{
	static SpiStatement read = {.sql = "SELECT * FROM jobq_internal.group_rows($1, $2)",
								.result = SPI_OK_SELECT,
								.nargs = 2,
								.argtypes = {INT4OID, TEXTARRAYOID},
								.generic = true};
	Datum args[] = {
		Int32GetDatum(l->p.queue->id),
		PointerGetDatum(construct_array(l->keys, l->p.found, TEXTOID, -1, false, TYPALIGN_INT))};
	Datum values[GROUP_COLUMNS + 1];
	bool nulls[GROUP_COLUMNS + 1];
	bool full = l->p.found == l->p.max;
	SpiScope scope;
	int n;

	spi_begin(&scope);
	n = l->p.found > 0 ? (int) spi_run(&read, args, NULL) : 0;
	for (int row = 0; row < n; row++)
	{
		for (int i = 0; i < GROUP_COLUMNS; i++)
			values[i] = spi_value(row, i + 1, &nulls[i]);
		nulls[GROUP_COLUMNS] = !l->p.more || !full || row < n - 1;
		values[GROUP_COLUMNS] = nulls[GROUP_COLUMNS] ? (Datum) 0 : page_next(&l->p);
		tuplestore_putvalues(l->p.rsinfo->setResult, l->p.rsinfo->setDesc, values, nulls);
	}
	spi_end(&scope);
}

/*
 * _list_groups(queue, state, start_after, begins, max_groups): returns up to max_groups groups of a
 * queue. state null: those that have jobs, by their key. The column next works as for list_jobs().
 *
 * Errors: 42501, 42704 queue; 22004; 22023 bad argument.
 */
PG_FUNCTION_INFO_V1(jobq_list_groups);
Datum
jobq_list_groups(PG_FUNCTION_ARGS)
{
	GroupListing *l = palloc0(sizeof(GroupListing));

	page_begin(&l->p, fcinfo, "_list_groups", ARG_AFTER, "max_groups");
	if (l->p.rsinfo->setDesc->natts != GROUP_COLUMNS + 1)
		elog(ERROR, "_list_groups() must return %d columns", GROUP_COLUMNS + 1);
	l->begins = PG_ARGISNULL(ARG_BEGINS) ? NULL : PG_GETARG_TEXT_PP(ARG_BEGINS);
	l->job_group = store_open_read(TABLE_JOB_GROUP);
	if (PG_ARGISNULL(ARG_STATE))
		list_by_key(l, false);
	else
		list_state(l, text_to_cstring(PG_GETARG_TEXT_PP(ARG_STATE)));
	store_close(l->job_group);
	add_rows(l);
	page_end(&l->p, 0, 0);
	return (Datum) 0;
}
