/*-------------------------------------------------------------------------
 *
 * store_group_use.c
 *		The row of a parallel group, with its counters and its first jobs.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"

#include "store/store_array.h"
#include "store/store_group_use.h"

/* Makes a list empty, and returns it. */
GroupHeads *
group_heads_init(GroupHeads *heads)
{
	heads->n = 0;
	heads->partial = false;
	return heads;
}

/* Forgets all priorities but the first one. */
static void
make_partial(GroupHeads *heads)
{
	heads->n = Min(heads->n, 1);
	heads->partial = true;
}

/* Notes that the backlog has a job with this group_seq. */
void
group_heads_add(GroupHeads *heads, int64 group_seq)
{
	int i = 0;

	while (i < heads->n && heads->seqs[i] < group_seq &&
		   !group_seq_same_priority(heads->seqs[i], group_seq))
		i++;
	if (i < heads->n && group_seq_same_priority(heads->seqs[i], group_seq))
		heads->seqs[i] = Min(heads->seqs[i], group_seq);
	else if (heads->n == MAX_GROUP_HEADS || (heads->partial && heads->n > 0))
	{
		heads->seqs[0] = Min(heads->seqs[0], group_seq);
		make_partial(heads);
	}
	else
	{
		memmove(&heads->seqs[i + 1], &heads->seqs[i], (heads->n - i) * sizeof(int64));
		heads->seqs[i] = group_seq;
		heads->n++;
	}
}

/* Notes that the backlog also has the jobs of another list. */
void
group_heads_merge(GroupHeads *heads, const GroupHeads *more)
{
	for (int i = 0; i < more->n; i++)
		group_heads_add(heads, more->seqs[i]);
	if (more->partial)
		make_partial(heads);
}

/* Returns true if the searches of a list also find new jobs with the priorities of another one. */
bool
group_heads_cover(const GroupHeads *heads, const GroupHeads *more)
{
	int covered = 0;

	if (heads->partial)
		return heads->n > 0 &&
			   group_seq_priority(heads->seqs[0]) <= group_seq_priority(more->seqs[0]);
	for (int i = 0; i < heads->n && covered < more->n; i++)
		covered += group_seq_same_priority(heads->seqs[i], more->seqs[covered]);
	return covered == more->n && !more->partial;
}

/*
 * Finds the first job of a backlog among those whose priority number is below the given one, and
 * whose place is before the bound. Returns false if there is none.
 */
bool
group_heads_find(const GroupHeads *heads, StoreTable *backlog, Snapshot snapshot, int64 group_id,
				 int below, int64 bound, BacklogRow *row)
{
	StoreScan scan;
	bool found = false;

	for (int i = 0; i < heads->n; i++)
	{
		if (group_seq_priority(heads->seqs[i]) >= below)
			return false;
		if (store_backlog_head(backlog, snapshot, group_id, heads->seqs[i], row) &&
			group_seq_is_before(row->group_seq, bound))
			return true;
	}
	if (!heads->partial)
		return false;
	store_backlog_scan(&scan, backlog, snapshot, group_id, PG_INT64_MIN);
	while (!found && store_scan_next(&scan))
	{
		store_backlog_read(scan.slot, row);
		if (row->priority >= below)
			break;
		found = group_seq_is_before(row->group_seq, bound);
	}
	store_scan_end(&scan);
	return found;
}

/*
 * Finds the row of a group. Returns false if there is none; *use is then that of a group without
 * jobs and leases.
 */
bool
store_group_use_find(StoreTable *t, Snapshot snapshot, int64 group_id, GroupUse *use)
{
	StoreScan scan;
	bool found;

	memset(use, 0, sizeof(*use));
	store_scan_id(&scan, t, INDEX_GROUP_USE_VERSION, snapshot, group_id);
	found = store_scan_next(&scan);
	if (found)
	{
		bool isnull;
		Datum heads = slot_datum(scan.slot, Anum_group_use_heads, &isnull);

		use->tid = scan.slot->tts_tid;
		use->started = DatumGetInt64(slot_value(scan.slot, Anum_group_use_started));
		use->ended = DatumGetInt64(slot_value(scan.slot, Anum_group_use_ended));
		use->parked = DatumGetBool(slot_value(scan.slot, Anum_group_use_parked));
		use->heads.partial = DatumGetBool(slot_value(scan.slot, Anum_group_use_partial));
		if (!isnull)
			use->heads.n = store_array_read(heads, use->heads.seqs, sizeof(int64), MAX_GROUP_HEADS,
											"group_use");
	}
	store_scan_end(&scan);
	return found;
}

/* Inserts a row. version is a new number from id_allocate(). */
void
store_group_use_insert(StoreTable *t, int64 group_id, int32 queue_id, int64 version,
					   const GroupUse *use)
{
	TupleTableSlot *slot = store_slot(t, 0);

	slot_set(slot, Anum_group_use_group_id, Int64GetDatum(group_id));
	slot_set(slot, Anum_group_use_version, Int64GetDatum(version));
	slot_set(slot, Anum_group_use_started, Int64GetDatum(use->started));
	slot_set(slot, Anum_group_use_ended, Int64GetDatum(use->ended));
	slot_set(slot, Anum_group_use_queue_id, Int32GetDatum(queue_id));
	slot_set(slot, Anum_group_use_parked, BoolGetDatum(use->parked));
	slot_set(slot, Anum_group_use_partial, BoolGetDatum(use->heads.partial));
	if (use->heads.n > 0)
		slot_set(slot, Anum_group_use_heads,
				 store_array_make(use->heads.seqs, use->heads.n, sizeof(int64), INT8OID));
	store_insert(t, &slot, 1);
}
